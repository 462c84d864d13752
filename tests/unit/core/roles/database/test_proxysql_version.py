"""Which ProxySQL versions `status` warns about."""

import re

import pytest

from tests.support.sample_clusters import make_cluster, make_proxy
from tests.support.sample_database_tier import five
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.proxysql_version import list_proxysql_warnings


def list_warnings(version: str | None) -> list[str]:
    cluster = make_cluster(proxies={"shop-proxy-1": make_proxy(proxysql_version=version)})
    return list_proxysql_warnings(five().updated(DatabaseFacts(cluster=cluster)))


@pytest.mark.parametrize(
    ("version", "cves"),
    [("2.7.3-percona-1.1", ["CVE-2026-48773", "CVE-2026-102664"]), ("3.0.9-1-gabcdef0", ["CVE-2026-102664"])],
)
def test_the_warning_names_the_cves_and_the_fix(version: str, cves: list[str]) -> None:
    (warning,) = list_warnings(version)
    assert re.findall(r"CVE-[\d-]+", warning) == cves
    assert warning.endswith("thems-jobs provision --replace shop-proxy-1")


@pytest.mark.parametrize("version", ["3.0.10", "3.0.11-1-gabcdef0", None])
def test_a_fixed_version_and_haproxy_get_no_warning(version: str | None) -> None:
    assert list_warnings(version) == []


def test_an_unreported_version_does_not_count_as_fixed() -> None:
    assert "Cannot read the version" in list_warnings("")[0]
