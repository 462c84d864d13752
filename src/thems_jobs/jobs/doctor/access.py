"""The checks of the access to Proxmox: endpoints, token and privileges."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.core.certificate import EXPIRY_WARNING_S
from thems_jobs.core.checks import Check, describe_error, report_unknown
from thems_jobs.core.machines import privileges
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time
from thems_jobs.errors import ThemsError

ENDPOINT_S = 5.0  # timeout for probing one API endpoint
MIN_PROXMOX_VERSION = (9, 0)  # the first release with VM.GuestAgent.*, and with import-from for users other than root


def check_endpoints(platform: Platform, base: Path) -> list[Check]:
    """Check every endpoint separately, because failover hides one that is down. While another works, that warns."""
    with ThreadPoolExecutor() as pool:  # an endpoint on a dead node blocks until its timeout
        checks = list(pool.map(partial(_check_endpoint, platform, base), platform.proxmox.endpoints))
    return [replace(check, needed=not any(other.ok for other in checks)) for check in checks]


def _check_endpoint(platform: Platform, base: Path, url: str) -> Check:
    name, required = f"endpoint {url}", "a response over TLS with a certificate signed by ca_file"
    alone = replace(platform.proxmox, endpoints=(url,))
    try:
        Proxmox(alone, platform.name, base, min(ENDPOINT_S, platform.timeouts.api_s)).fetch_version()
    except ThemsError as error:
        if error.reference != "token-refused":  # then it responded; the token has its own check
            remedy = "Check the node, the network and proxmox.endpoints." if error.reference == "unreachable" else ""
            return Check(name, False, describe_error(error), required, remedy or error.remedy)
    return Check(name, True, "It responds, with a valid certificate.", required)


def check_login(platform: Platform, proxmox: Proxmox) -> Iterator[Check]:
    """Check that Proxmox accepts the token, and its version."""
    try:
        version = proxmox.fetch_version()
    except ThemsError as error:
        if error.reference != "token-refused":
            raise
        yield Check("token", False, describe_error(error), f"{platform.proxmox.token_id} can log in", error.remedy)
        return
    is_new = tuple(int(part) for part in version.split(".")[:2] if part.isdigit()) >= MIN_PROXMOX_VERSION
    required = f"Proxmox VE {MIN_PROXMOX_VERSION[0]}.{MIN_PROXMOX_VERSION[1]} or newer"
    yield Check("version", is_new, f"The cluster runs Proxmox VE {version}.", required, "Upgrade the cluster.")


def check_privileges(platform: Platform, proxmox: Proxmox) -> Iterator[Check]:
    """Check the required privileges on each ACL path. Without them, Proxmox hides things as if they did not exist.

    A token created without --privsep 0 does not inherit its user's privileges (pveum(1), "API Tokens").
    """
    user, needed = platform.proxmox.token_id.partition("!")[0], list(privileges.list_granted_paths(platform))
    of_token = {path: proxmox.fetch_permissions(path) for path, _ in needed}
    if not any(of_token.values()):  # the token cannot even read its own settings
        setup = "thems-jobs init" if platform.preset else "; ".join(privileges.build_setup_commands(platform))
        yield Check(
            "privileges", False, "The token has none at all, as with privilege separation.", f"those of {user}",
            f"{privileges.format_privsep_command(platform)}   (if {user} has no privileges yet either: {setup})",
        )  # fmt: skip
        return
    lacking = any(not of_token[path].issuperset(grant.privileges) for path, grant in needed)
    separated = lacking and (token := proxmox.fetch_token()) is not None and token.separated
    if separated:
        yield Check(
            "token", False, "Privilege separation is on, so the token lacks its user's privileges.",
            f"all privileges of {user}", privileges.format_privsep_command(platform),
        )  # fmt: skip
    for path, grant in needed:
        held = proxmox.fetch_permissions(path, user) if separated else of_token[path]
        missing = sorted(set(grant.privileges) - held)
        yield Check(
            f"privileges {path}", not missing,
            f"{user} lacks {', '.join(missing)}." if missing else f"{user} has all that are needed.",
            ", ".join(sorted(grant.privileges)), _describe_grant(platform, path, grant, missing),
        )  # fmt: skip


def _describe_grant(platform: Platform, path: str, grant: privileges.Grant, missing: list[str]) -> str:
    """Return how to grant the missing privileges. If all are missing, the path itself may be wrong."""
    user = platform.proxmox.token_id.partition("!")[0]
    commands = (
        f"pveum role modify {grant.role} --append 1 --privs '{' '.join(missing)}'; "
        f"pveum acl modify {path} --users {user} --roles {grant.role}"
    )
    if len(missing) < len(grant.privileges) or grant is privileges.AUDIT:
        return commands
    if grant is privileges.MACHINES:  # deleting a pool deletes its ACLs
        return f"{commands}   (if the pool does not exist, first: pveum pool add {platform.proxmox.pool})"
    hint = ", and network.zone for an SDN vnet" if grant is privileges.BRIDGES else ""
    return f"{commands}   (first check this name in the platform file{hint})"


def check_expiry(platform: Platform, proxmox: Proxmox) -> Iterator[Check]:
    """Check the API token's expiry, after which all jobs fail. Reading it may require Sys.Audit."""
    if (token := proxmox.fetch_token()) is None:
        return
    name, required, end = "token expiry", "not within two weeks", token.ends_at
    remedy = privileges.no_expiry_command(platform.proxmox.token_id)
    if end is None:
        yield report_unknown(name, "Proxmox reports no valid date.", required, remedy, needed=False)
    else:
        measured = f"It expires on {format_time(end, platform.time_zone)}." if end else "It never expires."
        yield Check(name, not 0 < end < time.time() + EXPIRY_WARNING_S, measured, required, remedy, needed=False)
