"""Drift between the jobs in Jenkins and their definitions in git, and the plan that corrects it."""

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import get_args

from thems_jobs.core.certificate import EXPIRY_WARNING_S
from thems_jobs.core.facts import Unknown
from thems_jobs.core.jenkins import job_xml
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step
from thems_jobs.core.planners.gate_registry import GateState
from thems_jobs.core.schema.jenkins import RoutineJob
from thems_jobs.core.times import format_time

# Ends the description of every managed job. It names the definition and marks the job as managed: do not reword.
MARKER = re.compile(r"Defined in git: jobs/([a-z0-9-]+)\.yaml")
SOURCE = re.compile(r"THEMS_PLATFORM_(?:REPOSITORY|DIRECTORY)=(.*?)(?:'|&apos;|&#39;),$", re.MULTILINE)
SSH_KEY = "thems-ssh-key"
TIMER = "hudson.triggers.TimerTrigger"
PERMISSIONS = "hudson.security.AuthorizationMatrixProperty"  # of one job, by the plugin matrix-auth
LIBRARIES = "org.jenkinsci.plugins.workflow.libs.FolderLibraries"
MULTIBRANCH = "org.jenkinsci.plugins.workflow.multibranch.WorkflowMultiBranchProject"  # it creates its own jobs


def format_marker(source: str) -> str:
    """Return the text that ends a job's description. `source` is the definition's file name without .yaml."""
    return f"Defined in git: jobs/{source}.yaml. Changes made here show up as drift in Sync Jenkins jobs."


# Gates for Jenkins jobs: {runbook reference: title}.
GATES: Mapping[str, str] = {
    "job-definition-invalid": "every definition can be rendered",
    "job-unreadable": "every job in Jenkins can be read",
    "job-type-conflict": "every job has the defined type",
    "job-changed-concurrently": "no job was changed concurrently",
}


@dataclass(frozen=True)
class Definition:
    """One job as defined in git. `source` is the name of its file without .yaml, and of the job in its folder."""

    name: str  # with its folder: shop/provision
    source: str
    xml: str


@dataclass(frozen=True)
class Credential:
    """A secret file for the folder. Jenkins never returns a secret, so `description` has a fingerprint of it."""

    id: str
    path: str
    description: str = ""  # "": the file is missing or empty here
    content: bytes = field(default=b"", repr=False)


@dataclass(frozen=True)
class Definitions:
    """The contents of jobs/. `broken` maps each file that cannot be rendered (without .yaml) to the reason."""

    folder: Definition
    jobs: tuple[Definition, ...]
    broken: Mapping[str, str] = field(default_factory=dict)
    credentials: tuple[Credential, ...] = ()


@dataclass(frozen=True)
class LiveJobs:
    """The jobs in the managed Jenkins folder: config.xml by full name, or Unknown if Jenkins did not return it."""

    at: float
    folder: bool  # whether the folder exists
    jobs: Mapping[str, str | Unknown] = field(default_factory=dict)
    folder_xml: str = ""  # its own config.xml; "" if it cannot be read
    token_expiries: Mapping[str, float] = field(default_factory=dict)  # API tokens: {name: Unix time}
    credentials: Mapping[str, str] = field(default_factory=dict)  # of the folder: {id: description}


@dataclass(frozen=True)
class SyncPlan:
    """The plan, and a diff for each job that has drifted. `orphans` are enabled jobs that are no longer in git.

    `manual_fixes` describes drift that an operator must correct. `disabled` are jobs that are enabled in git but were
    disabled in Jenkins; they stay disabled. `risks` are warnings that make the run DEGRADED: an expiring token, say.
    """

    plan: Plan
    differences: Mapping[str, str]
    orphans: tuple[str, ...]
    manual_fixes: tuple[str, ...] = ()
    disabled: tuple[str, ...] = ()
    risks: tuple[str, ...] = ()


def plan_sync(definitions: Definitions, live: LiveJobs, disable_left: bool) -> SyncPlan:
    """Return the remaining work to sync Jenkins with git. An invalid definition does not block the other jobs."""
    steps, changes, differences, disabled = list[Step](), list[Change](), dict[str, str](), list[str]()
    refusals = [_broken(source, reason) for source, reason in sorted(definitions.broken.items())]
    root = definitions.folder.name
    if not live.folder:
        steps.append(Step(Action.MAKE_FOLDER, root, note=_fingerprint(definitions.folder.xml)))
        changes.append(Change("create", root, "", "the folder is missing"))
    behind = frozenset(step.key for step in steps)
    for one in definitions.credentials:
        if one.description and one.description != live.credentials.get(one.id):
            kind, why = ("update", "differs from") if one.id in live.credentials else ("create", "comes from")
            steps.append(Step(Action.UPLOAD_CREDENTIAL, one.id, behind))
            changes.append(Change(kind, one.id, "", f"this credential {why} {one.path}"))
    behind = frozenset(step.key for step in steps)  # a job fails without its credentials
    for job in sorted(definitions.jobs, key=lambda job: job.source != "routine"):
        found = live.jobs.get(job.name)
        if found is None:
            steps.append(Step(Action.CREATE_JOB, job.name, behind, note=_fingerprint(*job_xml.normalize(job.xml))))
            changes.append(Change("create", job.name, "", "it is missing"))
            continue
        refusal, before = _normalize_or_refuse(job, found)
        if refusal:
            refusals.append(refusal)
            continue
        disabled += [job.name] if _preserve_disabled(job, str(found)) is not job else []
        wanted = job_xml.normalize(preserve_local_settings(job, str(found)).xml)
        if before != wanted:
            differences[job.name] = job_xml.format_diff(before, wanted)
            # A job loses its own timer only once the routine is there to run it.
            first = {step.key for step in steps if step.target == f"{root}/routine" and _is_in_routine(job.source)}
            steps.append(Step(Action.UPDATE_JOB, job.name, behind | first, note=_fingerprint(*before, "", *wanted)))
            changes.append(Change("update", job.name, "", _describe_diff(differences[job.name])))
    orphans = tuple(_find_orphans(definitions, live))
    if disable_left:
        steps += [Step(Action.DISABLE_JOB, name) for name in orphans]
        changes += [Change("disable", name, "", "it is no longer in git: disabled, not deleted") for name in orphans]
    enabled = () if disable_left else orphans
    warnings = [f"{name} is no longer in git, but still enabled; --disable-orphans disables it." for name in enabled]
    manual_fixes = tuple[str, ...]()
    if library := _describe_library_drift(definitions, live):
        differences[root] = library
        manual_fixes = (f"{root} has a different shared library",)
        warnings.append(
            f"{root}: its shared library differs from jobs/folder.yaml and jobs/defaults.yaml: change it in Jenkins, "
            "on the folder's Configure page."
        )
    warnings += [
        f"{name} is in the folder, but is neither in git nor marked as managed: it is left unchanged."
        for name in _find_unmanaged_jobs(definitions, live)
    ]
    expiring = tuple(describe_expiring_tokens(live.token_expiries, live.at))
    warnings += [*describe_disabled_jobs(disabled), *expiring]
    plan = Plan(tuple(steps), tuple(refusals), tuple(changes), {}, tuple(warnings))
    return SyncPlan(plan, differences, orphans, manual_fixes, tuple(disabled), expiring)


def _is_in_routine(source: str) -> bool:
    return source in get_args(RoutineJob)


def find_stopped_timers(live: LiveJobs) -> list[str]:
    """Return the routine's jobs, without their folder, that still have a timer of their own but were disabled."""
    names = {name: name.rpartition("/")[2] for name, found in live.jobs.items() if _parse_marker(found) == (True, True)}
    return [source for name, source in names.items() if _is_in_routine(source) and f"<{TIMER}" in str(live.jobs[name])]


def find_other_owner(definitions: Definitions, live: LiveJobs) -> str:
    """Return the repository and directory of another platform whose jobs are in the folder, or "".

    A platform that moves to another repository keeps its SSH key, and one that rotates that key keeps its repository.
    """
    own = {"/".join(SOURCE.findall(job.xml)) for job in definitions.jobs}
    other = {"/".join(SOURCE.findall(xml)) for xml in live.jobs.values() if isinstance(xml, str)} - own - {""}
    keys = {one.description for one in definitions.credentials if one.id == SSH_KEY and one.description}
    return (
        min(other) if other and keys and SSH_KEY in live.credentials and live.credentials[SSH_KEY] not in keys else ""
    )


def describe_expiring_tokens(ends: Mapping[str, float], now: float) -> list[str]:
    """Return a warning for each API token that expires within two weeks. `ends` is {name: Unix time}."""
    return [
        f"The API token {name!r} in Jenkins expires on {format_time(end, 'UTC').split()[0]}. If it is the one in "
        "THEMS_JENKINS_TOKEN_FILE, put a new one there (user menu, Security, API Token); otherwise revoke it."
        for name, end in ends.items()
        if now - 86400 < end < now + EXPIRY_WARNING_S
    ]


def describe_disabled_jobs(names: Sequence[str]) -> list[str]:
    """Return a warning for each job that was disabled in Jenkins."""
    return [f"{name} was disabled in Jenkins and stays disabled." for name in names]


def list_job_gate_states(refusals: Sequence[Refusal], looked: bool) -> list[GateState]:
    """Return the state of each job gate, then of any other gate that refused. `looked`: Jenkins was queried."""
    closed = {
        ref: tuple(r for r in refusals if r.reference == ref) for ref in [*GATES, *(r.reference for r in refusals)]
    }
    return [
        GateState(ref, GATES.get(ref, ref.replace("-", " ")), looked or bool(own), own) for ref, own in closed.items()
    ]


def preserve_local_settings(definition: Definition, found: str) -> Definition:
    """Return the definition with what administrators own in the live config.xml `found`: permissions, and disabled."""
    kept = _preserve_disabled(definition, found)
    permissions = re.search(f"<{PERMISSIONS}[ >].*?</{PERMISSIONS}>", found, re.DOTALL)
    if permissions is None or PERMISSIONS in kept.xml:
        return kept
    return replace(kept, xml=kept.xml.replace("<properties>", f"<properties>{permissions[0]}", 1))


def _preserve_disabled(definition: Definition, found: str) -> Definition:
    """Return the definition, disabled if the job is disabled in its live config.xml `found`."""
    if job_xml.get_field(found, "disabled") != "true" or job_xml.get_field(definition.xml, "disabled") == "true":
        return definition
    without = definition.xml.replace("<disabled>false</disabled>", "")
    return replace(definition, xml=re.sub(r"(</[^<>]+>\s*)$", r"<disabled>true</disabled>\1", without))


def is_in_sync(definition: Definition, found: str) -> bool:
    """Return whether the live config.xml `found` is equivalent to the definition."""
    return job_xml.normalize(found) == job_xml.normalize(definition.xml)


def compute_fingerprint(definition: Definition, found: str) -> str:
    """Return the fingerprint of the live config.xml and the definition, as in the note of the update step."""
    return _fingerprint(*job_xml.normalize(found), "", *job_xml.normalize(definition.xml))


def _fingerprint(*lines: str) -> str:
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:12]


def _describe_diff(difference: str) -> str:
    lines = difference.splitlines()[2:]
    more, less = sum(line.startswith("+") for line in lines), sum(line.startswith("-") for line in lines)
    return f"it differs: +{more} −{less} lines" if lines else "a secret in it differs"


def _normalize_or_refuse(job: Definition, found: str | Unknown) -> tuple[Refusal | None, tuple[str, ...]]:
    """Return (None, normalized live config.xml), or (refusal, ()) if it cannot be compared with the definition."""
    try:
        if isinstance(found, Unknown):
            raise ValueError(found.reason)  # noqa: TRY301, TRY004 - one handler for all unreadable jobs
        defined_type, live_type = job_xml.read_xml(job.xml).tag, job_xml.read_xml(found).tag
    except ValueError as error:
        return Refusal(
            "job-unreadable", job.name, f"{error}", "its config.xml",
            "Check the job's Configure page and Jenkins' log, then run this again.", job.name,
        ), ()  # fmt: skip
    if defined_type != live_type:
        return Refusal(
            "job-type-conflict", job.name, f"it is a {live_type}", f"a {defined_type}",
            "Rename it in Jenkins, or delete it if it is unused: a job's type cannot be changed.", job.name,
        ), ()  # fmt: skip
    return None, job_xml.normalize(found)


def _broken(source: str, reason: str) -> Refusal:
    return Refusal(
        "job-definition-invalid", f"jobs/{source}.yaml", reason, "a definition that can be rendered",
        "Correct it (jenkins-jobs test jobs shows the error too); the other jobs are updated without it.", source,
    )  # fmt: skip


def _parse_marker(found: str | Unknown) -> tuple[bool, bool]:
    """Return (whether the job is managed, whether it is disabled) from its live config.xml."""
    if isinstance(found, Unknown):
        return False, False
    try:
        marked = bool(MARKER.search(job_xml.get_field(found, "description")))
        return marked, job_xml.get_field(found, "disabled") == "true"
    except ValueError:
        return False, False


def _undefined(definitions: Definitions, live: LiveJobs) -> Iterator[str]:
    folder = definitions.folder.name
    defined = {job.name for job in definitions.jobs} | {f"{folder}/{source}" for source in definitions.broken}
    yield from sorted(live.jobs.keys() - defined)


def _find_orphans(definitions: Definitions, live: LiveJobs) -> Iterator[str]:
    """Yield managed jobs that are no longer in git but still enabled."""
    yield from (name for name in _undefined(definitions, live) if _parse_marker(live.jobs[name]) == (True, False))


def _describe_library_drift(definitions: Definitions, live: LiveJobs) -> str:
    """Return the diff of the folder's shared library against git, or "" if it is equal or cannot be read.

    The folder is never updated: that would overwrite its credentials, which Jenkins may have redacted.
    """
    wanted = job_xml.normalize_element(definitions.folder.xml, LIBRARIES)
    found = job_xml.normalize_element(live.folder_xml, LIBRARIES)
    return job_xml.format_diff(found, wanted) if live.folder_xml and wanted else ""


def _find_unmanaged_jobs(definitions: Definitions, live: LiveJobs) -> Iterator[str]:
    for name in _undefined(definitions, live):
        if not _parse_marker(live.jobs[name])[0] and f"<{MULTIBRANCH}" not in str(live.jobs[name]):
            yield name
