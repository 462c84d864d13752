"""Approvals. After a plan is approved, a later run may perform the rest of it, and nothing else."""

from dataclasses import replace

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.record import Approval, Record


def approve(plan: Plan, by: str, at: float, digest: str) -> Approval:
    """Return the approval: the VMs that the plan adds or changes ("up") and removes ("down"), and its claims."""
    down = {change.machine for change in plan.changes if change.kind == "remove"}
    down |= {step.target for step in plan.steps if step.action is Action.PARK}  # they do not serve in their tier
    # A created VM may also be in `down`: it reuses the name of a removed VM, or it is temporary.
    made = {change.machine for change in plan.changes if change.kind in ("create", "finish", "renew")}
    discarded = {change.machine for change in plan.changes if change.kind == "discard"}
    up = ({step.target for step in plan.steps if not step.action.about.needs_no_approval} - down - discarded) | made
    claims = {f"{step.target}: {step.note}" for step in plan.steps if step.action is Action.CLAIM}
    changes = {"up": tuple(sorted(up)), "down": tuple(sorted(down)), "claims": tuple(sorted(claims))}
    optional = {"custom": plan.customizations, "disks": plan.lost_disks}
    return Approval(digest, by, at, changes | {way: names for way, names in optional.items() if names})


def list_temporary_vms(approved: Approval | None) -> frozenset[str]:
    """Return the temporary VMs of an approved plan: those that it both creates and removes."""
    changes = approved.changes if approved else {}
    return frozenset(changes.get("up", ())) & frozenset(changes.get("down", ()))


def list_leftover_vms(approved: Approval | None) -> frozenset[str]:
    """Return the temporary VMs that earlier runs may have left behind."""
    return frozenset(approved.changes.get("left", ())) if approved else frozenset()


def list_abandoned_vms(approved: Approval | None) -> frozenset[str]:
    """Return the temporary VMs of this and earlier approvals, except those whose names this one uses for good."""
    kept = approved.changes.get("up", ()) if approved else ()
    return list_temporary_vms(approved) | list_leftover_vms(approved).difference(kept)


def get_approved_machines(facts: Facts) -> frozenset[str] | None:
    """Return the VMs that the active run may change, or None if no run is active."""
    record = facts.known_record
    if record.approved is None or facts.active_lease is None:
        return None
    return frozenset(name for way in ("up", "down") for name in record.approved.changes.get(way, ()))


def inherit_leftovers(approved: Approval, before: Approval | None) -> Approval:
    """Return `approved` with the temporary VMs that the previous approval may have left behind."""
    names = tuple(sorted(list_temporary_vms(before) | list_leftover_vms(before)))
    return replace(approved, changes={**approved.changes, "left": names}) if names else approved


def end_approval(digest: str, record: Record) -> Record:
    """Return the record without the approval of this plan, unless a run is active."""
    is_over = record.approved and record.approved.digest == digest and not record.lease
    return replace(record, approved=None) if is_over else record


def covers(approved: Approval, plan: Plan) -> bool:
    """Return whether the approval covers all of the plan's changes to VMs and claims."""
    return not _describe_unapproved(approved, plan)


def _describe_unapproved(approved: Approval, plan: Plan) -> list[str]:
    """Describe each change in the plan that the approval does not cover."""
    now = approve(plan, "", 0, "").changes
    words = {"up": "{} is added or changed", "down": "{} is removed", "claims": "claim {}", "disks": "{} is lost"}
    new = ((way, name) for way in words for name in now.get(way, ()) if name not in approved.changes.get(way, ()))
    return [words[way].format(name) for way, name in new]


def _describe_edits(approved: Approval, plan: Plan) -> list[str]:
    """Describe each customization in the plan that was added or edited after the approval."""
    edited = [one for one in plan.customizations if one not in approved.changes.get("custom", ())]
    return [f"custom/{one.rpartition(' ')[0]} has changed" for one in edited]


def is_fulfilled(approved: Approval, facts: Facts) -> bool:
    """Return whether the approved changes are complete: each VM serves, is on standby or staging, or is gone."""
    up = [facts.machines[name] for name in approved.changes.get("up", ()) if name in facts.machines]
    there = facts.find_active_names()
    done = (Phase.SERVING, Phase.READY, Phase.STAGING)
    return all(machine.phase in done for machine in up) and there.isdisjoint(approved.changes.get("down", ()))


def check_approval(plan: Plan, expected: str, approved: Approval | None) -> list[Refusal]:
    """Return a refusal unless the plan has the `expected` digest, or is the rest of that plan.

    `expected` is "" if any plan is acceptable. `approved` is the approval in the record, if any.
    """
    if not expected or plan.digest == expected:
        return []
    known = approved if approved and approved.digest == expected else None
    unapproved = [*_describe_unapproved(known, plan), *_describe_edits(known, plan)] if known else []
    if known and not unapproved:
        return []
    new = f"new in this plan: {', '.join(unapproved)}; " if known and any(known.changes.values()) else ""
    custom = " An edited snippet, role or hook does not show in it: git log -p custom/" if plan.customizations else ""
    return [
        Refusal(
            "plan-changed", "plan", f"{new}its digest is {plan.digest}", f"{expected}, or what remains of that plan",
            "The platform or the version of thems-jobs has changed since the approval. Review the new plan and "
            f"approve it again.{custom}",
        )
    ]  # fmt: skip
