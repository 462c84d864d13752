"""Sample outcomes to render: successful, refused and halted runs, some with hostile text."""

from dataclasses import replace

from tests.support.canary_samples import ending, soak
from thems_jobs.core.facts import Counters
from thems_jobs.core.load_test import Limits, Result, Stage
from thems_jobs.core.outcome import ExitCode, MachineRow, Outcome, StepRun
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, Wait, chain
from thems_jobs.core.record import Capacity
from thems_jobs.core.runs.timeline import simulate_timeline

STARTED_AT = 1_796_000_000.0  # 2026-11-30 00:53:20 UTC
MEASURED = {"await-clone": 11.0, "clone": 0.8, "await-boot": 9.0, "check": 2.4, "set-hardware": 0.6, "start": 0.3}
COMMAND = "thems-jobs scale --tier web=6 --until 2026-12-01T23:00+01:00 --event gala"


def life(name: str, node: str, first: str) -> tuple[Step, ...]:
    """Return the steps that create one VM."""
    slot = "clone shared"
    return chain(
        [
            Step(Action.CLONE, name, node=node, slot=slot),
            Step(Action.AWAIT_CLONE, name, wait=Wait("Proxmox is cloning its disk", 2, 600), slot=slot),
            Step(Action.SET_HARDWARE, name),
            Step(Action.START, name),
            Step(Action.AWAIT_BOOT, name, wait=Wait("it is booting", 1, 300)),
            Step(Action.CONVERGE, name, batch="converge web"),
            Step(Action.CHECK, name),
            Step(Action.ADD_BACKEND, name, batch="add-backend"),
            Step(Action.AWAIT_HEALTHY, name, wait=Wait("waiting for health checks", 1, 60)),
            Step(Action.SERVE, name, batch="serve"),
        ],
        frozenset({first}),
    )


def scale_plan(count: int = 4) -> Plan:
    """Return a plan that creates `count` web servers, two clones at a time."""
    names = [f"shop-web-{number}" for number in range(3, 3 + count)]
    claim = Step(Action.CLAIM, "gala", note="web=6 until 2026-12-01 22:00 UTC")
    reserve = Step(Action.RESERVE_VMID, "record", frozenset({claim.key}), note=", ".join(names))
    steps = [claim, reserve]
    changes = []
    for index, name in enumerate(names):
        node = f"pve{index % 2 + 1}"
        steps += life(name, node, reserve.key)
        changes.append(Change("create", name, node, "to reach the target"))
    steps.append(Step(Action.CLEAR_RESERVATIONS, "record", frozenset(step.key for step in steps)))
    return Plan(tuple(steps), (), tuple(changes), {"clone shared": 2})


def rows(count: int, phase: str = "serving") -> tuple[MachineRow, ...]:
    """Return the VMs of a platform with two load balancers and `count` web servers."""
    balancers = [MachineRow(f"shop-balancer-{n}", "balancer", f"pve{n}", f"10.77.2.1{n}", "serving", None, None)
                 for n in (1, 2)]  # fmt: skip
    web = [MachineRow(f"shop-web-{n}", "web", f"pve{(n + 1) % 2 + 1}", f"10.77.1.{10 + n}", phase, 3, 100)
           for n in range(1, count + 1)]  # fmt: skip
    return (*balancers, *web)


def played(plan: Plan, factor: float = 1.15) -> tuple[StepRun, ...]:
    """Return the steps of a plan as if each had taken somewhat more than expected."""
    steps = {step.key: step for step in plan.steps}
    return tuple(
        StepRun(
            key, step.action, step.target, "", end - start, step.action not in MEASURED,
            STARTED_AT + 2 + start * factor, STARTED_AT + 2 + end * factor, "ok",
        )
        for key, (start, end) in simulate_timeline(plan, MEASURED).items() for step in [steps[key]]
    )  # fmt: skip


def done(count: int = 4) -> Outcome:
    """Return a successful scale run."""
    plan = scale_plan(count)
    steps = played(plan)
    ended_at = max(run.ended_at or 0 for run in steps)
    return Outcome(
        COMMAND, "shop", "anna@jenkins", STARTED_AT, ended_at, ExitCode.OK, f"Done: {count} now serve.", "", plan,
        MEASURED, steps, before=rows(2), after=rows(2 + count), served=Counters(18_204, 0),
        rate_limited={"login/192.0.2.66": 412},
    )  # fmt: skip


REFUSALS = (
    Refusal(
        "storage-full", "storage shared", "7 GiB free", "16 GiB for 4 machines of tier web",
        "Free some space or enlarge the storage.",
    ),
    Refusal(
        "vip-holder", "10.77.0.10", "held by shop-balancer-1 and shop-balancer-2", "exactly one holder",
        "Check keepalived on the balancers (journalctl -u keepalived) and the network between them.",
    ),
)  # fmt: skip


def refused() -> Outcome:
    """Return a scale run that two gates refused."""
    plan = replace(scale_plan(), refusals=REFUSALS)
    return replace(
        done(), exit=ExitCode.REFUSED, message="Refused, nothing was changed: 2 gates are closed.", next=COMMAND,
        plan=plan, steps=(), refusals=REFUSALS, after=rows(2), served=Counters(120, 0), ended_at=STARTED_AT + 1.4,
    )  # fmt: skip


def halted() -> Outcome:
    """Return a scale run that halted at one VM, with markup in its error text."""
    base, text = done(), "<script>alert(1)</script> exit status 1 & \x00\x1b[31m"
    steps = [run for run in base.steps if not (run.target == "shop-web-5" and run.action in AFTER_BOOT)]
    steps = [replace(run, outcome="failed", detail=text) if run.key == "await-boot shop-web-5" else run
             for run in steps]  # fmt: skip
    refusal = Refusal("boot-timeout", "shop-web-5", text, "success", "Check it, then run it again.")
    late = replace(rows(6)[-2], phase="building", weight=None, connections=None)
    return replace(
        base, exit=ExitCode.HALTED, message=f"Halted: shop-web-5: {text}", next=COMMAND, steps=tuple(steps),
        refusals=(refusal,), after=(*rows(4), late, rows(6)[-1]), served=Counters(9_410, 3),
        warnings=("Event gala (2026-12-01 17:00 UTC) would not fit: storage shared: 7 GiB free.",),
    )  # fmt: skip


def upgraded(**worse: float) -> Outcome:
    """Return an upgrade whose canary was worse by these ratios; by default it is as good as the others."""
    return replace(done(1), canary=ending(soak(7, **worse)))


def load_tested() -> Outcome:
    """A load test whose last stage is over the limit."""
    stages = (
        Stage(64, 60, 400, 0, 12, 1.5, 0.2, web_cpu=0.9, database_cpu=0.2),
        Stage(128, 60, 420, 9, 6, 5.4, 0.2, ("POST /wp-json/wc/store/v1/checkout: 503",), web_cpu=1, database_cpu=0.2),
    )
    return replace(done(), load_test=Result(stages, Limits(2, 0.01), Capacity(0, 0.2, {})))


def lost() -> Outcome:
    """Return the last partial report of a run that was killed while VMs were booting."""
    base = done()
    now = STARTED_AT + 20
    steps = tuple(
        run if (run.ended_at or 0) <= now else replace(run, ended_at=None, outcome="running")
        for run in base.steps
        if run.started_at <= now
    )
    return replace(
        base, exit=ExitCode.HALTED, running=True, message="Not finished.", next=COMMAND, steps=steps, ended_at=now,
        before=(), after=(), served=None, reason="The <gala> of the year",
    )  # fmt: skip


AFTER_BOOT = ("converge", "check", "add-backend", "await-healthy", "serve")


def drift() -> Outcome:
    """Return a jobs-sync plan that found a manually edited job, with markup in its text."""
    step = Step(Action.UPDATE_JOB, "shop/galera-health", note="c0ffee")
    broken = Refusal("job-definition-invalid", "jobs/a.yaml", "line 3: <b>", "a valid definition", "Fix it.")
    change = Change("update", step.target, "", "it differs: +1 −1 lines")
    return Outcome(
        command="thems-jobs jobs-sync plan", platform="https://jenkins.example.com/", started_by="anna@agent-1",
        started_at=STARTED_AT, ended_at=STARTED_AT + 2, exit=ExitCode.DEGRADED, message="Nothing was changed.",
        next="thems-jobs jobs-sync apply --expect-plan 0123456789ab", plan=Plan((step,), (broken,), (change,)),
        measured={}, refusals=(broken,), about="job",
        differences={step.target: f"--- in Jenkins\n+++ in git\n-<a>{'0 ' * 200}</a>\n+<script>alert(1)</script>"},
    )  # fmt: skip
