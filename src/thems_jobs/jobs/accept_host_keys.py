"""The `accept-host-keys` command: trust the changed SSH host keys that the VMs' guest agents report."""

import base64
import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.machines import gates
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform

AFTERWARDS = "A revoked SSH key may be back: run thems-jobs provision (after galera-recover, if the database is down)."


@dataclass(frozen=True)
class ReportedKeys:
    """The host keys ("TYPE BASE64") that the guest agents report, by VM name; "" if the agent does not respond."""

    keys: Mapping[str, str] = field(default_factory=dict)


def validate(platform: Platform, names: Sequence[str]) -> list[str]:
    """Return a message for each name that no VM of the platform can have."""
    form = f"{platform.name}-TIER-NUMBER with one of the tiers {', '.join(platform.tiers)}"
    return [f"NAME: found {name!r}, expected {form}." for name in names if not find_tier(platform, name)]


def observe_job(platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope) -> Facts:
    """Return the current facts. A full refresh also asks the guest agent of each VM whose host key has changed."""
    facts = observe(platform, clients, previous, scope)
    if previous is not None and not scope.full:
        return facts
    changed = [machine for machine in facts.machines.values() if machine.host_key_changed]
    keys = clients.clock.map_parallel(lambda machine: clients.read_host_key(machine.node, machine.vmid), changed)
    return facts.updated(ReportedKeys({machine.name: key for machine, key in zip(changed, keys, strict=True)}))


def plan(platform: Platform, names: Sequence[str], facts: Facts) -> Plan:
    """Plan to accept the keys of the VMs in `names`, or of all if it is empty. The approval covers the keys."""
    keys = facts.get(ReportedKeys).keys
    changed = [m for name, m in sorted(facts.machines.items()) if m.host_key_changed and (not names or name in names)]
    if not changed:
        finding = f"Nothing to do: no changed host key was found on {', '.join(names) or 'any running VM'}."
        return Plan(finding=finding, later=AFTERWARDS if keys else "")
    steps = [Step(Action.ACCEPT_HOST_KEY, machine.name, note=keys[machine.name]) for machine in changed]
    refusals = gates.check_quorum(facts) + gates.check_record(platform, facts) + gates.check_nodes(facts, steps)
    refusals += [refusal for machine in changed for refusal in _check_reported(machine, keys[machine.name])]
    changes = [Change("repair", m.name, m.node, f"new host key {format_fingerprint(keys[m.name])}") for m in changed]
    return Plan(tuple(steps), tuple(refusals), changes=tuple(changes))


def _check_reported(machine: Machine, key: str) -> list[Refusal]:
    if not format_fingerprint(key):
        found, remedy = "its guest agent reports no host key", "Check the VM's console, or accept only the others."
    elif machine.stamp and key == machine.stamp.host_key:
        found = f"its guest agent reports the old host key, but {machine.address} presents another"
        remedy = "Check whether another host has this IP address."
    else:
        return []
    return [Refusal("host-key-changed", machine.name, found, "a new key from the guest agent", remedy)]


def format_fingerprint(key: str) -> str:
    """Return a public key's fingerprint as `ssh-keygen -l` prints it; "" if it is not a key."""
    try:
        digest = hashlib.sha256(base64.b64decode(key.split()[1], validate=True)).digest()
    except (IndexError, ValueError):
        return ""
    return f"SHA256:{base64.b64encode(digest).decode().rstrip('=')}"


def job(platform: Platform, names: Sequence[str], clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job("accept-host-keys", platform, clients, observe_job, partial(plan, platform, names), perform)
