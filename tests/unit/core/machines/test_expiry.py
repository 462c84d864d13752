"""Expiry warnings come in time, and an event does not wait for a new template."""

from dataclasses import replace

from tests.support.sample_platforms import AT, make_platform, sound_facts
from thems_jobs.core.facts import Facts, TemplateImage
from thems_jobs.core.machines.expiry import expiry_warnings
from thems_jobs.core.plan import Action
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.jobs import scale

PLATFORM = make_platform()
DAY_S = 86400.0
OLDEST = PLATFORM.tiers["web"].template.max_age_days


def built(days_ago: float) -> Facts:
    """Return the facts of a healthy platform with a web template of this age."""
    facts = sound_facts(PLATFORM)
    template = TemplateImage("debian", 900, "pve1", AT - days_ago * DAY_S)
    return replace(facts, templates={**facts.templates, "web": (template,)})


def test_an_expiring_token_is_reported_with_the_command_that_fixes_it() -> None:
    for days, warns in ((0, False), (60, False), (10, True), (-1, True)):
        facts = sound_facts(PLATFORM, token_expires_at=AT + days * DAY_S if days else 0.0)
        warnings = [text for text in plan_tiers(PLATFORM, facts, {"web": 2}).warnings if "--expire 0" in text]
        assert bool(warnings) is warns, days


def test_a_template_that_was_not_rebuilt_is_reported_long_before_it_is_too_old() -> None:
    warns = [days for days in range(OLDEST + 3) if expiry_warnings(PLATFORM, built(days))]
    assert warns == list(range(warns[0], OLDEST)), "afterwards, it is refused"
    assert OLDEST / 2 < warns[0] < OLDEST - 14, "two weeks ahead, but only after the scheduled rebuild was due"


def test_certificates_that_were_not_renewed_are_reported_long_before_they_expire() -> None:
    sound = sound_facts(PLATFORM)
    for days, warns in ((0, False), (800, False), (260, False), (240, True), (-1, True)):
        first = replace(sound.machines["shop-web-1"], certified_until=AT + days * DAY_S if days else 0.0)
        warnings = expiry_warnings(PLATFORM, replace(sound, machines={**sound.machines, first.name: first}))
        assert bool(warnings) is warns, days
        assert all("shop-web-1" in text and "thems-jobs certificate" in text for text in warnings)


def test_an_event_uses_a_template_that_is_too_old_and_warns() -> None:
    facts = built(OLDEST + 5)
    plan = scale.plan(PLATFORM, scale.Parameters({"web": 4}, AT + DAY_S, "show"), facts)
    assert plan.refusals == ()
    assert sum(step.action is Action.CLONE for step in plan.steps) == 2
    assert [text for text in plan.warnings if "It is used for the event anyway" in text]
    assert [refusal.reference for refusal in plan_tiers(PLATFORM, facts, {"web": 4}).refusals] == ["template-too-old"]
