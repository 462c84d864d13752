"""galera-health: its parameters, its plan without steps, and its terminal, JSON and JUnit output."""

import io
import json
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as Xml

import pytest
from rich.console import Console, RenderableType

from tests.support.fact_builders import seeing
from tests.support.sample_clusters import SETTINGS, make_cluster, make_member, with_member, with_switch
from tests.support.sample_platforms import AT, make_platform, sound_facts
from thems_jobs import cli
from thems_jobs.clock import SystemClock
from thems_jobs.core.facts import Facts, Unknown, UnmanagedVm
from thems_jobs.core.job import Job
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Plan
from thems_jobs.core.roles.database.facts import Cluster
from thems_jobs.core.roles.database.galera import CONDITIONS
from thems_jobs.core.schema.database import Database
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Unreachable
from thems_jobs.jobs.galera_health import Parameters, plan, validate
from thems_jobs.output import report, terminal
from thems_jobs.run import runner


def platform() -> Platform:
    bare = make_platform(database=Database(151, 20, SETTINGS))
    template = replace(bare.tiers["lb"], role="database", minimum=3, baseline=3, maximum=5)
    return replace(bare, tiers={**bare.tiers, "db": template, "proxy": replace(bare.tiers["lb"], role="proxy")})


PLATFORM = platform()
HEALTHY = "The database cluster is healthy: 3 members, all conditions are met."


def found(cluster: Cluster, **parameters: Any) -> Plan:
    facts = seeing(sound_facts(make_platform()), cluster=cluster)
    return plan(PLATFORM, Parameters(**parameters), facts)


def carried_out(cluster: Cluster | None, **parameters: Any) -> Outcome:
    """Run the job on these facts. With None, the Proxmox API is unreachable."""

    def observe(*_: object) -> Facts:
        if cluster is None:
            raise Unreachable("pve1:8006", "it does not answer.")
        return seeing(sound_facts(make_platform()), cluster=cluster)

    job = Job(
        "galera-health", PLATFORM, observe, lambda facts: plan(PLATFORM, Parameters(**parameters), facts),
        lambda _steps, _facts: {}, lambda change: change(sound_facts(make_platform()).known_record), lambda: None,
    )  # fmt: skip
    options = runner.Options("thems-jobs galera-health", "anna", lambda _plan, _facts: False, "token")
    return runner.run(job, SystemClock(), options, lambda _run: None)


def shown(outcome: Outcome, width: int = 160) -> str:
    return printed(terminal.render_outcome(outcome), width)


def printed(view: RenderableType, width: int) -> str:
    console = Console(width=width, record=True, file=io.StringIO())
    console.print(view)
    return console.export_text()


# Parameters and plan


@pytest.mark.parametrize(
    ("parameters", "sentence"),
    [
        ({"action": "kill", "name": "shop-db-1"}, "--for kill: expected one of remove, restart, add, upgrade"),
        ({"action": "remove", "name": "shop-web-1"}, "--for shop-web-1: a member's name is shop-db-NUMBER"),
        ({"action": "remove", "name": "db-1"}, "--for db-1: a member's name is"),
        ({"action": "restart", "name": "shop-db-1", "outage_s": -1.0}, "--outage -1: expected a number of seconds"),
        ({"action": "restart", "name": "shop-db-1", "outage_s": float("nan")}, "--outage nan: expected a number"),
        ({"action": "remove", "name": "shop-db-1", "outage_s": 9.0}, "--outage: only restarting or upgrading"),
        ({"action": "restart", "name": "shop-db-1", "target": 5}, "--target: only with --for add"),
        ({"donors": ("shop-web-1",)}, "--accept-donor shop-web-1: a member's name is"),
    ],
)
def test_an_invalid_parameter_is_reported_in_one_sentence(parameters: dict[str, Any], sentence: str) -> None:
    wrong = validate(PLATFORM, Parameters(**parameters))
    assert len(wrong) == 1
    assert sentence in wrong[0]


def test_a_platform_without_a_database_cluster_is_rejected() -> None:
    assert "has no database.cluster" in validate(make_platform(), Parameters())[0]
    assert validate(PLATFORM, Parameters()) == []


def test_the_plan_has_no_steps_and_every_condition() -> None:
    well = found(make_cluster())
    assert (well.steps, well.refusals) == ((), ())
    assert {check.reference for check in well.checks} == set(CONDITIONS) - {"galera-writer", "galera-outage-needs-sst"}
    assert well.finding == HEALTHY


def test_it_reports_the_required_gcache_size() -> None:
    small = found(with_member(make_cluster(), "shop-db-2", gcache_bytes=32 << 20))
    assert small.finding == (
        f"{HEALTHY} However, its gcache holds only 4 min 28 s of writes at the current rate, "
        "and an upgrade takes 10 min 00 s: gcache_mib should be at least 72."
    )
    assert "gcache" not in found(with_member(make_cluster(), "shop-db-2", gcache_bytes=None)).finding
    idle = replace(make_cluster(), members={name: make_member(write_bytes_s=0.0) for name in ("shop-db-1",)})
    assert "gcache" not in found(idle).finding


def test_it_reports_how_a_member_will_rejoin() -> None:
    short = found(make_cluster(), action="restart", name="shop-db-3", outage_s=30.0)
    assert short.rejoin is not None
    assert short.rejoin.by == "IST"
    assert short.finding.startswith(
        "Safe: restart shop-db-3. It will rejoin by IST, about 10 s: 2.9 MiB written in 30 s"
    )
    new = found(make_cluster(), action="add", name="shop-db-4", target=5)
    assert new.rejoin is not None
    assert (new.rejoin.by, new.refusals) == ("SST", ())
    assert "by SST, about 50 s" in new.finding
    assert found(make_cluster(), action="remove", name="shop-db-3", target=3).rejoin is None


def test_an_sst_is_refused_with_its_size_until_it_is_accepted() -> None:
    asked = {"action": "upgrade", "name": "shop-db-3", "outage_s": 3600.0}
    refused = found(make_cluster(), **asked)
    assert [refusal.reference for refusal in refused.refusals] == ["galera-outage-needs-sst"]
    assert "an SST of 2,000 MiB" in refused.refusals[0].measured
    assert found(make_cluster(), **asked, accept_sst=True).refusals == ()


def test_a_donor_is_accepted_by_name() -> None:
    donor = with_member(make_cluster(), "shop-db-2", state=2)
    assert [refusal.reference for refusal in found(donor).refusals] == ["galera-not-synced"]
    assert found(donor, donors=("shop-db-2",)).refusals == ()
    assert len(found(donor, donors=("shop-db-3",)).refusals) == 1


def test_default_outage_durations_apply_if_none_is_given() -> None:
    restart, upgrade = (
        found(make_cluster(), action=action, name="shop-db-3").rejoin for action in ("restart", "upgrade")
    )
    assert restart is not None
    assert upgrade is not None
    assert "in 60 s" in restart.why
    assert "in 600 s" in upgrade.why


# Output


def test_it_runs_like_any_other_job_and_exits_with_0_or_4() -> None:
    well, ill = carried_out(make_cluster()), carried_out(with_member(make_cluster(), "shop-db-2", state=1))
    assert (well.exit, ill.exit) == (ExitCode.OK, ExitCode.REFUSED)
    assert well.message == HEALTHY
    assert ill.message == "Refused, nothing was changed: 1 gate is closed."
    assert carried_out(None).exit == ExitCode.REFUSED


def test_the_terminal_has_a_table_of_conditions_and_members() -> None:
    cluster = with_switch(make_cluster(), "shop-db-2", wsrep_desync="ON")
    text = shown(carried_out(replace(cluster, vip_holders=())))
    lines = {title: line for title in CONDITIONS.values() for line in text.splitlines() if line.startswith(title)}
    assert "shop-db-1" in text.splitlines()[0]
    assert "shop-db-3" in text.splitlines()[0]
    assert lines["synced"].count("✓ Synced (4)") == 3
    assert lines["in service"].count("✓ in service") == 2
    assert "✗ wsrep_desync ON" in lines["in service"]
    assert "✗ held by no VM  10.77.0.20" in lines["exactly one proxy holds the VIP"]
    assert lines["exactly one proxy holds the VIP"].rstrip().endswith("exactly one holder")
    assert "Refused, nothing was changed: 2 gates are closed." in text.splitlines()[-1]


def test_with_nine_members_only_failures_are_spelled_out() -> None:
    text = shown(carried_out(with_member(make_cluster(9), "shop-db-7", state=1)))
    line = next(line for line in text.splitlines() if line.startswith("synced"))
    assert line.count("✓") == 8
    assert "✗" in line
    assert "Synced (4)" in line  # required


def test_an_unreachable_member_has_a_row_of_dashes() -> None:
    silent = replace(make_cluster(), members={**make_cluster().members, "shop-db-2": Unknown("timed out")})
    text = shown(carried_out(silent))
    assert "timed out" in text
    assert "–" in next(line for line in text.splitlines() if line.startswith("synced"))


def test_text_from_a_member_cannot_control_the_terminal() -> None:
    evil = with_member(make_cluster(), "shop-db-2", busy=("backup (\x1b[2J\x07[red]x[/])",))
    text = shown(carried_out(evil))
    assert "\x1b[2J" not in text
    assert "[red]x[/]" in text.replace("\n", "")


def test_json_has_measured_and_required_for_every_condition() -> None:
    told = json.loads(
        json.dumps(report.build_report_json(carried_out(make_cluster(), action="restart", name="shop-db-3")))
    )
    synced = [check for check in told["plan"]["checks"] if check["reference"] == "galera-not-synced"]
    assert [(check["subject"], check["measured"], check["required"], check["ok"]) for check in synced] == [
        (f"shop-db-{number}", "Synced (4)", "Synced (4)", True) for number in (1, 2, 3)
    ]
    assert told["plan"]["rejoin"]["by"] == "IST"
    assert set(told["plan"]["rejoin"]) == {"by", "seconds", "bytes", "why"}


def junit(outcome: Outcome) -> Xml.Element:
    return Xml.fromstring(report.render_junit(outcome))  # noqa: S314 - our own


def test_jenkins_gets_the_history_of_every_condition() -> None:
    suite = junit(carried_out(with_member(make_cluster(), "shop-db-2", view=6)))
    cases = {str(case.get("name")): case for case in suite}
    assert set(CONDITIONS) <= set(cases)
    assert {name for name, case in cases.items() if case.find("failure") is not None} == {"galera-views-differ"}
    failure = cases["galera-views-differ"].find("failure")
    assert failure is not None
    assert "shop-db-2" in str(failure.text)
    assert "thems-jobs explain galera-views-differ" in str(failure.text)
    assert cases["galera-outage-needs-sst"].find("skipped") is not None
    assert cases["galera-not-synced"].find("skipped") is None
    assert {case.get("classname") for case in cases.values()} == {"gates"}


def test_the_html_report_has_every_measurement() -> None:
    page = report.render_html(
        carried_out(with_member(make_cluster(), "shop-db-2", busy=("<script>alert(1)</script>",)))
    )
    assert "Measurements" in page
    assert page.count("✓ Synced (4)") == 3
    assert "✗ &lt;script&gt;alert(1)&lt;/script&gt;" in page
    assert "Measurements" not in report.render_html(replace(carried_out(make_cluster()), plan=Plan()))


def test_other_jobs_report_no_galera_conditions() -> None:
    other = replace(carried_out(make_cluster()), plan=Plan())
    assert not {case.get("name") for case in junit(other)} & (set(CONDITIONS) - {"vip-holder"})


def test_each_poll_of_watch_is_a_json_line_or_a_table() -> None:
    ill = found(with_member(make_cluster(), "shop-db-2", size=2))
    line = report.build_health_json(ill, AT)
    assert (line["safe"], line["at"]) == (False, "2027-01-15T08:00:00.000Z")
    assert [refusal["reference"] for refusal in line["refusals"]] == ["galera-size"]
    assert (
        printed(terminal.render_health(ill, AT), 120).splitlines()[-1].startswith("Not safe: 1 condition is not met.")
    )


def test_the_command_rejects_an_invalid_operation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from thems_jobs import resources

    path = tmp_path / "platform.yaml"
    path.write_text(resources.find_resource("platforms", "lab.yaml").read_text())
    monkeypatch.setattr(
        sys, "argv", ["thems-jobs", "galera-health", "--platform", str(path), "--for", "stop", "shop-db-1"]
    )
    with pytest.raises(SystemExit) as ended:
        cli.main()
    assert ended.value.code == 2


def test_a_hung_proxmox_node_is_named_before_the_wrong_cluster_size() -> None:
    cluster = make_cluster()
    gone, *others = cluster.members
    hidden = UnmanagedVm(1400, gone, "shop", "its node pve2 does not respond", runs=True)
    seen = replace(cluster, members={name: cluster.members[name] for name in others}, expected=2)
    facts = seeing(sound_facts(make_platform()), cluster=seen, unreachable_vms=(hidden,))
    first, *rest = plan(PLATFORM, Parameters(), facts).refusals
    assert (first.reference, gone in first.subject, "Leave it alone" in first.remedy) == ("node-offline", True, True)
    assert "galera-size" in {refusal.reference for refusal in rest}
