"""Takeover and CA rotation, run to completion in the model: no web server ever rejects the database's certificate.

The CAs are observed as in a real run. A fake ssh runs the command locally, with a directory for each VM.
"""

import os
import random
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.sample_database_tier import BARE, facts_with_databases
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.core.config_digest import has_old_secrets, set_trusted_cas
from thems_jobs.core.machines.capacity import compute_targets
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners.fleet import ignore_config_drift, plan_tiers
from thems_jobs.core.planners.predict import predict_step
from thems_jobs.core.roles.database.facts import DatabaseFacts, PasswordState
from thems_jobs.core.roles.database.shop_tls import NO_TLS_WARNING, compute_ca_digest, list_tls_tiers
from thems_jobs.core.runs import approval
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.roles.web import build_ca_variables, observe_database_cas

SSH = """#!/bin/sh
while [ "$1" != -- ]; do case "$1" in *10.77.*) vm="${1##*@}";; esac; shift; done
exec sh -c "$(echo "$2" | sed "s#^sudo ##; s#/var/lib/thems/#$HERE/$vm-#g")"
"""
OLD, NEW = (f"-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----\n" for name in ("old", "new"))
WANTED = "roles+secrets"


class World:
    """A platform whose file names the CA `NEW`, while its VMs still use `ca`; "": no TLS, as in earlier versions."""

    def __init__(self, folder: Path, proxy: Any, ca: str) -> None:
        assert BARE.database
        assert BARE.database.cluster
        (folder / "ca.pem").write_text(NEW)
        cluster = replace(BARE.database.cluster, proxy=proxy, ca_file=str(folder / "ca.pem"))
        shop = ShopConfig("http://shop", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "releases")
        self.folder = folder
        self.platform = replace(BARE, shop=shop, database=replace(BARE.database, cluster=cluster))
        facts, ssh = facts_with_databases(self.platform), Ssh("thems", folder / "ca.pem", folder)
        ssh.trust_host_keys({machine.address: "ssh-ed25519 AAAA" for machine in facts.machines.values()})
        unused: Any = None
        self.clients = Clients(unused, ssh, unused, unused, unused, unused, SystemClock(), {})
        self.trusted = {machine.name: ca for machine in facts.list_machines("web")}
        self.presented = {m.name: ca for tier in list_tls_tiers(self.platform) for m in facts.list_machines(tier)}
        machines = {}
        for name, machine in facts.machines.items():
            assert machine.stamp
            had = "earlier+secrets" if name in self.presented or not ca else WANTED
            had = set_trusted_cas(had, [compute_ca_digest(ca.strip())]) if ca and name in self.trusted else had
            machines[name] = replace(machine, converged=had, stamp=replace(machine.stamp, converged=had))
            if ca and name in self.presented:
                (folder / f"{machine.address}-shop-ca.pem").write_text(ca)
        self.facts = replace(facts, machines=machines, configurations=dict.fromkeys(self.platform.tiers, WANTED))
        self.observe()

    def observe(self) -> None:
        self.facts = observe_database_cas(self.platform, self.clients, self.facts)

    def provision(self, *tiers: str) -> Plan:
        targets = compute_targets(self.platform, self.facts)
        return plan_tiers(self.platform, self.facts, {tier: targets[tier] for tier in tiers or targets})

    def scale(self) -> Plan:
        return plan_tiers(self.platform, ignore_config_drift(self.facts), {"web": 3})

    def run(self, plan_of: Callable[[], Plan], seed: int) -> list[str]:
        """Perform random ready steps until none is left. Return the VMs in the order of their configuration."""
        chance, configured, approved = random.Random(seed), [], approval.approve(plan_of(), "anna", 0, "")
        while (plan := plan_of()).steps:
            assert not plan.refusals
            assert approval.covers(approved, plan)
            step = chance.choice(find_ready_steps(plan, frozenset()))
            if step.action is Action.CONVERGE:
                configured.append(step.target)
                self._configure(step.target)
            self.facts = predict_step(self.platform, self.facts, plan, step)
            self.observe()
            for web, cas in self.trusted.items():
                assert not cas or all(ca and ca in cas for ca in self.presented.values()), f"{web} after {configured}"
        return configured

    def _configure(self, name: str) -> None:
        if name in self.presented:
            self.presented[name] = NEW
            (self.folder / f"{self.facts.machines[name].address}-shop-ca.pem").write_text(NEW)
        elif self.facts.machines[name].tier == "web":
            self.trusted[name] = build_ca_variables(self.facts)["web_database_cas"]


@pytest.fixture(params=["haproxy", "proxysql"])
def make(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], World]:
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("HERE", str(tmp_path))
    return lambda ca: World(tmp_path, request.param, ca)


@pytest.mark.parametrize("seed", range(3))
def test_a_takeover_enables_tls_after_the_certificates_are_reissued(make: Callable[[str], World], seed: int) -> None:
    world = make("")
    assert not any(has_old_secrets(world.facts, machine) for machine in world.facts.machines.values())
    configured = world.run(world.provision, seed)
    assert set(world.trusted.values()) == {NEW}
    assert len(configured) == len(set(configured)), "a VM was configured twice"


def test_a_takeover_can_rotate_the_password_too(make: Callable[[str], World]) -> None:
    """ProxySQL needs the web servers first for a password, and last for TLS."""
    world = make("")
    rotating = replace(world.facts.get(DatabaseFacts), passwords=PasswordState(frozenset({"shop"})))
    world.facts = world.facts.updated(rotating)
    world.run(world.provision, 1)
    assert set(world.trusted.values()) == {NEW}


def test_scaling_before_a_takeover_leaves_the_database_alone(make: Callable[[str], World]) -> None:
    world = make("")
    assert NO_TLS_WARNING in world.scale().warnings
    assert world.run(world.scale, 1) == ["shop-web-3"]
    assert world.trusted["shop-web-3"] == ""
    world.run(lambda: plan_tiers(world.platform, world.facts, {"web": 3, "db": 3, "proxy": 2}), 1)
    assert world.trusted["shop-web-3"] == NEW


@pytest.mark.parametrize("seed", range(3))
def test_a_rotation_ends_with_only_the_new_ca_trusted(make: Callable[[str], World], seed: int) -> None:
    world = make(OLD)
    world.run(world.provision, seed)
    assert set(world.trusted.values()) == set(world.presented.values()) == {NEW}


def test_a_web_server_added_before_a_rotation_trusts_both_cas(make: Callable[[str], World]) -> None:
    world = make(OLD)
    world.run(world.scale, 1)
    assert world.trusted["shop-web-3"] == NEW + OLD


def test_the_database_gets_no_certificate_that_the_web_servers_would_reject(make: Callable[[str], World]) -> None:
    world = make(OLD)
    (refusal,) = world.provision("db", "proxy").refusals
    assert (refusal.reference, refusal.remedy.rpartition(": ")[2]) == (
        "database-ca-untrusted", "thems-jobs provision web"
    )  # fmt: skip
    world.run(lambda: world.provision("web"), 1)
    world.run(world.provision, 1)
    assert set(world.trusted.values()) == {NEW}
