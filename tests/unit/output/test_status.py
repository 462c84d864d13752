"""The output of `status`: backups, backlogs, the replica, updates, releases and rate limits."""

from dataclasses import replace

from rich.console import Console

from tests.support.fact_builders import seeing, with_machine
from tests.support.sample_database_tier import BARE, DOWN, PLATFORM, five, saved
from thems_jobs.core.facts import BackendList, Phase, Unknown
from thems_jobs.core.plan import Plan, Refusal
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.record import Record, ReleaseState
from thems_jobs.core.replication import SyncMarker
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.backlog import Backlog, QueuedEmails, StuckPayments
from thems_jobs.core.shop.deploy import InstalledReleases
from thems_jobs.output.status import build_status_json, render_status


def printed(platform: Platform, backup: Backup | Unknown | None) -> str:
    facts = five(backup=backup)
    console = Console(width=160, record=True)
    console.print(render_status(platform, facts, plan_tiers(platform, facts, DOWN), {}))
    return console.export_text()


def test_the_age_of_the_latest_backup_is_shown() -> None:
    """A missing or unreadable one is a readiness gap: see test_readiness.py."""
    assert "2 h 00 min old, from shop-db-2: /srv/backups/shop-db-2.tar.gz" in printed(PLATFORM, saved(7200))
    assert "backup" not in printed(BARE, None)


def test_queued_emails_and_stuck_payments_are_shown() -> None:
    since = 1_800_000_000.0
    facts, waiting = five(), Backlog(QueuedEmails(3, since, "connection refused"), StuckPayments(2, since))
    plan, console = plan_tiers(PLATFORM, facts, DOWN), Console(width=160, record=True)
    console.print(render_status(PLATFORM, facts, plan, {}, waiting=waiting))
    said = console.export_text()
    assert "3 emails queued for the SMTP relay since 2027-01-15 08:00 UTC" in said
    assert "2 PayU payments stuck since 2027-01-15 08:00 UTC" in said
    told = build_status_json(PLATFORM, facts, plan, {}, waiting=waiting)
    assert told["mails"]["why"] == "connection refused"
    assert told["payments"] == {"hanging": 2, "since": "2027-01-15T08:00:00.000Z"}


def test_the_replica_s_last_sync_is_shown() -> None:
    facts = five()
    for copy, words in (
        (
            SyncMarker(facts.at - 7200, 7109, 7109),
            "offsite replica: 7,109 of 7,109 objects at the last full sync, 2 h",
        ),
        ("no answer", "offsite replica: no answer"),
    ):
        console = Console(width=160, record=True)
        console.print(render_status(PLATFORM, facts, Plan(), {}, copy=copy))
        assert words in console.export_text()
        assert build_status_json(PLATFORM, facts, Plan(), {}, copy=copy)["copy"]


def test_a_retained_vm_that_proxmox_backs_up_is_shown_without_a_warning() -> None:
    facts = with_machine(five(), "shop-db-5", phase=Phase.KEPT, locked="backup", running=True)
    console = Console(width=160, record=True)
    console.print(render_status(PLATFORM, facts, Plan(), {}))
    said = console.export_text()
    assert ("retained shop-db-5 is locked by Proxmox (backup)" in said, "stop it" in said) == (True, False)


def test_disk_space_warnings_are_shown() -> None:
    facts, said = five(), ["shop-db-1: / has 1.0 GiB left: it is nearly full"]
    plan, console = plan_tiers(PLATFORM, facts, DOWN), Console(width=160, record=True)
    console.print(render_status(PLATFORM, facts, plan, {}, soon=said))
    assert said[0] in console.export_text()
    assert build_status_json(PLATFORM, facts, plan, {}, soon=said)["warnings"] == said


def test_json_has_the_latest_backup() -> None:
    facts = five(backup=saved(7200))
    told = build_status_json(PLATFORM, facts, plan_tiers(PLATFORM, facts, DOWN), {})["backup"]
    assert (told["member"], told["seqno"], told["at"]) == ("shop-db-2", 1, "2027-01-15T06:00:00.000Z")
    assert build_status_json(PLATFORM, five(), plan_tiers(PLATFORM, five(), DOWN), {})["backup"] is None


def test_pending_security_updates_take_a_line_for_each_tier() -> None:
    facts, plan = five(), Plan()
    silent = Unknown("no machine answers")
    updates = {
        "db": {"openssl": facts.at - 3 * 86400, "libssl3": facts.at - 60},
        "lb": {},
        "proxy": silent,
        "web": silent,
    }
    console = Console(width=160, record=True)
    console.print(render_status(PLATFORM, facts, plan, updates))
    said = [line.rstrip() for line in console.export_text().splitlines()]
    assert "db: 2 security updates pending, the oldest for 3 days: libssl3, openssl" in said
    assert "security updates unknown for proxy, web: no machine answers" in said
    assert not [line for line in said if line.startswith("lb:")]
    told = build_status_json(PLATFORM, facts, plan, updates)["security_updates"]
    assert told["db"]["pending"]["openssl"] == "2027-01-12T08:00:00.000Z"
    assert told["web"] == {"unknown": "no machine answers"}


def test_a_web_server_with_another_release_is_named() -> None:
    release, before = "a1b2" * 16, "0c0d" * 16
    held = {
        "shop-web-1": InstalledReleases(release, frozenset({release})),
        "shop-web-2": InstalledReleases(before, frozenset({before}), "PHP has 9 files"),
    }
    facts = seeing(five(), record=Record(delivered=ReleaseState(release)), installed=held)
    console = Console(width=160, record=True)
    console.print(render_status(PLATFORM, facts, Plan(), {}))
    said = [line.rstrip() for line in console.export_text().splitlines()]
    assert [line for line in said if "release" in line] == [
        "the shop's release: a1b2a1b2a1b2",
        "shop-web-2: has release 0c0d0c0d0c0d, not the shop's",
        "shop-web-2: PHP has 9 files, so it responds more slowly. Run on that VM: sudo thems-release renew",
    ]
    told = build_status_json(PLATFORM, facts, Plan(), {})["release"]
    assert told == {"name": release, "machines": {"shop-web-1": release, "shop-web-2": before}, "slow": told["slow"]}
    assert len(told["slow"]) == 1
    assert build_status_json(PLATFORM, five(), Plan(), {})["release"] is None


def test_the_top_rate_limited_clients_are_listed() -> None:
    away = {f"login/192.0.2.{number}": number for number in range(1, 8)} | {"search/2001:db8::": 4000, "rush": 2500}
    facts = seeing(five(), serving={"shop-balancer-1": BackendList({}, "", rate_limited=away)})
    console = Console(width=200, record=True)
    console.print(render_status(PLATFORM, facts, Plan(), {}))
    text = console.export_text()
    assert "Rate-limited since yesterday (login): 192.0.2.7, 7 requests; 192.0.2.6, 6 requests" in text
    assert "192.0.2.3, 3 requests and 2 more" in text
    assert "Rate-limited since yesterday (search): 2001:db8::, 4,000 requests" in text
    assert "Sent to the waiting room since yesterday: 2,500 requests" in text


def test_the_summary_names_the_closed_gates() -> None:
    refusals = tuple(Refusal(name, "shop", "1", "2", "") for name in ("no-quorum", "unreachable", "unreachable"))
    console = Console(width=200, record=True)
    console.print(render_status(PLATFORM, five(), Plan(refusals=refusals), {}))
    assert "3 gates are closed: no-quorum, unreachable." in console.export_text()


def test_no_word_of_the_table_is_broken_in_80_columns() -> None:
    facts, name = five(), "shop-balancer-1"
    machine = replace(facts.machines["shop-db-1"], name=name, health="")
    console = Console(width=80, record=True)
    console.print(render_status(PLATFORM, replace(facts, machines={**facts.machines, name: machine}), Plan(), {}))
    [row] = [line for line in console.export_text().splitlines() if line.startswith(f"{name}  ")]
    assert row.split()[-1] == "reachable"
