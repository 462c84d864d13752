"""The configuration digest in a VM's stamp: `ROLES+SECRETS`, the digests of its Ansible roles and of its secrets.

A web server that verifies the database has a third part, the digests of the CAs that it trusts: `ROLES+SECRETS+CA.CA`.
"""

from collections.abc import Iterable

from thems_jobs.core.facts import Facts, Machine

DIGEST_SEPARATOR = "+"
OUTDATED = "outdated"  # precedes ROLES from the start of a change until the VM has passed its checks


def join_digests(roles: str, secrets: str) -> str:
    """Combine both digests. `secrets` is "" if the VM has none."""
    return f"{roles}{DIGEST_SEPARATOR}{secrets}" if secrets else roles


def get_roles_digest(configuration: str) -> str:
    """Return only the roles' digest, which is what templates store."""
    return configuration.partition(DIGEST_SEPARATOR)[0]


def mark_roles_outdated(configuration: str) -> str:
    """Return the configuration digest with a roles' part that matches no roles; "" stays ""."""
    return configuration and OUTDATED + configuration.removeprefix(OUTDATED)


def get_checked_roles(machine: Machine) -> str:
    """Return the digest of the roles with which a VM last passed its checks; "" if unknown."""
    return get_roles_digest(get_applied_digest(machine)).removeprefix(OUTDATED)


def set_trusted_cas(configuration: str, cas: Iterable[str]) -> str:
    """Return the configuration digest with these CA digests as its third part; without one if there are none."""
    roles, secrets, _ = _split(configuration)
    trusted = ".".join(cas)
    return DIGEST_SEPARATOR.join((roles, secrets, trusted)) if trusted else join_digests(roles, secrets)


def list_trusted_cas(configuration: str) -> list[str]:
    """Return the digests of the CAs with which a web server verifies the database; [] if it does not use TLS."""
    trusted = _split(configuration)[2]
    return trusted.split(".") if trusted else []


def _split(configuration: str) -> list[str]:
    return [*configuration.split(DIGEST_SEPARATOR), "", ""][:3]


def get_applied_digest(machine: Machine) -> str:
    """Return the digest of the configuration that a VM has, even if a plan ignores its drift."""
    return machine.stamp.converged if machine.stamp and not machine.run.renewed else machine.converged


def has_old_secrets(facts: Facts, machine: Machine) -> bool:
    """Return whether a VM's secrets were since rotated, added or removed. False if its stamp has no secrets digest."""
    known, wanted = _split(get_applied_digest(machine))[1], _split(facts.configurations.get(machine.tier, ""))[1]
    return bool(known) and known != wanted


def is_current(facts: Facts, machine: Machine) -> bool:
    """Return whether the VM's stamp matches the configuration that the platform file declares now."""
    return machine.stamp is not None and machine.stamp.converged == facts.configurations.get(machine.tier)
