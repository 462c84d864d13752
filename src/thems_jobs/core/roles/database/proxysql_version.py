"""Warnings about ProxySQL versions with known vulnerabilities. They block no job."""

import re

from thems_jobs.core.facts import Facts
from thems_jobs.core.roles.database.facts import Proxy
from thems_jobs.core.roles.database.members import get_proxies

# The first fixed version, from the CVE records. The role `proxy` refuses a version below the highest.
FIXED_IN = {"CVE-2026-48773 (critical)": (3, 0, 9), "CVE-2026-102664": (3, 0, 10)}
MINIMUM = ".".join(map(str, max(FIXED_IN.values())))


def describe_vulnerabilities(name: str, version: str) -> str:
    """Return a warning with the fix if this ProxySQL is vulnerable or its version is unreadable, otherwise "".

    `name` is the VM. `version` contains the version number, as in "2.7.3-percona-1.1".
    """
    found = re.search(r"(\d+)\.(\d+)\.(\d+)", version)
    if not found:
        return f"Cannot read the version of ProxySQL on {name}. Check that `proxysql --version` is {MINIMUM} or newer."
    unfixed = [cve for cve, fixed in FIXED_IN.items() if tuple(map(int, found.groups())) < fixed]
    if not unfixed:
        return ""
    return (
        f"ProxySQL {found[0]} on {name} lacks the fix for {' and '.join(unfixed)}. Build a template with {MINIMUM} or "
        f"newer (docs/reference/database.md). Then, one proxy at a time: thems-jobs provision --replace {name}"
    )


def list_proxysql_warnings(facts: Facts) -> list[str]:
    """Return a warning for each serving ProxySQL that is vulnerable."""
    return [
        warning
        for name, proxy in get_proxies(facts).items()
        if isinstance(proxy, Proxy) and proxy.proxysql_version is not None
        if (warning := describe_vulnerabilities(name, proxy.proxysql_version))
    ]
