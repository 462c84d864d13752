"""The problems sent to Zabbix: one per subject, in plain words, and resolved only by data."""

from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from tests.support import sample_clusters
from tests.support import sample_database_tier as databases
from tests.support.fact_builders import with_machine
from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.certificate import Certificate
from thems_jobs.core.config_digest import mark_roles_outdated
from thems_jobs.core.edges.edges import Edge, EdgeFacts
from thems_jobs.core.facts import EXPIRY_UNKNOWN, Facts, Machine, Phase, Stamp, TemplateImage, Unknown, UnmanagedVm
from thems_jobs.core.machines.drift import find_drift, list_hazards, list_switched_off
from thems_jobs.core.machines.identity import build_tags
from thems_jobs.core.monitoring.findings import ExtraStatus, list_findings
from thems_jobs.core.monitoring.problems import (
    PROBLEMS,
    OpenProblem,
    Problem,
    Severity,
    clean_text,
    confirm_findings,
    format_key,
    has_new_problem,
    plan_values,
)
from thems_jobs.core.monitoring.templates import build_export
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.planners.health import check_platform_health
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.database.archive import ArchiveFacts, ArchiveStatus
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.store import StoreFacts
from thems_jobs.core.rules import TierUsage
from thems_jobs.core.schema.platform import AcmeConfig, Https, Platform
from thems_jobs.core.shop.backlog import Backlog, QueuedEmails, StuckPayments
from thems_jobs.jobs.zabbix_sync import parse_shop_activity
from thems_jobs.output.status import render_status

PLATFORM, NOTHING, DAY_S = make_platform(), ExtraStatus(), 86400
SOUND = sound_facts(PLATFORM)


def wrong(facts: Facts, extra: ExtraStatus = NOTHING, platform: Platform = PLATFORM) -> dict[str, Problem]:
    return {
        f"{one.kind}: {one.subject}": one for one in list_findings(platform, facts, extra) if isinstance(one, Problem)
    }


def is_resolved(problem: str, facts: Facts, extra: ExtraStatus = NOTHING, platform: Platform = PLATFORM) -> bool:
    kind, _, subject = problem.partition(": ")
    values, _ = plan_values(list_findings(platform, facts, extra), [OpenProblem("1", format_key(kind), subject)])
    return (format_key(kind), f"OK|{subject}") in values


def having(facts: Facts, *machines: Machine, without: str = "") -> Facts:
    kept = {name: machine for name, machine in facts.machines.items() if name != without}
    return replace(facts, machines=kept | {machine.name: machine for machine in machines})


def test_a_replica_that_lags_rings_until_a_pass_has_completed() -> None:
    assert not wrong(SOUND, ExtraStatus(synced_at=SOUND.at - 90))
    assert [*wrong(SOUND, ExtraStatus(synced_at=SOUND.at - 19 * 60))] == ["replica: lag"]
    assert PROBLEMS["replica"].severity is Severity.HIGH
    assert not is_resolved("replica: lag", SOUND, ExtraStatus(synced_at=Unknown("the store does not respond")))
    assert is_resolved("replica: lag", SOUND, ExtraStatus(synced_at=SOUND.at))


def test_a_healthy_platform_has_no_problems() -> None:
    assert plan_values(list_findings(PLATFORM, SOUND, NOTHING), []) == ([], [])
    assert not wrong(databases.facts_with_databases(databases.BARE), platform=databases.BARE)


@pytest.mark.parametrize(
    ("holders", "name"),
    [
        ((), "Customers probably cannot reach the shop: no VM of the tier lb holds the VIP"),
        (("shop-lb-1", "shop-lb-2"), "Customers may lose connections: shop-lb-1 and shop-lb-2 hold the same VIP"),
    ],
)
def test_exactly_one_vm_must_hold_the_vip(holders: tuple[str, ...], name: str) -> None:
    assert [one.name for one in wrong(sound_facts(PLATFORM, vip_holders=holders)).values()] == [name]


def test_each_vm_has_one_problem_that_says_whether_customers_notice() -> None:
    facts = having(SOUND, serving(PLATFORM, "web", 2, "pve2", health="503 <html><h1>Unavailable</h1></html>"))
    (problem,) = wrong(facts).values()
    assert problem.name == "Customers notice nothing yet: shop-web-2 fails its health check (503 Unavailable)"
    assert problem.action == "Run thems-jobs provision web"
    both = wrong(having(facts, serving(PLATFORM, "web", 1, running=False)))
    assert both["machines: shop-web-1"].name == "Customers probably cannot buy: shop-web-1 is switched off"
    assert [*wrong(having(SOUND, without="shop-web-2"))] == ["machines: tier web"]


@pytest.mark.parametrize("peer_runs", [True, False])
def test_a_quarantined_web_server_is_reported_and_returns_only_if_no_other_serves(peer_runs: bool) -> None:
    name, balancers = "shop-web-1", SOUND.get(BalancerFacts)
    stamp = SOUND.machines[name].stamp
    assert stamp
    outdated = mark_roles_outdated(stamp.converged)
    views = {
        balancer: replace(view, servers={**view.servers, name: replace(view.servers[name], weight=0)})
        for balancer, view in balancers.reachable.items()
    }
    facts = with_machine(SOUND, name, converged=outdated, stamp=replace(stamp, converged=outdated))
    facts = with_machine(facts.updated(replace(balancers, serving=views)), "shop-web-2", running=peer_runs)
    assert (f"machines: {name}" in wrong(facts)) == peer_runs
    assert (Action.UNDRAIN in {step.action for step in plan_tiers(PLATFORM, facts, {"web": 2}).steps}) != peer_runs
    assert name in {refusal.subject for refusal in check_platform_health(PLATFORM, facts)}


def test_each_unhealthy_edge_is_reported() -> None:
    healthy = Edge("edge", "", serves=True, home_s=0.08, known=True, system="debian 13")
    seen = {"edge-us": healthy, "edge-br": replace(healthy, serves=False), "edge-in": Unknown("timed out")}
    problems = wrong(SOUND.updated(EdgeFacts("", seen)))  # type: ignore[arg-type]
    assert [one.fact for one in problems.values()] == ["the edge edge-br is not serving", "the edge edge-in timed out"]


def test_the_alert_for_a_silent_storage_vm_has_the_reason() -> None:
    facts = SOUND.updated(StoreFacts(store_nodes={"shop-store-1": Unknown("ssh: Connection timed out.")}))
    assert wrong(facts)["store: shop-store-1"].name.endswith("does not respond (ssh: Connection timed out)")


def test_a_dead_member_and_proxy_are_two_problems_without_their_consequences() -> None:
    facts = databases.facts_with_databases(databases.BARE)
    cluster = facts.get(DatabaseFacts).cluster
    assert cluster
    for name in cluster.members:
        cluster = sample_clusters.with_member(cluster, name, size=2)
    cluster = replace(
        cluster, members={**cluster.members, "shop-db-3": Unknown("Connection refused.")},
        proxies={**cluster.proxies, "shop-proxy-2": Unknown("timed out")},
    )  # fmt: skip
    facts = facts.updated(DatabaseFacts(cluster))
    assert [one.name for one in wrong(facts, platform=databases.BARE).values()] == [
        "Customers notice nothing yet: the database on shop-db-3 does not respond (Connection refused)",
        "Customers notice nothing yet: the database proxy on shop-proxy-2 does not respond (timed out)",
    ]
    assert not is_resolved("database: shop-db-3 lag", facts, platform=databases.BARE)
    assert is_resolved("database: shop-db-2 lag", facts, platform=databases.BARE)
    no_writer = facts.updated(DatabaseFacts(sample_clusters.with_proxy(cluster, "shop-proxy-1", writer="")))
    assert wrong(no_writer, platform=databases.BARE)["database: writer"].name.startswith(
        "Customers probably cannot buy"
    )


@pytest.mark.parametrize(
    ("https", "action"),
    [(Https("shop.pem"), "certificate_file"), (Https(acme=AcmeConfig("k")), "thems-jobs certificate")],
)
def test_the_action_for_a_certificate_fits_its_source(https: Https, action: str) -> None:
    platform = replace(PLATFORM, balancing=replace(PLATFORM.balancing, https=https))

    def ending(days: int) -> Facts:
        held = dict.fromkeys(("shop-lb-1", "shop-lb-2"), Certificate(("shop.example",), AT + days * DAY_S, "d"))
        return SOUND.updated(replace(SOUND.get(BalancerFacts), certificates=held))

    assert action in wrong(ending(5), platform=platform)["certificate: shop.example"].action
    assert [*wrong(ending(-1), platform=platform)] == ["certificate: shop.example expired"]
    resolved = [is_resolved("certificate: shop.example", f, platform=platform) for f in (ending(-1), SOUND, ending(60))]
    assert resolved == [False, False, True]


def test_an_open_problem_hides_no_other() -> None:
    extra = ExtraStatus(
        vulnerabilities={"form CVE-1": "form 1.2: CVE-1", "form CVE-2": "form 1.2: CVE-2"},
        backlog=Backlog(QueuedEmails(2, AT, "no route"), StuckPayments(1, AT)), late_actions=(3, AT),
        orders="no orders for 3 h.", jobs={"backup": "it halted", "certificate": "it halted", "deploy": ""},
        early_warnings={"Proxmox local": "Proxmox: local has 0 MiB left: it is nearly full"},
    )  # fmt: skip
    facts = replace(SOUND, ca_expiries={"logs.ca_file": AT + DAY_S, "store.ca_file": AT + DAY_S})
    known = [OpenProblem("1", "thems[soon]", "CA logs.ca_file"), OpenProblem("2", "thems[holes]", "form CVE-1")]
    values, _ = plan_values(list_findings(PLATFORM, facts, extra), known)
    assert sorted(value.split("|")[1] for _, value in values) == [
        "CA store.ca_file", "PayU", "Proxmox local", "WooCommerce", "backup", "certificate", "emails", "form CVE-2",
        "orders",
    ]  # fmt: skip
    assert all(value.startswith("PROBLEM|") for _, value in values)


SILENT = having(SOUND, serving(PLATFORM, "web", 2, ssh_open=False))
OFFLINE = replace(having(SOUND, without="shop-web-2"), unreachable_vms=(UnmanagedVm(1101, "", "shop", "offline"),))
NO_BALANCER = having(SOUND, *(serving(PLATFORM, "lb", number, running=False) for number in (1, 2)))
TOO_OLD = replace(SOUND, templates={"web": (TemplateImage("debian", 900, "pve1", AT - 999 * DAY_S),)})


@pytest.mark.parametrize(
    ("problem", "facts", "extra"),
    [
        ("orders: orders", SOUND, ExtraStatus(orders=None)),
        ("mails: emails", SOUND, ExtraStatus(backlog=None)),
        ("payments: PayU", SOUND, ExtraStatus(backlog=None)),
        ("actions: WooCommerce", SOUND, ExtraStatus(late_actions=None)),
        ("holes: form CVE-1", SOUND, ExtraStatus(vulnerabilities={"": None})),
        ("jobs: backup", SOUND, NOTHING),
        ("jobs: backup", SOUND, ExtraStatus(jobs={"certificate": ""})),
        ("logs: shop-web-2", SOUND, ExtraStatus(logs={"shop-web-2": None})),
        ("logs: shop-web-2", SILENT, NOTHING),
        ("soon: shop-web-2 /", SILENT, NOTHING),
        ("soon: shop-web-2 /", OFFLINE, NOTHING),
        ("soon: shop-web-2 /", SOUND, ExtraStatus(early_warnings={"shop-web-2": None})),
        ("soon: shop-web-2 /", SOUND, ExtraStatus(early_warnings={"shop-web-2 /": "/: it is nearly full"})),
        ("disks: Proxmox local", SOUND, ExtraStatus(early_warnings={"Proxmox": None})),
        ("soon: Jenkins token jobs", SOUND, ExtraStatus(early_warnings={"Jenkins token": None})),
        ("soon: Proxmox API token", replace(SOUND, token_expires_at=EXPIRY_UNKNOWN), NOTHING),
        ("soon: template web", TOO_OLD, NOTHING),
        ("machines: shop-web-2", OFFLINE, NOTHING),
        ("addresses: lb missing", NO_BALANCER, NOTHING),
    ],
)
def test_missing_data_or_a_worse_state_is_no_recovery(problem: str, facts: Facts, extra: ExtraStatus) -> None:
    assert not is_resolved(problem, facts, extra)
    assert is_resolved(problem, SOUND, ExtraStatus(jobs={"backup": ""}))


@pytest.mark.parametrize("problem", ["machines: shop-web-1", "soon: shop-web-1 /", "logs: shop-web-1"])
def test_a_silent_vm_holds_back_no_other_recovery(problem: str) -> None:
    assert is_resolved(problem, SILENT)
    assert is_resolved(problem, OFFLINE)
    assert is_resolved(problem.replace("web-1", "web-20"), SILENT), "that VM was destroyed"


@pytest.mark.parametrize("outputs", [[], [""], ["<h1>Error establishing a database connection</h1>"], ["{}"], ["[]"]])
def test_a_shop_that_does_not_answer_gives_no_data(outputs: list[str]) -> None:
    assert parse_shop_activity(outputs, AT, "UTC") == (None, None)
    answer = f'{{"hours": [[{AT:.0f}, 1]], "last": {AT:.0f}, "late": 0, "late_since": 0}}'
    assert parse_shop_activity([*outputs, answer], AT, "UTC") == ("", (0, 0))


def test_the_problem_of_an_earlier_version_is_closed_once_there_is_data() -> None:
    old = [OpenProblem("1", "thems[orders]", ""), OpenProblem("2", "thems[soon]", ""), OpenProblem("3", "other", "")]
    assert plan_values(list_findings(PLATFORM, SOUND, ExtraStatus(orders=None)), old) == ([], ["2"])


def test_a_recheck_opens_only_what_was_seen_twice() -> None:
    over, lasting, late = (Problem("machines", name, "down", "Look") for name in "abc")
    findings = confirm_findings([over, lasting], [lasting, late])
    assert has_new_problem(findings, [])
    assert not has_new_problem(findings, [OpenProblem("1", format_key("machines"), "b")])


def test_text_is_shortened_between_words() -> None:
    assert clean_text("Check the\nnetwork | now", 15) == "Check the …"
    assert clean_text("<style>p {}</style><p>Form <= 1.3 &amp; more</p><a href=", 99) == "Form <= 1.3 & more"


def list_uuids(part: object) -> list[str]:
    if isinstance(part, dict):
        return [*([part["uuid"]] if "uuid" in part else []), *list_uuids([*part.values()])]
    return [uuid for inner in part for uuid in list_uuids(inner)] if isinstance(part, list) else []


def test_each_kind_has_an_item_and_each_object_its_own_uuid() -> None:
    export = build_export()
    keys = {item["key"] for template in export["zabbix_export"]["templates"] for item in template["items"]}
    assert {format_key(kind) for kind in PROBLEMS} < keys
    ids = list_uuids(export)
    assert len({*ids}) == len(ids)
    assert all(len(one) == 32 and one[12] == "4" and one[16] in "89ab" for one in ids), "Zabbix requires version 4"


def test_an_invalid_commit_is_a_problem_that_only_jenkins_resolves() -> None:
    said = "Commit 1a2b3c4d is invalid, so the jobs use commit 5e6f7a8b. platform.yaml: line 7"
    assert said in wrong(SOUND, ExtraStatus(rejected_commit=said))["jobs: commit"].fact
    assert not is_resolved("jobs: commit", SOUND)
    assert is_resolved("jobs: commit", SOUND, ExtraStatus(rejected_commit=""))


def test_only_a_long_maintenance_is_a_problem() -> None:
    assert not wrong(SOUND, ExtraStatus(maintenance_since=SOUND.at - 600))
    assert list(wrong(SOUND, ExtraStatus(maintenance_since=SOUND.at - 7200))) == ["maintenance: shop"]
    assert not is_resolved("maintenance: shop", SOUND, ExtraStatus(maintenance_since=None))
    assert is_resolved("maintenance: shop", SOUND)


@pytest.mark.parametrize(
    ("changes", "subject", "words"),
    [
        ({"node": "pve1"}, "tier lb placement", "if pve1 fails, the shop is down"),
        ({"switched_off": ("onboot",)}, "shop-lb-2 onboot", "stays down after a reboot"),
        ({"hazards": ("boot",)}, "shop-lb-2 boot", "has no disk in its boot order"),
        ({"memory_mib": 16, "cores": 1}, "shop-lb-2 size", "has only 16 of"),
        ({"nic": "virtio=BC:24:11:00:00:01,bridge=dmz,tag=7"}, "shop-lb-2 NIC", "tag=7 instead of none"),
    ],
)
def test_drift_is_reported_until_it_is_repaired(changes: dict[str, Any], subject: str, words: str) -> None:
    facts = with_machine(SOUND, "shop-lb-2", **changes)
    assert [*wrong(facts)] == [f"drift: {subject}"]
    assert words in wrong(facts)[f"drift: {subject}"].fact
    assert is_resolved(f"drift: {subject}", SOUND)
    console = Console(width=300, record=True)
    console.print(render_status(PLATFORM, facts, Plan(), {}))
    said = console.export_text()
    assert (words in said, "as declared" in said) == (True, False)


def test_the_remedy_for_drift_names_the_lock_that_delays_it() -> None:
    facts = with_machine(SOUND, "shop-lb-2", switched_off=("onboot",), locked="backup")
    assert wrong(facts)["drift: shop-lb-2 onboot"].action.endswith("once Proxmox has released its backup lock")


@pytest.mark.parametrize(
    "facts",
    [
        replace(SOUND, record=Unknown("its Notes are no record")),
        SOUND.updated(ArchiveFacts(ArchiveStatus(problems={"shop-db-2": Unknown("ssh: connection lost")}))),
    ],
    ids=["record", "archiver"],
)
def test_nothing_is_as_declared_after_a_failed_read(facts: Facts) -> None:
    console = Console(width=300, record=True)
    console.print(render_status(PLATFORM, facts, Plan(), {}))
    assert console.export_text().endswith("; 1 VM could not be read: see above.\n")


def test_a_node_that_the_cluster_lacks_is_drift() -> None:
    platform = replace(PLATFORM, proxmox=replace(PLATFORM.proxmox, nodes=(*PLATFORM.proxmox.nodes, "pve33")))
    assert [*wrong(SOUND, platform=platform)] == ["drift: node pve33"]


def test_a_single_node_is_no_drift() -> None:
    platform = replace(PLATFORM, proxmox=replace(PLATFORM.proxmox, nodes=("pve1",)))
    assert wrong(sound_facts(platform), platform=platform) == {}


@pytest.mark.parametrize(
    ("agent", "is_on"), [("1", True), ("fstrim_cloned_disks=1,enabled=1", True), ("0,type=isa", False)]
)
def test_the_guest_agent_is_read_in_both_notations(agent: str, is_on: bool) -> None:
    stamp, options = Stamp("shop", "shop-lb-1", 1, "lb", Phase.SERVING), {"onboot": "1", "protection": "1"}
    assert list_switched_off(stamp, {**options, "agent": agent}, build_tags(stamp)) == (() if is_on else ("agent",))


@pytest.mark.parametrize(
    ("options", "phase", "found"),
    [
        ({"boot": "order=net0;scsi0", "balloon": "0", "cpulimit": "0", "onboot": "1"}, Phase.SERVING, ()),
        ({"boot": "c", "bootdisk": "scsi0", "net0": "virtio,link_down=0", "cpulimit": "128"}, Phase.READY, ()),
        ({"boot": "order=ide2;net0"}, Phase.SERVING, ("boot",)),
        ({"net0": "virtio,bridge=vmbr0,link_down=1"}, Phase.READY, ("link_down",)),
        ({"net0": "virtio,bridge=vmbr0,rate=0.5"}, Phase.SERVING, ("rate",)),
        ({"scsi0": "a:b,iops=0,cache=none", "net0": "virtio,mtu=1", "kvm": "1", "freeze": "0"}, Phase.SERVING, ()),
        (
            {"scsi0": "a:b,mbps_wr=1,cache=unsafe", "net0": "virtio,mtu=576"},
            Phase.SERVING,
            ("mtu", "throttle", "cache"),
        ),
        ({"freeze": "1", "kvm": "0", "bios": "ovmf"}, Phase.SERVING, ("freeze", "kvm", "bios")),
        ({"scsi0": "a:b,ro=1", "scsihw": "lsi", "reboot": "0"}, Phase.SERVING, ("ro", "scsihw", "reboot")),
        ({"scsi0": "a:b,ro=0", "scsihw": "virtio-scsi-pci", "vcpus": "64", "reboot": "1"}, Phase.SERVING, ()),
        ({"bios": "ovmf", "efidisk0": "a:c"}, Phase.SERVING, ()),
        ({"balloon": "16", "cpulimit": "0.1"}, Phase.SERVING, ("balloon", "cpulimit")),
        ({"virtio3": "disks:vm-1-disk-1,size=1G"}, Phase.SERVING, ("disks",)),
        ({"onboot": "1"}, Phase.KEPT, ("onboot",)),
    ],
)
def test_settings_that_cost_availability_are_found(options: dict[str, str], phase: Phase, found: object) -> None:
    devices = {"scsi0": "disks:vm-1-disk-0,size=8G", "ide2": "disks:vm-1-cloudinit,media=cdrom"}
    assert list_hazards(PLATFORM.tiers["lb"], Stamp("shop", "shop-lb-1", 1, "lb", phase), devices | options) == found


def test_unplugged_vcpus_are_found() -> None:
    assert list_hazards(replace(PLATFORM.tiers["lb"], cores=2), None, {"vcpus": "1"}) == ("vcpus",)


def test_a_clustered_tier_needs_its_majority_on_the_other_nodes() -> None:
    facts = with_machine(sound_facts(PLATFORM, lb=3), "shop-lb-3", node="pve3")
    facts = with_machine(facts, "shop-lb-2", node=facts.machines["shop-lb-1"].node)
    platform = replace(PLATFORM, proxmox=replace(PLATFORM.proxmox, nodes=("pve1", "pve2", "pve3")))
    for joins in (False, True):
        usages = {tier: TierUsage(joins=joins) for tier in platform.tiers}
        assert ("tier lb placement" in find_drift(platform, facts, usages)) is joins
