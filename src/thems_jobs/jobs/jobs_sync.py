"""The `jobs-sync` command: sync Jenkins jobs with their definitions in git. It never deletes a job.

It changes no platform, so it has no record and no lease. See docs/decisions.md for the reasons.
"""

import hashlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from thems_jobs.clients.jenkins import Jenkins
from thems_jobs.clock import Clock
from thems_jobs.config.secret_files import check_ca_file, read_token
from thems_jobs.core.facts import Unknown
from thems_jobs.core.jenkins import job_xml
from thems_jobs.core.jenkins.definitions import (
    Credential,
    Definition,
    Definitions,
    LiveJobs,
    SyncPlan,
    compute_fingerprint,
    describe_disabled_jobs,
    describe_expiring_tokens,
    find_other_owner,
    find_stopped_timers,
    is_in_sync,
    plan_sync,
    preserve_local_settings,
)
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.plan import Action, Plan, Refusal, Step, estimate_step_s
from thems_jobs.core.runs import approval
from thems_jobs.core.schema.jenkins import JenkinsConfig
from thems_jobs.errors import Refused, StepFailed, ThemsError, Transient, Unreachable, UsageError

ATTEMPTS = 3  # for a write whose response is lost; the job is read again before each attempt
PAUSE_S = 1.0  # between attempts


@dataclass(frozen=True)
class Parameters:
    """Options of `jobs-sync`. `disable_orphans` also disables jobs that are no longer in git."""

    definitions: Definitions
    disable_orphans: bool = False
    skipped: tuple[str, ...] = ()  # jenkins.skip in the platform file
    risks: tuple[str, ...] = ()  # sentences on how the jobs could lose data; the run then ends DEGRADED
    warnings: tuple[str, ...] = ()  # other sentences on the platform file


@dataclass(frozen=True)
class Options:
    """The options of a run. `approve` is called once, before anything is changed."""

    command: str
    started_by: str
    approve: Callable[[SyncPlan], bool]
    on_step: Callable[[StepRun], None]
    plan_only: bool = False
    detailed: bool = False  # with plan_only: exit with CHANGES if there is drift
    expect_plan: str = ""


def open_jenkins(
    url: str, ca_file: Path | None, environment: Mapping[str, str], config: JenkinsConfig | None = None
) -> Jenkins:
    """Return a Jenkins client without connecting. Raise UsageError if the URL, user or token is missing.

    `config` is the platform file's section, which the other arguments override.
    """
    url = url or (config.url if config else "")
    user = environment.get("THEMS_JENKINS_USER") or (config.user if config else "")
    token_file = environment.get("THEMS_JENKINS_TOKEN_FILE") or (config.token_file if config else "")
    named = {
        "--jenkins-url (or THEMS_JENKINS_URL, or jenkins.url in the platform file)": url,
        "THEMS_JENKINS_USER": user,
        "THEMS_JENKINS_TOKEN_FILE": token_file,
    }
    if errors := [f"{name} is missing." for name, value in named.items() if not value]:
        raise UsageError(
            "usage", "jobs-sync", errors, "The token file must contain one line, an API token of that user."
        )
    if ca_file:
        check_ca_file(ca_file, "Give the PEM certificate of the CA that signed Jenkins' certificate.")
    return Jenkins(url, user, read_token(Path(token_file)), ca_file)


def read_credentials(secrets: Mapping[str, str]) -> tuple[Credential, ...]:
    """Read {credential id: path}. A missing or empty file has no description, so Jenkins keeps what it has."""
    found = list[Credential]()
    for name, path in secrets.items():
        content = b""
        with suppress(OSError):
            content = Path(path).read_bytes()
        # Slow and short, so that it does not help to guess a password.
        fingerprint = hashlib.pbkdf2_hmac("sha256", content, name.encode(), 20_000).hex()[:8]
        description = f"Uploaded by thems-jobs jobs-sync ({fingerprint})" if content.strip() else ""
        found.append(Credential(name, path, description, content))
    return tuple(found)


def list_token_warnings(environment: Mapping[str, str], now: float) -> list[str]:
    """Return a warning for each Jenkins API token that expires soon; [] if Jenkins cannot be queried."""
    return [warning for warning in find_token_warnings(environment, now).values() if warning]


def find_token_warnings(environment: Mapping[str, str], now: float) -> dict[str, str | None]:
    """Return those warnings by subject; {"Jenkins token": None} if Jenkins cannot be queried."""
    url, ca_file = environment.get("THEMS_JENKINS_URL", ""), environment.get("THEMS_JENKINS_CA_FILE")
    try:
        ends = open_jenkins(url, Path(ca_file) if ca_file else None, environment).fetch_token_expiries(required=True)
    except ThemsError:
        return {"Jenkins token": None}
    return {
        f"Jenkins token {name}": text
        for name, end in ends.items()
        for text in describe_expiring_tokens({name: end}, now)
    }


def observe(jenkins: Jenkins, definitions: Definitions, now: float) -> LiveJobs:
    """Read the jobs in the managed folder. An unreadable job is Unknown; other failures raise ThemsError."""
    jenkins.fetch_user_id()
    names = jenkins.list_jobs(definitions.folder.name)
    jobs = dict[str, str | Unknown]()
    for name in names or ():
        try:
            found = jenkins.fetch_config(name)
        except (StepFailed, Refused) as error:
            found = Unknown(error.detail)  # type: ignore[assignment]
        if found is not None:  # it may have disappeared since it was listed
            jobs[name] = found
    folder = _folder_xml(jenkins, definitions) if names is not None else ""
    has_store = names is not None and definitions.credentials
    credentials = jenkins.list_credentials(definitions.folder.name) if has_store else {}
    return LiveJobs(now, names is not None, jobs, folder, jenkins.fetch_token_expiries(), credentials)


def _folder_xml(jenkins: Jenkins, definitions: Definitions) -> str:
    """Return the folder's config.xml, or "" if it is not readable. It is only used for a warning."""
    try:
        return jenkins.fetch_config(definitions.folder.name) or ""
    except (StepFailed, Refused):
        return ""


def plan(parameters: Parameters, live: LiveJobs) -> SyncPlan:
    """Plan the changes that make the live jobs match their definitions. Raise Refused if they would do harm."""
    wanted = parameters.definitions.credentials
    if missing := [one.path for one in wanted if not one.description and one.id not in live.credentials]:
        raise Refused(
            "unreadable-file", ", ".join(missing), "missing or empty, and not in Jenkins either: every job would fail.",
            "Run thems-jobs jobs-sync apply in the directory that has the platform's secrets.",
        )  # fmt: skip
    if owner := find_other_owner(parameters.definitions, live):
        raise Refused(
            "config-invalid", f"Jenkins folder {parameters.definitions.folder.name}",
            f"its jobs and secrets belong to another platform, that in {owner}.",
            "Set jenkins.folder_name in the platform file to a folder of its own.",
        )  # fmt: skip
    if stopped := [name for name in find_stopped_timers(live) if name not in parameters.skipped]:
        raise Refused(
            "config-invalid", ", ".join(stopped), "disabled in Jenkins, but the new job Routine would run it.",
            f"Enable it, or put this into the platform file: jenkins: {{skip: [{', '.join(stopped)}]}}",
        )  # fmt: skip
    sync = plan_sync(parameters.definitions, live, parameters.disable_orphans)
    warnings = (*sync.plan.warnings, *parameters.warnings, *parameters.risks)
    return replace(sync, plan=replace(sync.plan, warnings=warnings), risks=(*sync.risks, *parameters.risks))


# Steps


def perform(jenkins: Jenkins, definitions: Definitions, step: Step, clock: Clock) -> str:
    """Perform one step. Return a diff of the settings that Jenkins dropped, or "". Raise ThemsError on failure.

    If the response to a write is lost, the job is read again before the retry.
    """
    wanted = {job.name: job for job in (definitions.folder, *definitions.jobs)}
    for attempt in range(1, ATTEMPTS + 1):
        try:
            if step.action is Action.UPLOAD_CREDENTIAL:
                return _store_credential(jenkins, definitions, step.target)
            return _sync_job(jenkins, wanted, step)
        except Transient:
            if attempt == ATTEMPTS:
                raise
            clock.wait((), PAUSE_S)
    raise AssertionError("the last attempt ends the loop")


def _store_credential(jenkins: Jenkins, definitions: Definitions, name: str) -> str:
    (wanted,) = (one for one in definitions.credentials if one.id == name)
    jenkins.store_credential(definitions.folder.name, name, wanted.description, wanted.content)
    if jenkins.list_credentials(definitions.folder.name).get(name) != wanted.description:
        raise StepFailed(name, "Jenkins accepted this credential, but did not store it.")
    return ""


def _sync_job(jenkins: Jenkins, definitions: Mapping[str, Definition], step: Step) -> str:
    """Read the job and write it if needed. Jenkins has no conditional write, so a concurrent edit is possible."""
    if step.action is Action.MAKE_FOLDER:
        if jenkins.list_jobs(step.target) is None:
            jenkins.create(step.target, definitions[step.target].xml)
        return ""
    found = jenkins.fetch_config(step.target)
    if step.action is Action.DISABLE_JOB:
        return _disable(jenkins, step.target, found)
    wanted = definitions[step.target]
    if found is not None:
        wanted = preserve_local_settings(wanted, found)
    if found is not None and is_in_sync(wanted, found):
        return ""
    if step.action is Action.CREATE_JOB and found is None:
        jenkins.create(step.target, wanted.xml)
    elif step.action is Action.UPDATE_JOB and found is not None and compute_fingerprint(wanted, found) == step.note:
        jenkins.update(step.target, wanted.xml)
    else:
        raise StepFailed(
            step.target, "it was changed in Jenkins after the plan was made, so it was not updated.",
            "Read the new plan, then run this again.", "job-changed-concurrently",
        )  # fmt: skip
    return _describe_drift(wanted, jenkins.fetch_config(step.target))


def _disable(jenkins: Jenkins, name: str, found: str | None) -> str:
    if found is not None and job_xml.get_field(found, "disabled") != "true":
        jenkins.disable(name)
        after = jenkins.fetch_config(name)
        if after is not None and job_xml.get_field(after, "disabled") != "true":
            raise StepFailed(name, "Jenkins accepted the request to disable it, but it is still enabled.")
    return ""


def _describe_drift(wanted: Definition, found: str | None) -> str:
    """Return a diff between the submitted and the stored job, or "". The usual cause is a missing plugin."""
    if found is None:
        raise StepFailed(wanted.name, "Jenkins accepted it, but has no such job.")
    if is_in_sync(wanted, found):
        return ""
    return job_xml.format_diff(job_xml.normalize(found), job_xml.normalize(wanted.xml))


# The run


@dataclass
class _Run:
    """The in-memory state of one run. Nothing needs to be persisted."""

    jenkins: Jenkins
    clock: Clock
    options: Options
    started_at: float
    sync: SyncPlan = field(default_factory=lambda: SyncPlan(Plan(), {}, ()))
    steps: list[StepRun] = field(default_factory=list)
    errors: list[ThemsError] = field(default_factory=list)
    refusals: list[Refusal] = field(default_factory=list)
    not_kept: dict[str, str] = field(default_factory=dict)


def run(jenkins: Jenkins, parameters: Parameters, clock: Clock, options: Options) -> Outcome:
    """Compare the Jenkins jobs with their definitions and update them, unless `plan_only` is set.

    Errors are reported in the outcome; only bugs raise. After KeyboardInterrupt, the outcome lists the finished steps.
    """
    state = _Run(jenkins, clock, options, clock.now())
    try:
        state.sync = plan(parameters, observe(jenkins, parameters.definitions, clock.now()))
    except ThemsError as error:
        state.refusals.append(_as_refusal(error))
        return _end(state, ExitCode.REFUSED, f"Refused, nothing was changed: {error}")
    except KeyboardInterrupt:
        return _end(state, ExitCode.ABORTED, "Aborted on request, nothing was changed.")
    changed = approval.check_approval(state.sync.plan, options.expect_plan, None)
    state.refusals += [*changed, *state.sync.plan.refusals]
    if changed:
        message = "Refused, nothing was changed: the plan is no longer the one that was approved."
        return replace(_end(state, ExitCode.REFUSED, message), next="")  # the approved plan no longer exists
    if options.plan_only:
        return _end(state, *_comparison_result(state))
    if state.sync.plan.steps and not options.approve(state.sync):
        if clock.is_stopping():
            return _end(state, ExitCode.ABORTED, "Aborted on request, nothing was changed.")
        return _end(state, ExitCode.REFUSED, "Not approved, nothing was changed.")
    with suppress(KeyboardInterrupt):  # a write in flight may still succeed; the next run checks
        _perform_all(state, parameters.definitions)
    state.refusals += [_as_refusal(error) for error in state.errors]
    return _end(state, *_apply_result(state))


def _perform_all(state: _Run, definitions: Definitions) -> None:
    """Perform all steps in order. Skip the dependents of a failed step, and stop if Jenkins is unreachable."""
    clock, failed = state.clock, set[str]()
    for step in state.sync.plan.steps:
        if clock.is_stopping() or any(isinstance(error, Unreachable) for error in state.errors):
            return
        if step.after & failed:
            failed.add(step.key)
            continue
        expected, assumed = estimate_step_s(step, {})
        started = StepRun(step.key, step.action, step.target, "", expected, assumed, clock.now())
        state.options.on_step(started)
        try:
            if not_kept := perform(state.jenkins, definitions, step, clock):
                state.not_kept[step.target] = not_kept
            ended = replace(started, ended_at=clock.now(), outcome="ok")
        except ThemsError as error:
            state.errors.append(error)
            failed.add(step.key)
            ended = replace(started, ended_at=clock.now(), outcome="failed", detail=str(error))
        state.steps.append(ended)
        state.options.on_step(ended)


def _comparison_result(state: _Run) -> tuple[ExitCode, str]:
    """Return the exit code and message of a plan-only run."""
    steps = _counted(state.sync.plan.steps, "to ")
    others = [*(f"{name} is no longer in git" for name in _remaining_orphans(state)), *state.sync.manual_fixes]
    if state.sync.plan.refusals:
        drift = f"Drift: {', '.join(steps)}. " if steps else ""
        return ExitCode.DEGRADED, f"Nothing was changed. {drift}{_items(state)}"
    if not steps and not others:
        words = [
            "No drift: all jobs match git.",
            *describe_disabled_jobs(state.sync.disabled),
            *state.sync.risks,
        ]
        return (ExitCode.DEGRADED if state.sync.risks else ExitCode.OK), " ".join(words)
    return (ExitCode.CHANGES if state.options.detailed else ExitCode.OK), (
        f"Drift: {', '.join([*steps, *others])}. Nothing was changed."
    )


def _apply_result(state: _Run) -> tuple[ExitCode, str]:
    """Return the exit code and message of an apply run."""
    total, done = len(state.sync.plan.steps), [step for step in state.steps if step.outcome == "ok"]
    first = state.errors[0] if state.errors else None
    if first and not done and isinstance(first, Refused | Unreachable):
        return ExitCode.REFUSED, f"Refused, nothing was changed: {first}"
    if first:
        return ExitCode.HALTED, f"Halted, {len(done)} of {total} done: {first}"
    if len(done) < total:
        return ExitCode.ABORTED, f"Aborted on request, {len(done)} of {total} done."
    words = f"Done: {', '.join(_counted(state.sync.plan.steps))}." if done else "Nothing to do: all jobs match git."
    words = " ".join([words, *describe_disabled_jobs(state.sync.disabled)])
    skipped = _items(state)
    return (ExitCode.DEGRADED, f"{words} {skipped}") if skipped else (ExitCode.OK, words)


def _counted(steps: Sequence[Step], to: str = "") -> list[str]:
    """Return the number of steps of each kind, such as `2 to update` or `2 updated`."""
    verbs = {
        Action.MAKE_FOLDER: ("create the folder", "folder created"), Action.CREATE_JOB: ("create", "created"),
        Action.UPDATE_JOB: ("update", "updated"), Action.DISABLE_JOB: ("disable", "disabled"),
        Action.UPLOAD_CREDENTIAL: ("upload", "uploaded"),
    }  # fmt: skip
    counts = {action: sum(step.action is action for step in steps) for action in verbs}
    return [f"{count} {to}{verbs[action][0 if to else 1]}" for action, count in counts.items() if count]


def _items(state: _Run) -> str:
    """Describe skipped, altered and orphaned jobs, required manual fixes, and risks."""
    parts = [f"{refusal.subject} was skipped: {refusal.measured}" for refusal in state.sync.plan.refusals]
    parts += [f"{name} differs from what was sent: Jenkins dropped some settings" for name in state.not_kept]
    parts += [f"{name} is no longer in git, but still enabled" for name in _remaining_orphans(state)]
    parts += [*state.sync.manual_fixes, *state.sync.risks]
    return " ".join(f"{part.rstrip('.')}." for part in parts)


def _remaining_orphans(state: _Run) -> list[str]:
    disabled = {step.target for step in state.sync.plan.steps if step.action is Action.DISABLE_JOB}
    return [name for name in state.sync.orphans if name not in disabled]


def _as_refusal(error: ThemsError) -> Refusal:
    return Refusal(error.reference, error.subject, error.detail, "success", error.remedy)


def _end(state: _Run, code: ExitCode, message: str) -> Outcome:
    options, sync = state.options, state.sync
    not_kept = {f"{name} (dropped by Jenkins)": text for name, text in state.not_kept.items()}
    retry = options.command if code in (ExitCode.REFUSED, ExitCode.HALTED, ExitCode.ABORTED) else ""
    return Outcome(
        command=options.command, platform=state.jenkins.url, started_by=options.started_by,
        started_at=state.started_at, ended_at=state.clock.now(), exit=code, message=message,
        next=retry, plan=sync.plan, measured={},
        steps=tuple(state.steps), refusals=tuple(state.refusals), warnings=sync.plan.warnings,
        about="job", differences={**sync.differences, **not_kept},
    )  # fmt: skip
