"""A changed SSH host key: which plans it stops, and what `accept-host-keys` accepts."""

import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.machines.gates import refuse_changed_host_keys
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners.predict import predict_plan
from thems_jobs.jobs import provision
from thems_jobs.jobs.accept_host_keys import ReportedKeys, format_fingerprint, plan, validate

PLATFORM = make_platform()
OLD, NEW, NEWER = "ssh-ed25519 AAAA", "ssh-ed25519 BBBB", "ssh-ed25519 CCCC"


def with_changed_keys(reported: dict[str, str]) -> Facts:
    facts = sound_facts(PLATFORM)
    machines = dict(facts.machines)
    for name in reported:
        stamp = machines[name].stamp
        assert stamp
        machines[name] = replace(machines[name], stamp=replace(stamp, host_key=OLD), host_key="", host_key_changed=True)
    return replace(facts, machines=machines).updated(ReportedKeys(reported))


def test_a_job_that_needs_the_vm_is_refused_instead_of_waiting_for_its_boot() -> None:
    facts = with_changed_keys({"shop-web-1": NEW})
    (refusal,) = refuse_changed_host_keys(facts, provision.plan(PLATFORM, provision.Parameters(), facts)).refusals
    assert (refusal.reference, refusal.subject) == ("host-key-changed", "shop-web-1")
    assert refusal.remedy.endswith("thems-jobs accept-host-keys")


@pytest.mark.parametrize("parameters", [provision.Parameters(("lb",)), provision.Parameters(replace=("shop-web-1",))])
def test_other_tiers_can_be_changed_and_the_vm_can_be_replaced(parameters: provision.Parameters) -> None:
    facts = with_changed_keys({"shop-web-1": NEW})
    assert not refuse_changed_host_keys(facts, provision.plan(PLATFORM, parameters, facts)).refusals


def test_the_changed_key_is_named_as_the_cause_of_a_refusal_but_only_for_the_vms_concerned() -> None:
    refusals = (Refusal("recovery-unreadable", "shop-web-1", "", "", ""), Refusal("no-quorum", "cluster", "", "", ""))
    found = refuse_changed_host_keys(with_changed_keys({"shop-web-1": NEW, "shop-web-2": NEW}), Plan(refusals=refusals))
    assert [(one.reference, one.subject) for one in found.refusals] == [
        ("host-key-changed", "shop-web-1"), ("no-quorum", "cluster"),
    ]  # fmt: skip


def test_the_vm_is_not_repaired_past_a_closed_gate() -> None:
    facts = with_changed_keys({"shop-web-1": NEW})
    whole = provision.plan(PLATFORM, provision.Parameters(), facts)
    repairs = frozenset({"start shop-lb-1", *(step.key for step in whole.steps)})
    assert refuse_changed_host_keys(facts, replace(whole, repairs=repairs)).repairs == {"start shop-lb-1"}


def test_only_the_named_vms_are_accepted_and_the_approval_covers_the_key() -> None:
    facts = with_changed_keys({"shop-web-1": NEW, "shop-web-2": NEW})
    one = plan(PLATFORM, ["shop-web-2"], facts)
    assert [(step.action, step.target) for step in one.steps] == [(Action.ACCEPT_HOST_KEY, "shop-web-2")]
    assert one.digest != plan(PLATFORM, [], with_changed_keys({"shop-web-2": NEWER})).digest
    after = predict_plan(PLATFORM, facts, one)
    assert [step.target for step in plan(PLATFORM, [], after).steps] == ["shop-web-1"]
    assert plan(PLATFORM, ["shop-web-2"], after).finding.startswith("Nothing to do")


@pytest.mark.parametrize(("key", "said"), [("", "reports no host key"), ("no key!", "no host key"), (OLD, "the old")])
def test_a_key_is_not_accepted_unless_the_guest_agent_reports_a_new_one(key: str, said: str) -> None:
    (refusal,) = plan(PLATFORM, [], with_changed_keys({"shop-web-1": key})).refusals
    assert said in refusal.measured


def test_a_name_that_no_vm_can_have_is_a_usage_error() -> None:
    (sentence,) = validate(PLATFORM, ["shop-web-1", "web1"])
    assert sentence.startswith("NAME: found 'web1', expected ")


def test_the_fingerprint_is_the_one_of_openssh(tmp_path: Path) -> None:
    command = ["ssh-keygen", "-t", "ed25519", "-N", "", "-f", str(tmp_path / "key")]
    printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert format_fingerprint((tmp_path / "key.pub").read_text()) in printed.split()


@pytest.mark.parametrize(
    ("changes", "references"),
    [
        ({}, []),
        ({"quorate": False}, ["no-quorum"]),
        ({"record": Unknown("gone")}, ["record-unreadable"]),
        ({"nodes": {}}, ["node-offline"]),
    ],
)
def test_a_new_key_is_accepted_if_the_common_gates_pass(changes: dict[str, Any], references: list[str]) -> None:
    facts = replace(with_changed_keys({"shop-web-1": NEW}), **changes)
    assert [one.reference for one in refuse_changed_host_keys(facts, plan(PLATFORM, [], facts)).refusals] == references


def test_a_vm_with_its_known_key_can_boot() -> None:
    booting = Plan((Step(Action.AWAIT_BOOT, "shop-web-2"),))
    assert refuse_changed_host_keys(with_changed_keys({"shop-web-1": NEW}), booting) == booting


def test_the_repairs_of_other_vms_continue() -> None:
    steps = (Step(Action.AWAIT_BOOT, "shop-web-1"), Step(Action.START, "shop-web-2"))
    whole = Plan(steps, repairs=frozenset(step.key for step in steps))
    assert refuse_changed_host_keys(with_changed_keys({"shop-web-1": NEW}), whole).repairs == {"start shop-web-2"}
