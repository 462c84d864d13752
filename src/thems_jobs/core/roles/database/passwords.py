"""A changed password of the database: first it is accepted besides the old one, and that ends once nobody has it."""

from collections.abc import Mapping, Sequence
from hashlib import sha1

from thems_jobs.core.config_digest import is_current
from thems_jobs.core.facts import Facts, parse_machine_number
from thems_jobs.core.machines.identity import find_tier, list_unreachable_vms
from thems_jobs.core.plan import Action, Change, Dependency, PlanFragment, Step
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config, has_joined
from thems_jobs.core.schema.platform import Platform

FINAL_ACTIONS = frozenset(
    {Action.CONVERGE, Action.SERVE, Action.HOLD, Action.AWAIT_DESTROY}
)  # then nobody uses the old one


def plan_password_rotation(
    platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]
) -> PlanFragment:
    """Given a plan's steps, return those that change the accounts, and what waits for them.

    Any member can do it for all. Old passwords end only in a plan that leaves no machine with one.
    """
    logins, member = facts.get(DatabaseFacts).passwords, choose_account_member(platform, facts, steps)
    if not member or not (logins.refused or logins.old):
        return PlanFragment()
    added, orders, changes = list[Step](), list[Dependency](), list[Change]()
    users = list_client_tiers(platform)
    mine = [step for step in steps if find_tier(platform, step.target) in users]
    if logins.refused:
        added.append(Step(Action.ACCEPT, member))
        why = "the database accepts new passwords first"
        given = frozenset(step.key for step in mine if step.action is Action.CONVERGE)
        orders.append(Dependency(given, frozenset({added[0].key}), why))
    orders += _shop_before_proxysql(platform, mine)
    if users <= targets.keys() and _is_rotation_complete(platform, facts, mine):
        after = frozenset(step.key for step in (*added, *mine) if step.action in FINAL_ACTIONS | {Action.ACCEPT})
        added.append(Step(Action.REVOKE, member, after))
    if added:
        names = " and ".join(sorted(logins.refused or logins.old))
        changes.append(Change("repair", member, facts.machines[member].node, f"the password of {names} has changed"))
    return PlanFragment(tuple(added), tuple(orders), tuple(changes))


def _shop_before_proxysql(platform: Platform, steps: Sequence[Step]) -> list[Dependency]:
    """ProxySQL knows one password at a time, and web machines two: so they must have the new one before it does."""
    settings, web = get_cluster_config(platform), platform.balancing.web_tier
    if settings is None or settings.proxy != "proxysql":
        return []
    given = [(find_tier(platform, step.target), step.key) for step in steps if step.action is Action.CONVERGE]
    shop, proxies = (frozenset(key for tier, key in given if tier == of) for of in (web, settings.proxy_tier))
    return [Dependency(proxies, shop, "web machines know both passwords")]


def list_client_tiers(platform: Platform) -> set[str]:
    """Return the tiers whose machines have a password of the database."""
    settings = get_cluster_config(platform)
    return {platform.balancing.web_tier, settings.tier, settings.proxy_tier} if settings else set()


def choose_account_member(platform: Platform, facts: Facts, steps: Sequence[Step] = ()) -> str:
    """Return a member that can change accounts for all, "" for none; if possible one that stays."""
    settings, leaving = get_cluster_config(platform), {step.target for step in steps if step.action is Action.WITHDRAW}
    there = [m.name for m in facts.list_machines(settings.tier) if has_joined(facts, m.name)] if settings else []
    return min(there, key=lambda name: (name in leaving, parse_machine_number(name)), default="")


def _is_rotation_complete(platform: Platform, facts: Facts, steps: Sequence[Step]) -> bool:
    """True if, after these steps, all machines have the present passwords. One out of sight may have old ones."""
    done = {step.target for step in steps if step.action in (Action.CONVERGE, Action.HOLD, Action.AWAIT_DESTROY)}
    tiers = list_client_tiers(platform)
    if any(list_unreachable_vms(platform, facts, tier) for tier in tiers):
        return False
    there = [machine for tier in tiers for machine in facts.list_machines(tier) if machine.exists]
    return all(machine.name in done or machine.run.renewed or is_current(facts, machine) for machine in there)


def hash_password(password: str) -> str:
    """Given a password, return its hash as databases and proxies keep it (mysql_native_password)."""
    return f"*{sha1(sha1(password.encode()).digest()).hexdigest().upper()}"  # noqa: S324 - the protocol's own
