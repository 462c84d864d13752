"""The configuration digest in a VM's stamp: `ROLES+SECRETS`, the digests of its Ansible roles and of its secrets."""

from thems_jobs.core.facts import Facts, Machine

DIGEST_SEPARATOR = "+"


def join_digests(roles: str, secrets: str) -> str:
    """Combine both digests. `secrets` is "" if the VM has none."""
    return f"{roles}{DIGEST_SEPARATOR}{secrets}" if secrets else roles


def get_roles_digest(configuration: str) -> str:
    """Return only the roles' digest, which is what templates store."""
    return configuration.partition(DIGEST_SEPARATOR)[0]


def has_old_secrets(facts: Facts, machine: Machine) -> bool:
    """Return whether a VM has a password or key that was since rotated. False if its stamp has no secrets digest."""
    had = machine.stamp.converged if machine.stamp and not machine.run.renewed else machine.converged
    known, wanted = (word.partition(DIGEST_SEPARATOR)[2] for word in (had, facts.configurations.get(machine.tier, "")))
    return bool(known) and known != wanted


def is_current(facts: Facts, machine: Machine) -> bool:
    """Return whether the VM's stamp matches the configuration that the platform file declares now."""
    return machine.stamp is not None and machine.stamp.converged == facts.configurations.get(machine.tier)
