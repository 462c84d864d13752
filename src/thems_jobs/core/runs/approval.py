"""Approvals: once somebody has approved a plan, a later run may do what remains of it, and nothing else."""

from dataclasses import replace

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.record import Approval


def approve(plan: Plan, by: str, at: float, digest: str) -> Approval:
    """Given a plan and who approved it, return what the record keeps: which machines may be added or removed, and which
    claims may be changed how."""
    down = {change.machine for change in plan.changes if change.kind == "remove"}
    down |= {step.target for step in plan.steps if step.action is Action.STAND_BY}  # its tier does not get them
    # Maybe by the name of one that goes, or only for a piece of work.
    made = {change.machine for change in plan.changes if change.kind in ("make", "finish", "renew")}
    up = ({step.target for step in plan.steps if not step.action.about.needs_no_approval} - down) | made
    claims = {f"{step.target}: {step.note}" for step in plan.steps if step.action is Action.CLAIM}
    changes = {"up": tuple(sorted(up)), "down": tuple(sorted(down)), "claims": tuple(sorted(claims))}
    return Approval(digest, by, at, changes)


def list_temporary_vms(approved: Approval | None) -> frozenset[str]:
    """Return the machines that an approved plan both makes and removes: they are for one piece of work."""
    changes = approved.changes if approved else {}
    return frozenset(changes.get("up", ())) & frozenset(changes.get("down", ()))


def list_leftover_vms(approved: Approval | None) -> frozenset[str]:
    """Return the spare machines that the runs before this one may have left."""
    return frozenset(approved.changes.get("left", ())) if approved else frozenset()


def get_approved_machines(facts: Facts) -> frozenset[str] | None:
    """Return the machines that the run at work may change, or None if none is at work."""
    record = facts.known_record
    if record.approved is None or record.lease is None or record.lease.until <= facts.at:
        return None
    return frozenset(name for way in ("up", "down") for name in record.approved.changes.get(way, ()))


def inherit_leftovers(approved: Approval, before: Approval | None) -> Approval:
    """Given what is approved now and what was before, return the former, with what the run before may have left."""
    names = tuple(sorted(list_temporary_vms(before) | list_leftover_vms(before)))
    return replace(approved, changes={**approved.changes, "left": names}) if names else approved


def covers(approved: Approval, plan: Plan) -> bool:
    """True if everything that the plan does to machines and claims was approved."""
    return not _describe_unapproved(approved, plan)


def _describe_unapproved(approved: Approval, plan: Plan) -> list[str]:
    """Given what was approved, return in words what else the plan does."""
    now = approve(plan, "", 0, "").changes
    words = {"up": "{} is added or changed", "down": "{} is removed", "claims": "claim {}"}
    return [
        words[way].format(name) for way, names in now.items() for name in names
        if name not in approved.changes.get(way, ())
    ]  # fmt: skip


def is_fulfilled(approved: Approval, facts: Facts) -> bool:
    """True if all machines are as approved: serving, or gone."""
    up = [facts.machines[name] for name in approved.changes.get("up", ()) if name in facts.machines]
    there = {name for name, machine in facts.machines.items() if not machine.idle}
    done = (Phase.SERVING, Phase.READY)
    return all(machine.phase in done for machine in up) and there.isdisjoint(approved.changes.get("down", ()))


def check_approval(plan: Plan, expected: str, approved: Approval | None) -> list[Refusal]:
    """Given the approved digest, return a refusal unless the plan is the approved one, or what remains of it.

    `approved` is what the record knows about that plan, if anything.
    """
    if not expected or plan.digest == expected:
        return []
    known = approved if approved and approved.digest == expected else None
    if known and covers(known, plan):
        return []
    new = (
        f"new in this plan: {', '.join(_describe_unapproved(known, plan))}; "
        if known and any(known.changes.values())
        else ""
    )
    return [
        Refusal(
            "plan-changed", "plan", f"{new}its digest is {plan.digest}", f"{expected}, or what remains of that plan",
            "The platform has changed since the approval: read the new plan and, if it is right, approve it.",
        )
    ]  # fmt: skip
