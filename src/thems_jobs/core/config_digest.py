"""What a machine was last configured with, in one word for its stamp: the digests of its roles and of its secrets."""

from thems_jobs.core.facts import Facts, Machine

DIGEST_SEPARATOR = "+"


def join_digests(roles: str, secrets: str) -> str:
    """Given both digests, return the word."""
    return f"{roles}{DIGEST_SEPARATOR}{secrets}" if secrets else roles


def get_roles_digest(configuration: str) -> str:
    """Return the digest of the roles alone, as templates have it."""
    return configuration.partition(DIGEST_SEPARATOR)[0]


def has_old_secrets(facts: Facts, machine: Machine) -> bool:
    """True if a machine has a password or key that was changed since. Stamps of earlier versions do not tell."""
    had = machine.stamp.converged if machine.stamp and not machine.run.renewed else machine.converged
    known, wanted = (word.partition(DIGEST_SEPARATOR)[2] for word in (had, facts.configurations.get(machine.tier, "")))
    return bool(known) and known != wanted


def is_current(facts: Facts, machine: Machine) -> bool:
    """True if its stamp says that it has all that the platform file declares now."""
    return machine.stamp is not None and machine.stamp.converged == facts.configurations.get(machine.tier)
