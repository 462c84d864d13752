"""Which release `wordpress-rollback` returns to."""

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.record import Record, ReleaseState
from thems_jobs.core.shop.deploy import InstalledReleases
from thems_jobs.core.shop.lockfile import Lock, Locked
from thems_jobs.jobs import wordpress_rollback

PLATFORM = make_platform()
OLD, NEW = "a" * 64, "b" * 64


def plan(delivered: ReleaseState, lock: Lock | None = None) -> Plan:
    installed = {"shop-web-1": InstalledReleases(NEW, frozenset({OLD, NEW}))}
    facts = sound_facts(PLATFORM, web=1, record=Record(delivered=delivered), installed=installed)
    return wordpress_rollback.plan(PLATFORM, lock or Lock(), ["AUTH_KEY", "ERP_TOKEN"], facts)


@pytest.mark.parametrize("delivered", [ReleaseState(NEW, OLD), ReleaseState(OLD, undone=NEW)], ids=["new", "resumed"])
def test_the_previous_release_is_activated(delivered: ReleaseState) -> None:
    assert [step.note for step in plan(delivered).steps if step.action is Action.ACTIVATE_RELEASE] == [OLD]


@pytest.mark.parametrize("delivered", [ReleaseState(NEW, OLD), ReleaseState(OLD, undone=NEW)], ids=["new", "resumed"])
def test_secrets_that_come_back_are_named(delivered: ReleaseState) -> None:
    was = Locked("", "", "c" * 64)
    before = {"site/constants/AUTH_KEY": was, "site/constants/WP_DEBUG": was, "site/constants/ERP_TOKEN": None}
    (warning,) = plan(delivered, Lock(release=NEW, before=before)).warnings
    assert "previous secrets in AUTH_KEY. " in warning
    assert plan(delivered, Lock(release="d" * 64, before=before)).warnings == (), "the lock file of another release"


def test_the_first_release_cannot_be_rolled_back() -> None:
    assert [refusal.reference for refusal in plan(ReleaseState(NEW)).refusals] == ["no-rollback-target"]
