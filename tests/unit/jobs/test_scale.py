"""Claims by several users and by the calendar: which one takes precedence, and how the plan shows it."""

from collections.abc import Iterator
from dataclasses import replace

import pytest
from rich.console import Console

from tests.support import sample_outcomes
from tests.support.fact_builders import seeing
from tests.support.sample_clusters import SETTINGS
from tests.support.sample_database_tier import PLATFORM as WITH_DATABASE
from tests.support.sample_database_tier import facts_with_databases, saved
from tests.support.sample_platforms import AT, make_platform, sound_facts
from thems_jobs.cli.parameters import ScaleOptions, read_scale
from thems_jobs.core.facts import Facts, Node, Phase, UnmanagedVm
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners import predict, restore_test
from thems_jobs.core.record import Claim, Lease, Record, list_active_claims
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.runs import approval
from thems_jobs.core.runs.claims import CALENDAR, build_event_claim
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.database import Database
from thems_jobs.errors import UsageError
from thems_jobs.jobs import provision, scale
from thems_jobs.jobs.scale import Parameters, plan_claims
from thems_jobs.output.report import render_html, render_text
from thems_jobs.output.status import build_status_json, render_status
from thems_jobs.output.terminal import render_plan

HOUR, DAY = 3600.0, 86400.0
PLATFORM = make_platform()
GALA = Event("gala", AT + HOUR, AT + 5 * HOUR, {"web": 6}, HOUR)


def by_calendar(record: Record, *events: Event, at: float = AT) -> Record:
    return plan_claims(Parameters(calendar=events), record, at)[0]


def by(person: str, record: Record, at: float = AT, **asked: object) -> Record:
    return plan_claims(Parameters(by=person, **asked), record, at)[0]  # type: ignore[arg-type]


def planned(parameters: Parameters, record: Record, web: int = 2, at: float = AT) -> Plan:
    facts = replace(sound_facts(PLATFORM, web=web, record=record), at=at)
    return scale.plan(PLATFORM, parameters, facts)


def live(record: Record, at: float = AT) -> dict[str, tuple[int, float]]:
    return {claim.name: (claim.tiers["web"], claim.until) for claim in list_active_claims(record, at)}


def printed(plan: Plan) -> str:
    console = Console(width=200, record=True)
    console.print(render_plan(plan, {}))
    return console.export_text()


# Manual claims


def test_unnamed_claims_coexist() -> None:
    anna = Parameters({"web": 6}, AT + HOUR, by="anna@agent-1")
    bert = Parameters({"web": 3}, AT + 9 * HOUR, by="bert@agent-1")
    record = plan_claims(bert, plan_claims(anna, Record(), AT)[0], AT)[0]
    assert sorted(live(record).values()) == [(3, AT + 9 * HOUR), (6, AT + HOUR)]
    plan = planned(bert, plan_claims(anna, Record(), AT)[0], web=6)
    assert {step.action for step in plan.steps} == {Action.CLAIM}
    assert plan.refusals == ()
    ends, remains = plan.notes
    assert ends == "The event ends in 9 h, on Friday"
    assert remains.endswith("web=6 until 2027-01-15 09:00 UTC by anna@agent-1 remains")
    assert remains in printed(plan)
    assert remains in render_text(replace(sample_outcomes.done(), plan=plan))
    assert remains in render_html(replace(sample_outcomes.done(), plan=plan))


def test_the_plan_shows_the_parsed_end_in_the_platform_s_time_zone() -> None:
    warsaw = replace(PLATFORM, time_zone="Europe/Warsaw")
    asked = ScaleOptions(tier=("web=6",), until="tomorrow 2:00", event="gala")
    parameters = read_scale(warsaw, asked, "anna", AT)
    plan = scale.plan(warsaw, parameters, replace(sound_facts(warsaw), at=AT))
    assert plan.steps[0].note == "web=6 until 2027-01-16 02:00 Europe/Warsaw"
    assert plan.notes == ("The event ends in 17 h, on Saturday",)
    assert plan.notes[0] in printed(plan)


def test_an_approval_hours_later_matches_the_same_plan() -> None:
    """`6 hours` and `9:30` count from when the button was pressed."""
    for until in ("6 hours", "9:30"):
        asked = ScaleOptions(tier=("web=6",), until=until, event="gala", at=AT, form={"--until": "UNTIL"})
        first = planned(read_scale(PLATFORM, asked, "anna", AT), Record())
        later = planned(read_scale(PLATFORM, asked, "anna", AT + HOUR), Record(), at=AT + HOUR)
        assert first.digest == later.digest
    with pytest.raises(UsageError, match="UNTIL: found 2027-01-15 09:30 UTC, expected a time in the future"):
        read_scale(PLATFORM, asked, "anna", AT + 2 * HOUR)


def test_a_database_tier_requires_an_odd_count() -> None:
    web = PLATFORM.tiers["web"]
    db = replace(web, role="database", minimum=3, baseline=3, maximum=5)
    platform = replace(PLATFORM, database=Database(100, cluster=SETTINGS), tiers={"web": web, "db": db})
    asked = ScaleOptions(tier=("db=4",), until="6 hours", form={"--tier db": "DB"})
    with pytest.raises(UsageError) as caught:
        read_scale(platform, asked, "anna", AT)
    (error,) = caught.value.problems
    assert error.startswith("DB: found 4, expected an odd number from 3 to 5, the limits of tier db: a Galera ")


def test_an_empty_form_reports_the_required_fields() -> None:
    form = {"--tier web": "WEB", "--tier db": "DB", "--until": "UNTIL"}
    with pytest.raises(UsageError) as caught:
        read_scale(PLATFORM, ScaleOptions(form=form), "anna", AT)
    counts, until = caught.value.problems
    assert counts == "WEB and DB: found nothing, expected a number in at least one of them."
    assert until.startswith("UNTIL: found nothing, expected the end of the event")


def test_identical_requests_are_one_claim_and_different_ones_are_two() -> None:
    once = plan_claims(Parameters({"web": 6}, AT + HOUR, by="Änne Vogel@agent-1"), Record(), AT)[0]
    (claim,) = once.claims
    assert claim.name.startswith("nne-Vogel-20270115T0900Z-")
    assert len(claim.name) <= 40
    again = Parameters({"web": 6}, AT + HOUR, by="Änne Vogel@agent-2")
    assert plan_claims(again, once, AT) == (once, [])
    more = plan_claims(replace(again, tiers={"web": 8}), once, AT)[0]
    assert len(more.claims) == 2


def test_another_user_cannot_reduce_a_claim() -> None:
    record = by("anna@here", Record(), tiers={"web": 6}, until=AT + HOUR, event="gala")
    for less in (Parameters({"web": 3}, AT + 9 * HOUR, "gala", by="bert"),
                 Parameters({"web": 8}, AT + 60, "gala", by="bert"),
                 Parameters({"lb": 2}, AT + 9 * HOUR, "gala", by="bert")):  # fmt: skip
        plan = planned(less, record, web=6)
        assert [refusal.reference for refusal in plan.refusals] == ["claim-conflict"]
        assert "web=6 until 2027-01-15 09:00 UTC, by anna@here" in str(plan.refusals[0])
        assert plan.steps == ()
    raised = Parameters({"web": 7}, AT + 2 * HOUR, "gala", by="bert")
    plan = planned(raised, record, web=6)
    assert plan.refusals == ()
    (note,) = (step.note for step in plan.steps if step.action is Action.CLAIM)
    assert note == "web=7 until 2027-01-15 10:00 UTC"
    assert plan.notes[-1] == "gala was web=6 until 2027-01-15 09:00 UTC by anna@here"


def test_a_user_can_reduce_their_own_claim_from_any_host_or_reuse_an_expired_one() -> None:
    record = by("anna@agent-1", Record(), tiers={"web": 6}, until=AT + HOUR, event="gala")
    assert live(by("anna@agent-2", record, tiers={"web": 3}, until=AT + 60, event="gala")) == {"gala": (3, AT + 60)}
    later = AT + 2 * HOUR
    taken = by("bert", record, later, tiers={"web": 3}, until=later + 60, event="gala")
    assert live(taken, later) == {"gala": (3, later + 60)}


def test_the_same_claim_by_another_user_completes_the_run_and_keeps_the_record() -> None:
    record = by("anna@here", Record(), tiers={"web": 6}, until=AT + HOUR, event="gala")
    bert = Parameters({"web": 6}, AT + HOUR, "gala", by="bert@there")
    assert plan_claims(bert, record, AT) == (record, [])
    assert {change.kind for change in planned(bert, record).changes} == {"create"}


def test_ending_a_claim_shows_its_owner_and_the_remaining_claims() -> None:
    record = by("anna", Record(), tiers={"web": 6}, until=AT + HOUR, event="gala")
    record = by("bert", record, tiers={"web": 4}, until=AT + 2 * HOUR, event="sale")
    plan = planned(Parameters(end="gala", by="carla"), record, web=6)
    assert plan.steps[0].note == "ended, was web=6 until 2027-01-15 09:00 UTC by anna"
    assert plan.notes == ("sale: web=4 until 2027-01-15 10:00 UTC by bert remains",)
    assert [change.kind for change in plan.changes] == ["remove", "remove"]


def test_many_events_that_remain_are_one_sentence() -> None:
    record = Record(claims=tuple(Claim(f"event-{n}", {"web": 2}, AT + HOUR, "anna") for n in range(1, 6)))
    plan = planned(Parameters({"web": 6}, AT + HOUR, "gala", by="bert"), record)
    assert plan.notes[-1] == "5 other events remain: event-1, event-2, event-3, 2 more"


ASKED_FOR = ({"web": 4}, {"web": 4, "db": 3}, {"web": 4, "db": 5}, {"db": 3}, {"db": 5})


def restore_tests() -> Iterator[tuple[Facts, Plan]]:
    """Yield the facts and the remaining plan at each step of a restore test, up to the backup's verification."""
    facts = seeing(facts_with_databases(WITH_DATABASE), backup=saved(900))
    plan = restore_test.plan(WITH_DATABASE, facts)
    lease = Lease("t", "cron", AT + HOUR, AT, "restore-test", gives_way=True)
    facts = replace(facts, record=Record(lease=lease, approved=approval.approve(plan, "cron", AT, plan.digest)))
    while True:
        yield facts, plan
        if plan.steps[0].action is Action.VERIFY_BACKUP:
            return
        facts = predict.predict_step(WITH_DATABASE, facts, plan, plan.steps[0])
        plan = restore_test.plan(WITH_DATABASE, facts)


@pytest.mark.parametrize("tiers", ASKED_FOR, ids=str)
def test_a_running_restore_test_only_adds_its_vm_to_the_scale_plan(
    tiers: dict[str, int],
) -> None:
    gala = Parameters(tiers, AT + HOUR, "gala")
    before = scale.plan(WITH_DATABASE, gala, facts_with_databases(WITH_DATABASE))
    for facts, _ in restore_tests():
        during = scale.plan(WITH_DATABASE, gala, facts)
        kept = tuple(change for change in during.changes if change.kind != "discard")
        assert (kept, during.refusals, during.digest) == (before.changes, (), before.digest)
    discarded = [change.machine for change in during.changes if change.kind == "discard"]
    assert discarded == (["shop-db-4"] if before.changes else [])


@pytest.mark.parametrize("tiers", ASKED_FOR, ids=str)
def test_leftovers_of_a_yielded_restore_test_are_discarded(tiers: dict[str, int]) -> None:
    """The approval of the plan above still applies, so there is no second prompt."""
    gala = Parameters(tiers, AT + HOUR, "gala")
    before = scale.plan(WITH_DATABASE, gala, facts_with_databases(WITH_DATABASE))
    yes = approval.approve(before, "anna", AT, before.digest)
    for facts, _ in restore_tests():
        now = approval.inherit_leftovers(yes, facts.known_record.approved)
        ours = replace(facts, record=replace(facts.known_record, lease=Lease("u", "anna", AT + HOUR), approved=now))
        plan = scale.plan(WITH_DATABASE, gala, ours)
        assert approval.covers(yes, plan)
        machines = replace(plan, steps=tuple(step for step in plan.steps if step.action is not Action.CLAIM))
        after = predict.predict_plan(WITH_DATABASE, ours, machines)
        assert len([m for m in after.list_machines("db") if m.phase is Phase.SERVING]) == tiers.get("db", 3)
    assert ("discard", "shop-db-4") in [(change.kind, change.machine) for change in plan.changes]
    assert not any(machine.temporary for machine in after.machines.values())
    over = scale.plan(WITH_DATABASE, Parameters(), ours)  # the scheduled run
    assert [(change.kind, change.machine) for change in over.changes] == [("discard", "shop-db-4")]


def test_an_event_and_a_time_change_its_end_and_now_ends_it() -> None:
    """The form is filled in without VM counts, but with a reason."""
    form = {"--tier web": "WEB", "--until": "UNTIL", "--event": "EVENT", "--extend": "EVENT", "--end": "EVENT"}
    record = by("anna", Record(), tiers={"web": 6}, until=AT + 5 * HOUR, event="gala")
    asked = ScaleOptions(event="gala", reason="it rains", form=form)
    sooner = read_scale(PLATFORM, replace(asked, until="2 hours"), "anna", AT)
    assert live(plan_claims(sooner, record, AT)[0]) == {"gala": (6, AT + 2 * HOUR)}
    ended = read_scale(PLATFORM, replace(asked, until="Now"), "anna", AT)
    assert live(plan_claims(ended, record, AT)[0]) == {}
    with pytest.raises(UsageError, match="EVENT: found 'a gala'"):
        read_scale(PLATFORM, replace(asked, event="a gala", until="now"), "anna", AT)


def test_ending_a_missing_claim_is_reported_and_can_be_repeated() -> None:
    record = by("anna", Record(), tiers={"web": 6}, until=AT + HOUR, event="gala")
    plan = planned(Parameters(end="gaaala", by="anna"), record, web=6)
    assert (plan.steps, plan.refusals, plan.warnings) == ((), (), ())
    assert plan.finding == "Nothing to do: no claim is named gaaala. Active claims: gala."
    ended = by("anna", record, end="gala")
    assert ended.claims == ()
    rest = planned(Parameters(end="gala", by="anna"), ended, web=6)
    assert [change.kind for change in rest.changes] == ["remove"] * 4
    assert "no claim is named gala. Active claims: none" in printed(rest)


def test_a_missing_vm_to_replace_is_reported() -> None:
    plan = provision.plan(PLATFORM, provision.Parameters(replace=("shop-web-9",)), sound_facts(PLATFORM))
    assert plan.steps == ()
    assert plan.finding == (
        "Nothing to do: shop-web-9 does not exist: it was replaced, or has another name "
        "(web has shop-web-1, shop-web-2)."
    )
    there = provision.plan(PLATFORM, provision.Parameters(replace=("shop-web-2",)), sound_facts(PLATFORM))
    assert (there.finding, there.notes) == ("", ())


def test_a_replacement_goes_to_another_node_if_asked() -> None:
    def made(avoid: str) -> list[str]:
        plan = provision.plan(PLATFORM, provision.Parameters((), ("shop-web-2",), avoid), sound_facts(PLATFORM))
        return [change.node for change in plan.changes if change.kind == "create"]

    assert made("") == ["pve2"], "where the old one was"
    assert made("pve2") == ["pve1"]


OUT_OF_REACH = UnmanagedVm(1109, "shop-web-9", "shop", "node pve3 is offline")


def test_an_unreachable_vm_to_replace_is_not_assumed_gone() -> None:
    """Its node went offline during the replacement: the new VM serves, and only the removal remains."""
    facts = replace(sound_facts(PLATFORM), unreachable_vms=(OUT_OF_REACH,))
    plan = provision.plan(PLATFORM, provision.Parameters(replace=("shop-web-9",)), facts)
    assert plan.steps == ()
    assert [(r.reference, r.subject, r.measured) for r in plan.refusals] == [
        ("node-offline", "VM 1109 (shop-web-9)", "node pve3 is offline")
    ]
    both = provision.Parameters(replace=("shop-web-2", "shop-web-9"))
    assert [r.reference for r in provision.plan(PLATFORM, both, facts).refusals] == ["node-offline"]


def test_an_unreachable_vm_is_reported_even_without_steps() -> None:
    facts = replace(sound_facts(PLATFORM), unreachable_vms=(OUT_OF_REACH,))
    plan = provision.plan(PLATFORM, provision.Parameters(), facts)
    assert (plan.steps, plan.refusals) == ((), ())
    assert plan.warnings == ("VM 1109 (shop-web-9) is unreachable: node pve3 is offline.",)


def test_an_expired_claim_invalidates_an_approval_only_if_it_removes_vms() -> None:
    """The plan is approved after two minutes. Another user's claim expired after one."""
    gala = Parameters({"web": 6}, AT + HOUR, "gala", by="bert")
    for web, same in ((2, True), (8, False)):
        record = by("anna", Record(), tiers={"web": web}, until=AT + 60, event="sale")
        then, now = (planned(gala, record, web=web, at=at) for at in (AT, AT + 120))
        assert (approval.check_approval(now, then.digest, None) == []) is same


def test_raising_a_claim_that_ended_meanwhile_is_the_same_plan() -> None:
    record = by("anna", Record(), tiers={"web": 2}, until=AT + 60, event="gala")
    raised = Parameters({"web": 6}, AT + HOUR, "gala", by="bert")
    assert planned(raised, record, at=AT).digest == planned(raised, record, at=AT + 120).digest


def without_node(name: str = "") -> Facts:
    """Return facts after a node with a web server and a load balancer died. Proxmox may have lost their names."""
    sound = sound_facts(PLATFORM)
    machines = {key: machine for key, machine in sound.machines.items() if machine.node == "pve1"}
    gone = [machine for machine in sound.machines.values() if machine.node == "pve2"]
    assert {machine.name for machine in gone} == {"shop-web-2", "shop-lb-2"}
    return seeing(
        sound, machines=machines, nodes={**sound.nodes, "pve2": Node("pve2", False)},
        serving={key: view for key, view in sound.get(BalancerFacts).serving.items() if key in machines},
        unreachable_vms=tuple(
            UnmanagedVm(m.vmid, m.name if name else "", "shop", "node pve2 is offline") for m in gone
        ),
    )  # fmt: skip


@pytest.mark.parametrize("name", ["", "known"])
def test_an_event_is_scaled_for_while_a_node_is_down(name: str) -> None:
    """The VMs on that node will return with their names, IP addresses and backend entries."""
    facts = without_node(name)
    plan = scale.plan(PLATFORM, Parameters({"web": 4}, AT + HOUR, "gala", by="anna"), facts)
    assert plan.refusals == ()
    made = [(change.kind, change.machine, change.node) for change in plan.changes]
    assert made == [("create", f"shop-web-{number}", "pve1") for number in (3, 4, 5)]
    assert not [step for step in plan.steps if "web-2" in step.target]
    assert len(plan.warnings) == 2
    assert all("is unreachable: node pve2 is offline" in warning for warning in plan.warnings)


def test_no_new_vm_takes_the_possible_name_of_an_unnamed_offline_vm() -> None:
    facts = without_node()
    refusals = provision.plan(PLATFORM, provision.Parameters(("lb",)), facts).refusals
    assert [(refusal.reference, refusal.subject) for refusal in refusals] == [
        ("node-offline", "VM 1201 (name unknown)")
    ]
    assert provision.plan(PLATFORM, provision.Parameters(("lb",)), without_node("known")).refusals == ()


def test_a_claim_that_expires_during_a_run_is_left_to_the_next() -> None:
    record = by("anna", Record(), tiers={"web": 6}, until=AT + 60, event="gala")
    begun = Parameters({"web": 4}, AT + HOUR, "sale", by="bert", at=AT)
    both = plan_claims(begun, record, AT)[0]
    assert planned(begun, both, web=6, at=AT + 90).steps == ()
    later = planned(replace(begun, at=AT + 90), both, web=6, at=AT + 90)
    assert [change.kind for change in later.changes] == ["remove"] * 2


# The calendar


def test_an_event_is_claimed_from_its_lead_time_to_its_end() -> None:
    assert by_calendar(Record(), GALA, at=AT - 1) == Record()
    record = by_calendar(Record(), GALA)
    assert record.claims == (build_event_claim(GALA),)
    assert by_calendar(record, GALA, at=GALA.ends_at - 1) == record
    assert by_calendar(record, GALA, at=GALA.ends_at) == Record()
    assert by("cron", record, GALA.ends_at) == Record()


@pytest.mark.parametrize(
    ("asked", "counts"),
    [
        ({"extend": "gala", "until": AT + 9 * HOUR}, {"gala": (6, AT + 9 * HOUR)}),
        ({"extend": "gala", "until": AT + 2 * HOUR}, {"gala": (6, AT + 2 * HOUR)}),
        ({"end": "gala"}, {}),
        ({"tiers": {"web": 8}, "until": GALA.ends_at, "event": "gala"}, {"gala": (8, GALA.ends_at)}),
    ],
    ids=["longer", "shorter", "ended", "more"],
)
def test_a_manual_change_to_an_event_lasts_until_its_end(
    asked: dict[str, object], counts: dict[str, tuple[int, float]]
) -> None:
    record = by("anna", by_calendar(Record(), GALA), **asked)
    for at in (AT + 60, AT + 2 * HOUR, GALA.ends_at - 1):
        after = by_calendar(record, GALA, at=at)
        assert after == record
        assert by("cron", after, at) == record
        assert live(after, at) == {name: claim for name, claim in counts.items() if claim[1] > at}
    plan = planned(Parameters(calendar=(GALA,)), record, web=6, at=AT + 60)
    assert [step for step in plan.steps if step.action is Action.CLAIM] == []
    assert "the calendar asks for web=6 until 2027-01-15 13:00 UTC" in plan.finding
    end = max([GALA.ends_at, *(until for _, until in counts.values())])
    assert by_calendar(record, GALA, at=end) == Record()


def test_a_manual_claim_cannot_reduce_a_calendar_event_of_the_same_name() -> None:
    fewer = Parameters({"web": 3}, GALA.ends_at, "gala", by="anna")
    plan = planned(fewer, by_calendar(Record(), GALA), web=6)
    assert [refusal.reference for refusal in plan.refusals] == ["claim-conflict"]


def test_an_unmodified_event_follows_the_file() -> None:
    record = by_calendar(Record(), GALA)
    assert live(by_calendar(record, replace(GALA, tiers={"web": 4}))) == {"gala": (4, GALA.ends_at)}
    assert live(by_calendar(record, replace(GALA, ends_at=AT + 2 * HOUR))) == {"gala": (6, AT + 2 * HOUR)}
    assert by_calendar(record) == Record()
    moved = replace(GALA, starts_at=GALA.starts_at + 7 * DAY, ends_at=GALA.ends_at + 7 * DAY)
    assert by_calendar(record, moved) == Record()
    assert live(by_calendar(record, replace(GALA, name="autumn-gala"))) == {"autumn-gala": (6, GALA.ends_at)}
    plan = planned(Parameters(calendar=()), record, web=6)
    assert plan.steps[0].note == "ended, was web=6 until 2027-01-15 13:00 UTC by calendar"


def test_an_edited_calendar_event_applies_again_and_only_adds() -> None:
    claimed = by_calendar(Record(), GALA)
    later = replace(GALA, starts_at=AT + 3 * HOUR, tiers={"web": 5})
    ended = by("anna", claimed, end="gala")
    assert live(by_calendar(ended, later, at=AT + 60), AT + 60) == {}
    assert live(by_calendar(ended, later, at=AT + 2 * HOUR), AT + 2 * HOUR) == {"gala": (5, GALA.ends_at)}
    extended = by("anna", claimed, extend="gala", until=AT + 9 * HOUR)
    for counts, expected in ((4, 6), (8, 8)):
        after = by_calendar(extended, replace(GALA, tiers={"web": counts}))
        assert live(after) == {"gala": (expected, AT + 9 * HOUR)}
        assert after.claims[0].by == "anna"
    assert by_calendar(extended) == extended  # removed from the calendar: anna's claim stays


def test_an_earlier_manual_claim_is_merged_with_the_event_once() -> None:
    record = by("anna", Record(), tiers={"web": 3, "lb": 2}, until=AT + 2 * HOUR, event="gala", reason="a test run")
    (both,) = by_calendar(record, GALA).claims
    assert (both.tiers, both.until, both.by, both.reason) == ({"web": 6, "lb": 2}, GALA.ends_at, "anna", "a test run")
    less = by("anna", Record(claims=(both,)), tiers={"web": 4}, until=GALA.ends_at, event="gala")
    assert by_calendar(less, GALA) == less


def test_an_ended_event_is_brought_back_by_extending_it() -> None:
    ended = by("anna", by_calendar(Record(), GALA), end="gala")
    plan = planned(Parameters(extend="gala", until=AT + 9 * HOUR, by="bert"), ended)
    assert plan.refusals == ()
    assert {change.kind for change in plan.changes} == {"create"}


def test_a_calendar_claim_without_a_digest_is_adopted() -> None:
    """Older records have no event digest in the calendar's claims."""
    before = Record(claims=(Claim("gala", {"web": 6}, GALA.ends_at, CALENDAR),))
    after = by_calendar(before, GALA)
    assert after.claims == (build_event_claim(GALA),)
    assert by("cron", before, GALA.ends_at) == Record()


def test_status_says_what_was_ended_early() -> None:
    record = by("anna", by_calendar(Record(), GALA), end="gala")
    facts = replace(sound_facts(PLATFORM, record=record), at=AT + 60)
    console = Console(width=200, record=True)
    console.print(render_status(PLATFORM, facts, Plan(), {}))
    assert "by anna, ended early: the calendar's event lasts until 2027-01-15 13:00 UTC" in console.export_text()
    (told,) = build_status_json(PLATFORM, facts, Plan(), {})["claims"]
    assert (told["by"], told["event_until"]) == ("anna", "2027-01-15T13:00:00.000Z")


def test_an_event_that_is_over_may_have_any_tier() -> None:
    gone = Event("old", AT - 2 * DAY, AT - DAY, {"shop": 6, "web": 99}, HOUR)
    assert scale.validate(PLATFORM, Parameters(calendar=(gone, GALA)), AT) == []
    assert len(scale.validate(PLATFORM, Parameters(calendar=(gone, GALA)), AT - 1.5 * DAY)) == 2


# Capacity warnings for future events

SALE = Event("sale", AT + 3 * DAY, AT + 4 * DAY, {"web": 6}, HOUR)
WIDE = replace(PLATFORM, tiers=PLATFORM.tiers | {"lb": replace(PLATFORM.tiers["lb"], maximum=9)})
BALANCERS = Event("balancers", AT + 3.5 * DAY, AT + 5 * DAY, {"lb": 9}, HOUR)


def warnings(*events: Event, record: Record | None = None, web: int = 2, free_mib: int = 5000) -> tuple[str, ...]:
    """Return the warnings for a single node with `free_mib` of free memory."""
    used = 1024 * web + 512 * 2
    node = Node("pve1", True, 64, 0, 2048 + used + free_mib, 0)
    facts = sound_facts(WIDE, web=web, record=record or Record(), nodes={"pve1": node})
    machines = {name: replace(machine, node="pve1") for name, machine in facts.machines.items()}
    return scale.plan(WIDE, Parameters(calendar=events), replace(facts, machines=machines)).warnings


def test_events_that_fit_alone_may_not_fit_together() -> None:
    assert warnings(SALE) == warnings(BALANCERS) == ()
    (warning,) = warnings(SALE, BALANCERS)
    assert warning.startswith("Event balancers (2027-01-18 20:00 UTC) would not fit beside sale: tier web")


def test_an_event_competes_only_with_claims_active_when_its_vms_are_created() -> None:
    assert warnings(SALE, replace(BALANCERS, starts_at=SALE.ends_at + HOUR, ends_at=AT + 6 * DAY)) == ()
    (warning,) = warnings(SALE, replace(BALANCERS, starts_at=SALE.ends_at + HOUR - 1, ends_at=AT + 6 * DAY))
    assert "balancers" in warning


def test_a_claim_that_ends_between_lead_and_start_competes_for_capacity() -> None:
    claim = Claim("show", {"lb": 9}, SALE.starts_at - 60, "anna")
    (warning,) = warnings(SALE, record=Record(claims=(claim,)))
    assert "beside show" in warning
    assert warnings(SALE, record=Record(claims=(replace(claim, until=SALE.begins_at),))) == ()


def test_an_expired_claim_frees_its_capacity() -> None:
    """Six web servers serve a claim that ends today, so their capacity is free for the later event."""
    claim = Claim("show", {"web": 6}, AT + HOUR, "anna")
    assert warnings(BALANCERS, record=Record(claims=(claim,)), web=6, free_mib=1000) == ()
    longer = replace(claim, until=AT + 9 * DAY)
    assert len(warnings(BALANCERS, record=Record(claims=(longer,)), web=6, free_mib=1000)) == 1


def test_an_unknown_claim_cannot_be_extended() -> None:
    (refusal,) = planned(Parameters(extend="gaal", until=AT + HOUR, by="anna"), by_calendar(Record(), GALA)).refusals
    assert (refusal.reference, refusal.required) == ("unknown-claim", "one of gala")
