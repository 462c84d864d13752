"""The expected start and end of each step of a plan, from a simulation of the runner's scheduling."""

import heapq
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from thems_jobs.core.plan import Plan, Step, estimate_step_s


@dataclass
class _Barrier:
    """Steps with the same predecessors, and how many of these are not finished."""

    missing: int
    behind: list[int]


def simulate_timeline(plan: Plan, measured: Mapping[str, float]) -> dict[str, tuple[float, float]]:
    """Return each step's expected (start, end) in seconds from now, by key. `measured` maps actions to seconds.

    Every step starts as soon as its predecessors are done and a slot is free; waits go first. Steps in a dependency
    cycle, which planners never produce, are omitted.
    """
    steps = plan.steps
    waiting_for, ready = _barriers(steps)
    free, queues = dict(plan.slots), dict[str, list[int]]()
    spans, running, now = dict[str, tuple[float, float]](), list[tuple[float, int]](), 0.0

    def begin(indices: Iterable[int]) -> None:
        for index in indices:
            step = steps[index]
            if step.slot:
                free[step.slot] = free.get(step.slot, 1) - 1
            end = now + estimate_step_s(step, measured)[0]
            spans[step.key] = (now, end)
            heapq.heappush(running, (end, index))

    while True:
        begin(index for index in ready if steps[index].wait or not steps[index].slot)
        for index in ready:
            if steps[index].slot and not steps[index].wait:
                heapq.heappush(queues.setdefault(steps[index].slot, []), index)
        for slot, queue in queues.items():
            while queue and free.get(slot, 1) > 0:
                begin([heapq.heappop(queue)])
        if not running:
            return spans
        now, ready = running[0][0], []
        while running and running[0][0] <= now:
            _, index = heapq.heappop(running)
            if steps[index].slot:
                free[steps[index].slot] += 1
            ready += _passed(waiting_for.get(steps[index].key, ()))
        ready.sort()


def _barriers(steps: tuple[Step, ...]) -> tuple[dict[str, list[_Barrier]], list[int]]:
    """Return the barriers that wait for each step key, and the indices of the steps without predecessors.

    Steps with the same predecessors share a barrier, so that even plans with thousands of steps are fast.
    """
    keys = {step.key for step in steps}
    barriers, waiting_for, ready = dict[frozenset[str], _Barrier](), dict[str, list[_Barrier]](), list[int]()
    for index, step in enumerate(steps):
        barrier = barriers.get(step.after)
        if barrier is None:
            missing = step.after & keys
            barrier = barriers[step.after] = _Barrier(len(missing), [])
            for key in missing:
                waiting_for.setdefault(key, []).append(barrier)
        if barrier.missing:
            barrier.behind.append(index)
        else:
            ready.append(index)
    return waiting_for, ready


def _passed(barriers: Iterable[_Barrier]) -> list[int]:
    """Count one finished predecessor for each barrier, and return the indices of the steps that can now start."""
    passed = list[int]()
    for barrier in barriers:
        barrier.missing -= 1
        if barrier.missing == 0:
            passed += barrier.behind
    return passed
