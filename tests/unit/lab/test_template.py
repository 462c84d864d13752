"""The packages of every lab VM, and their APT sources."""

import pytest

from thems_jobs.lab.template import BASE_PACKAGES, FINISH_SCRIPT, build_sources

DEBIAN_12 = """\
Debian|bookworm|http://mirror.example/debian/|main
Debian|bookworm|http://mirror.example/debian/|contrib
Debian|bookworm-updates|http://mirror.example/debian/|main
Debian|bookworm-backports|http://mirror.example/debian/|main
Debian|bookworm-security|http://security.example/debian-security/|main
Docker|bookworm|https://docker.example/linux/debian/|stable
"""
DEBIAN_13 = """\
Debian|trixie|http://mirror.example/debian/|main
Debian|trixie|http://mirror.example/debian/|contrib
Debian|trixie-updates|http://mirror.example/debian/|main
Debian|trixie-security|http://security.example/debian-security/|main
"""


def test_logs_that_services_write_are_rotated() -> None:
    """Debian's services write to /var/log and roles install logrotate rules, so the timer must stay enabled."""
    assert "logrotate" in BASE_PACKAGES
    assert "logrotate" not in FINISH_SCRIPT


@pytest.mark.parametrize("host", [DEBIAN_12, DEBIAN_13, DEBIAN_12 + DEBIAN_13], ids=["12", "13", "both"])
@pytest.mark.parametrize("suite", ["trixie", "bookworm"])
def test_a_release_comes_from_the_host_s_own_mirrors_whichever_release_the_host_runs(host: str, suite: str) -> None:
    assert build_sources(suite, host) == [
        f"deb http://mirror.example/debian/ {suite} main contrib",
        f"deb http://mirror.example/debian/ {suite}-updates main",
        f"deb http://security.example/debian-security/ {suite}-security main",
    ]


def test_third_party_repositories_are_not_used_as_debian_mirrors() -> None:
    assert build_sources("trixie", "Docker|bookworm|https://docker.example/linux/debian/|stable\n") == []
