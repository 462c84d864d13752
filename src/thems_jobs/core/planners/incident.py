"""The plan of `incident`, and what it leaves to a person."""

from collections.abc import Sequence
from dataclasses import replace

from thems_jobs.core.plan import Action, Plan, Step, add_predecessors, chain
from thems_jobs.core.planners.first_day import append_steps
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.tamper.baseline import Change, find_last_clean
from thems_jobs.core.times import format_local_iso

EVIDENCE, END_SESSIONS = Step(Action.SAVE_EVIDENCE, "shop"), Step(Action.END_SESSIONS, "shop")
# A hacked web server may have created sessions meanwhile.
ROTATE, END_AGAIN = Step(Action.ROTATE_SECRETS, "shop"), Step(Action.END_SESSIONS, "shop, again")
# Their fingerprints in the lock file are HMACs with the shop key.
NEW_FINGERPRINTS = '• With the new shop key, the next plan calls all secret constants "changed". None is rotated.'


def list_known_secrets(platform: Platform) -> dict[str, str]:
    """Return the files of the secrets that a web server knows and that the platform issues, with their names."""
    cluster, shop, store = get_cluster_config(platform), platform.shop, platform.store
    if cluster is None or shop is None:
        return {}
    found = {shop.key_file: "the shop's key", cluster.application.password_file: "its database password"}
    return found | ({store.key_file: "the object storage key"} if store and store.cluster and shop.uploads else {})


def extend_plan(platform: Platform, folder: str, rotates: bool, replacing: Plan, salts: Sequence[str] = ()) -> Plan:
    """Return the plan that replaces the web servers, between the other steps.

    `salts` are the warnings about WordPress' salts. A refusal of the replacement becomes a warning too:
    evidence and sessions cannot wait for it.
    """
    first = chain([EVIDENCE, END_SESSIONS])
    notes = [
        f"First, the evidence goes to {folder}.",
        "Everybody is logged out, and all application passwords and password reset links are revoked.",
    ]
    if replacing.refusals:
        warnings = tuple(f"The web servers cannot be replaced yet: {refusal}" for refusal in replacing.refusals)
        return Plan(first, warnings=(*warnings, *salts), notes=tuple(notes))
    if rotates:
        notes.append(f"Rotated: {', '.join(list_known_secrets(platform).values())}. Guests lose their carts.")
        notes += ["Then jobs-sync apply gives Jenkins the new secrets."] if platform.jenkins.url else []
    else:
        notes.append("No secret is rotated, because a build cannot change its credentials.")
    later = [step if step.after else add_predecessors(step, frozenset({END_SESSIONS.key})) for step in replacing.steps]
    whole = replace(replacing, steps=(*first, *later), warnings=(*replacing.warnings, *salts))
    return append_steps(whole, [ROTATE, END_AGAIN][not rotates :], notes)


def list_remaining_work(
    platform: Platform, changes: Sequence[Change] | None, has_rotated: bool, first: Sequence[str] = ()
) -> list[str]:
    """Return what a person must still do, after `first`. `changes` are the tamper check's; None if it has failed."""
    shop, zone = platform.shop, platform.time_zone
    keys = ["the payment keys (PayU, other gateways)", "WooCommerce's REST API keys and webhook secrets"]
    keys += ["plugins' API keys", "the site manifest's secret constants"]
    keys += ["the SMTP password"] if shop and shop.smtp_login else []
    keys += ["the shop's S3 key"] if shop and shop.uploads and shop.uploads.key_file else []
    lines = [
        "Still to do (thems-jobs explain incident):",
        *(f"• {line}" for line in first),
        "• Update or remove the hacked plugin. Until then, the attacker can return.",
        *([] if has_rotated else ["• Rotate the platform's secrets: run thems-jobs incident where their files are."]),
        f"• Rotate {', '.join(keys)}, and the staff's passwords and second factors.",
        *([NEW_FINGERPRINTS] if has_rotated else []),
    ]
    if (clean_at := find_last_clean(changes or ())) is None:
        found = "has not run" if changes is None else "found no change"
        return [*lines, f"• The tamper check {found}, so the recovery point is unknown. Search the evidence."]
    state = "Application passwords are revoked, but a new user can still log in, and a REST API key works"
    return [
        *lines, f"• The tamper check has found these changes. {state}:",
        *(f"  {one.id}: {one.describe(zone)}" for one in changes or ()),
        "• Undo those that remain. Or restore the last recovery point before the first one, and run incident again:",
        f"  thems-jobs restore --to {format_local_iso(int(clean_at), zone)}",
    ]  # fmt: skip
