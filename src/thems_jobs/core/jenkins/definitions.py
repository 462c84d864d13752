"""Jenkins' jobs and their definitions in git: how they differ, and the plan that corrects it."""

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from thems_jobs.core.certificate import EXPIRY_WARNING_S
from thems_jobs.core.facts import Unknown
from thems_jobs.core.jenkins import job_xml
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step
from thems_jobs.core.planners.gate_registry import GateState
from thems_jobs.core.times import format_time

# The end of the description of every job that we made: tells people where it is defined, and us that it is ours.
MARKER = re.compile(r"Defined in git: jobs/([a-z0-9-]+)\.yaml")
LIBRARIES = "org.jenkinsci.plugins.workflow.libs.FolderLibraries"
MULTIBRANCH = "org.jenkinsci.plugins.workflow.multibranch.WorkflowMultiBranchProject"  # it creates its own jobs


def format_marker(source: str) -> str:
    """Given the name of a definition's file, return the sentence that ends its job's description."""
    return f"Defined in git: jobs/{source}.yaml. Changes made here show up as drift in Jobs sync."


# The gates for jobs, described as they are when open.
GATES: Mapping[str, str] = {
    "definition-broken": "every definition can be rendered",
    "job-unreadable": "every job in Jenkins can be read",
    "job-of-other-kind": "every job is of the right kind",
    "job-moved": "nobody else has saved a job",
}


@dataclass(frozen=True)
class Definition:
    """One job as defined in git. `source` is the name of its file without .yaml, and of the job in its folder."""

    name: str  # with its folder: shop/provision
    source: str
    xml: str


@dataclass(frozen=True)
class Definitions:
    """Everything in jobs/. `broken` has the files that cannot be rendered, by name without .yaml, with the reasons."""

    folder: Definition
    jobs: tuple[Definition, ...]
    broken: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class LiveJobs:
    """The jobs in our folder: config.xml by full name, or Unknown if Jenkins did not return it."""

    at: float
    folder: bool  # whether the folder exists
    jobs: Mapping[str, str | Unknown] = field(default_factory=dict)
    folder_xml: str = ""  # its own config.xml; "" if it cannot be read
    token_expiries: Mapping[str, float] = field(default_factory=dict)  # of our user's API tokens, by name


@dataclass(frozen=True)
class SyncPlan:
    """The plan, and a diff for each job that differs. `left` are enabled jobs that are no longer in git.

    `by_hand` has a sentence for each difference that only a person can correct. `off` are jobs that a person has
    switched off, although they are on in git: they stay off. `ending` names our API tokens that end soon.
    """

    plan: Plan
    differences: Mapping[str, str]
    orphans: tuple[str, ...]
    manual_fixes: tuple[str, ...] = ()
    disabled: tuple[str, ...] = ()
    expiring_tokens: tuple[str, ...] = ()


def plan_sync(definitions: Definitions, live: LiveJobs, disable_left: bool) -> SyncPlan:
    """Given the definitions and the jobs in Jenkins, return the remaining work. A broken job stops no other."""
    steps, changes, differences, off = list[Step](), list[Change](), dict[str, str](), list[str]()
    refusals = [_broken(source, why) for source, why in sorted(definitions.broken.items())]
    root = definitions.folder.name
    if not live.folder:
        steps.append(Step(Action.MAKE_FOLDER, root, note=_fingerprint(definitions.folder.xml)))
        changes.append(Change("make", root, "", "the folder is missing"))
    behind = frozenset(step.key for step in steps)
    for job in definitions.jobs:
        found = live.jobs.get(job.name)
        if found is None:
            steps.append(Step(Action.CREATE_JOB, job.name, behind, note=_fingerprint(*job_xml.normalize(job.xml))))
            changes.append(Change("make", job.name, "", "it is missing"))
            continue
        refusal, before = _normalize_or_refuse(job, found)
        if refusal:
            refusals.append(refusal)
            continue
        kept = preserve_disabled(job, str(found))
        off += [job.name] if kept is not job else []
        wanted = job_xml.normalize(kept.xml)
        if before != wanted:
            differences[job.name] = job_xml.format_diff(before, wanted)
            steps.append(Step(Action.UPDATE_JOB, job.name, note=_fingerprint(*before, "", *wanted)))
            changes.append(Change("update", job.name, "", _describe_diff(differences[job.name])))
    left = tuple(_find_orphans(definitions, live))
    if disable_left:
        steps += [Step(Action.DISABLE_JOB, name) for name in left]
        changes += [Change("disable", name, "", "it is no longer in git: disabled, not deleted") for name in left]
    warnings = (
        []
        if disable_left
        else [f"{name} is no longer in git, but still enabled; --disable-left disables it." for name in left]
    )
    by_hand = tuple[str, ...]()
    if library := _describe_library_drift(definitions, live):
        differences[root] = library
        by_hand = (f"{root} has a different shared library",)
        warnings.append(
            f"{root}: its shared library differs from jobs/folder.yaml and jobs/defaults.yaml: change it in Jenkins, "
            "on the folder's page Configure."
        )
    warnings += [
        f"{name} is in the folder, but neither in git nor marked as ours: it is left alone."
        for name in _find_unmanaged_jobs(definitions, live)
    ]
    ending = tuple(describe_expiring_tokens(live.token_expiries, live.at))
    warnings += [*describe_disabled_jobs(off), *ending]
    plan = Plan(tuple(steps), tuple(refusals), tuple(changes), {}, tuple(warnings))
    return SyncPlan(plan, differences, left, by_hand, tuple(off), ending)


def describe_expiring_tokens(ends: Mapping[str, float], now: float) -> list[str]:
    """Given when our user's API tokens end, return a sentence for each that does so within two weeks."""
    return [
        f"The API token {name!r} in Jenkins ends on {format_time(end, 'UTC').split()[0]}. If it is the one in "
        "THEMS_JENKINS_TOKEN_FILE, put a new one there (user menu, Security, API Token); otherwise revoke it."
        for name, end in ends.items()
        if now - 86400 < end < now + EXPIRY_WARNING_S
    ]


def describe_disabled_jobs(names: Sequence[str]) -> list[str]:
    """Given jobs that a person has switched off, return a sentence for each."""
    return [f"{name} is switched off in Jenkins, and stays so." for name in names]


def list_job_gate_states(refusals: Sequence[Refusal], looked: bool) -> list[GateState]:
    """Given all refusals of a run, and whether Jenkins was read, return the gates for jobs, then any others."""
    closed = {
        ref: tuple(r for r in refusals if r.reference == ref) for ref in [*GATES, *(r.reference for r in refusals)]
    }
    return [
        GateState(ref, GATES.get(ref, ref.replace("-", " ")), looked or bool(mine), mine)
        for ref, mine in closed.items()
    ]


def preserve_disabled(definition: Definition, found: str) -> Definition:
    """Given a definition and a job's config.xml in Jenkins, return it switched off if a person did that there."""
    if job_xml.get_field(found, "disabled") != "true" or job_xml.get_field(definition.xml, "disabled") == "true":
        return definition
    without = definition.xml.replace("<disabled>false</disabled>", "")
    return replace(definition, xml=re.sub(r"(</[^<>]+>\s*)$", r"<disabled>true</disabled>\1", without))


def is_in_sync(definition: Definition, found: str) -> bool:
    """True if a config.xml in Jenkins means the same as the definition."""
    return job_xml.normalize(found) == job_xml.normalize(definition.xml)


def compute_fingerprint(definition: Definition, found: str) -> str:
    """Given a definition and the present config.xml, return the fingerprint in the note of the step that updates it."""
    return _fingerprint(*job_xml.normalize(found), "", *job_xml.normalize(definition.xml))


def _fingerprint(*lines: str) -> str:
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:12]


def _describe_diff(difference: str) -> str:
    lines = difference.splitlines()[2:]
    more, less = sum(line.startswith("+") for line in lines), sum(line.startswith("-") for line in lines)
    return f"it differs: +{more} −{less} lines" if lines else "a secret in it differs"


def _normalize_or_refuse(job: Definition, found: str | Unknown) -> tuple[Refusal | None, tuple[str, ...]]:
    """Given a job and its config.xml in Jenkins, return the latter's meaning, or why the two cannot be compared."""
    try:
        if isinstance(found, Unknown):
            raise ValueError(found.reason)  # noqa: TRY301, TRY004 - one way out for all that cannot be read
        ours, theirs = job_xml.read_xml(job.xml).tag, job_xml.read_xml(found).tag
    except ValueError as error:
        return Refusal(
            "job-unreadable", job.name, f"{error}", "its config.xml",
            "Check the job's Configure page and Jenkins' log, then run this again.", job.name,
        ), ()  # fmt: skip
    if ours != theirs:
        return Refusal(
            "job-of-other-kind", job.name, f"it is a {theirs}", f"a {ours}",
            "Rename it in Jenkins, or delete it if nobody needs it: a job's kind cannot be changed.", job.name,
        ), ()  # fmt: skip
    return None, job_xml.normalize(found)


def _broken(source: str, why: str) -> Refusal:
    return Refusal(
        "definition-broken", f"jobs/{source}.yaml", why, "a definition that can be rendered",
        "Correct it (jenkins-jobs test jobs shows the mistake too); the other jobs are updated without it.", source,
    )  # fmt: skip


def _parse_marker(found: str | Unknown) -> tuple[bool, bool]:
    """Given a config.xml in Jenkins, return whether we made the job, and whether it is disabled."""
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
    """Yield jobs that we made, that are no longer in git, and that are still enabled."""
    yield from (name for name in _undefined(definitions, live) if _parse_marker(live.jobs[name]) == (True, False))


def _describe_library_drift(definitions: Definitions, live: LiveJobs) -> str:
    """Return how the folder's shared library differs from the one in git, or "" if it does not or is hidden from us.

    We never write it: the folder's credentials would have to be sent back too, and Jenkins may have hidden them from
    us.
    """
    wanted, found = (
        job_xml.normalize_element(definitions.folder.xml, LIBRARIES),
        job_xml.normalize_element(live.folder_xml, LIBRARIES),
    )
    return job_xml.format_diff(found, wanted) if live.folder_xml else ""


def _find_unmanaged_jobs(definitions: Definitions, live: LiveJobs) -> Iterator[str]:
    for name in _undefined(definitions, live):
        if not _parse_marker(live.jobs[name])[0] and f"<{MULTIBRANCH}" not in str(live.jobs[name]):
            yield name
