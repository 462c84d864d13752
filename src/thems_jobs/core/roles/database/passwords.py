"""Database password rotation: the new password is added first, and the old one is revoked once no VM uses it."""

from collections.abc import Mapping, Sequence
from hashlib import sha1

from thems_jobs.core.config_digest import is_current
from thems_jobs.core.facts import Facts, parse_machine_number
from thems_jobs.core.machines.identity import find_tier, list_unreachable_vms
from thems_jobs.core.plan import Action, Change, Dependency, PlanFragment, Step
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config, has_joined
from thems_jobs.core.schema.platform import Platform

# After these steps, a VM no longer uses the old password.
FINAL_ACTIONS = frozenset({Action.CONVERGE, Action.SERVE, Action.HOLD_FOR_LOGS, Action.AWAIT_DESTROY})


def plan_password_rotation(
    platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]
) -> PlanFragment:
    """Return the steps that add and revoke passwords, and the dependencies of the plan's steps on them.

    They run on one member and replicate. Old passwords are revoked only by a plan that leaves no VM using one.
    """
    logins, member = facts.get(DatabaseFacts).passwords, choose_account_member(platform, facts, steps)
    if not member or not (logins.refused or logins.old):
        return PlanFragment()
    added, dependencies, changes = list[Step](), list[Dependency](), list[Change]()
    users = list_client_tiers(platform)
    own = [step for step in steps if find_tier(platform, step.target) in users]
    if logins.refused:
        added.append(Step(Action.ADD_PASSWORD, member))
        reason = "the database accepts new passwords first"
        given = frozenset(step.key for step in own if step.action is Action.CONVERGE)
        dependencies.append(Dependency(given, frozenset({added[0].key}), reason))
    dependencies += _shop_before_proxysql(platform, own)
    if users <= targets.keys() and _is_rotation_complete(platform, facts, own):
        after = frozenset(step.key for step in (*added, *own) if step.action in FINAL_ACTIONS | {Action.ADD_PASSWORD})
        added.append(Step(Action.REVOKE_PASSWORD, member, after))
    if added:
        names = " and ".join(sorted(logins.refused or logins.old))
        changes.append(Change("repair", member, facts.machines[member].node, f"the password of {names} has changed"))
    return PlanFragment(tuple(added), tuple(dependencies), tuple(changes))


def _shop_before_proxysql(platform: Platform, steps: Sequence[Step]) -> list[Dependency]:
    """Update the web servers before ProxySQL: it accepts one password at a time, while they can try two."""
    settings, web = get_cluster_config(platform), platform.balancing.web_tier
    if settings is None or settings.proxy != "proxysql":
        return []
    given = [(find_tier(platform, step.target), step.key) for step in steps if step.action is Action.CONVERGE]
    shop, proxies = (frozenset(key for tier, key in given if tier == of) for of in (web, settings.proxy_tier))
    return [Dependency(proxies, shop, "web servers know both passwords")]


def list_client_tiers(platform: Platform) -> set[str]:
    """Return the tiers whose VMs have a database password."""
    settings = get_cluster_config(platform)
    return {platform.balancing.web_tier, settings.tier, settings.proxy_tier} if settings else set()


def choose_account_member(platform: Platform, facts: Facts, steps: Sequence[Step] = ()) -> str:
    """Return the member on which to change accounts, preferably one that is not drained, or "" if there is none."""
    settings, leaving = get_cluster_config(platform), {step.target for step in steps if step.action is Action.DRAIN}
    there = [m.name for m in facts.list_machines(settings.tier) if has_joined(facts, m.name)] if settings else []
    return min(there, key=lambda name: (name in leaving, parse_machine_number(name)), default="")


def _is_rotation_complete(platform: Platform, facts: Facts, steps: Sequence[Step]) -> bool:
    """Return whether all VMs have the current passwords after these steps. False if any VM is unreachable."""
    done = {
        step.target for step in steps if step.action in (Action.CONVERGE, Action.HOLD_FOR_LOGS, Action.AWAIT_DESTROY)
    }
    tiers = list_client_tiers(platform)
    if any(list_unreachable_vms(platform, facts, tier) for tier in tiers):
        return False
    there = [machine for tier in tiers for machine in facts.list_machines(tier) if machine.exists]
    return all(machine.name in done or machine.run.renewed or is_current(facts, machine) for machine in there)


def hash_password(password: str) -> str:
    """Return a password's mysql_native_password hash, as the databases and proxies store it."""
    return f"*{sha1(sha1(password.encode()).digest()).hexdigest().upper()}"  # noqa: S324 - required by the protocol
