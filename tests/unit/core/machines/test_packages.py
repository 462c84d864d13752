"""Comparing the packages of two VMs, and the age of pending security updates."""

import pytest

from thems_jobs.core.facts import Unknown
from thems_jobs.core.machines.packages import Packages, Update, find_security_updates

NOW = 1_800_000_000.0
HAS = Packages("trixie", {"apache2": "2.4.65", "openssl": "3.5.1"})


@pytest.mark.parametrize(
    ("other", "same"),
    [
        (Packages("trixie", {"openssl": "3.5.1", "apache2": "2.4.65"}, refreshed_at=9.0), True),
        (Packages("trixie", {"apache2": "2.4.66", "openssl": "3.5.1"}), False),
        (Packages("trixie", {"apache2": "2.4.65"}), False),
        (Packages("trixie", {"apache2": "2.4.65", "openssl": "3.5.1"}, broken=("curl",)), False),
    ],
)
def test_the_digest_covers_packages_and_versions(other: Packages, same: bool) -> None:
    assert (other.digest == HAS.digest) is same


def machine(since: float = 0, security: bool = True, refreshed_at: float = NOW - 3600) -> Packages:
    pending = {"openssl": Update("3.5.1", "3.5.2", security, since)} if since else {}
    return Packages("trixie", {}, pending=pending, refreshed_at=refreshed_at)


def test_a_security_update_is_pending_since_the_first_vm_saw_it() -> None:
    assert find_security_updates([machine(200), machine(100), machine(50, security=False)], NOW) == {"openssl": 100}
    assert find_security_updates([machine(50, security=False), machine()], NOW) == {}


def test_stale_package_lists_give_an_unknown_result() -> None:
    old = machine(100, refreshed_at=NOW - 3 * 86400)
    stale = Unknown("no VM has refreshed its APT index in the last two days")
    assert find_security_updates([old], NOW) == stale
    assert find_security_updates([old, silent := Unknown("it does not respond")], NOW) == silent
    assert find_security_updates([old, machine()], NOW) == {}
