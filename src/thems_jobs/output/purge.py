"""What `forget` shows: what will be removed, and who still has it afterwards."""

from collections.abc import Mapping, Sequence

from rich.console import Group, RenderableType

from thems_jobs.core import humanize
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.shop.purge import PurgeResult, PurgeTarget
from thems_jobs.output.terminal import make_text


def render_targets(wanted: Sequence[PurgeTarget], versions: Mapping[tuple[str, str], int]) -> RenderableType:
    """Given what people want gone and the versions of it that the store has, return both in words."""
    lines = list[RenderableType]()
    for one in wanted:
        if not one.bucket:
            lines.append(make_text(f"{one.address}: a page, which the balancers will forget"))
            continue
        mine = {
            name: count for (bucket, name), count in versions.items() if bucket == one.bucket and one.includes(name)
        }
        sizes, kept = len(mine.keys() - {one.name}), sum(mine.values())
        told = (
            f"{humanize.format_count(kept, 'version')}, of which {sizes} are its sizes"
            if sizes
            else humanize.format_count(kept, "version")
        )
        lines.append(make_text(f"{one.address}: {told if mine else 'the store has it no more; balancers may'}"))
        lines += [make_text(f"  {name}") for name in sorted(mine)]
        if one.original:
            lines.append(
                make_text(f"  If this is a size of {one.original}, name that one, to remove all of it.", "yellow")
            )
    return Group(*lines)


def render_results(answers: Sequence[PurgeResult]) -> RenderableType:
    """Given all answers, return a line for each machine, and the result last."""
    lines = list[RenderableType]()
    for who in dict.fromkeys(answer.who for answer in answers):
        against = [answer for answer in answers if answer.who == who and answer.has is not False]
        if not against:
            lines.append(make_text(f"✓ {who}: visitors no longer get it there", "green"))
        lines += [
            make_text(f"✗ {' '.join(filter(None, (who, answer.address)))}: {answer.why}", "bold red")
            for answer in against
        ]
    ending = {
        ExitCode.OK: "Gone: no machine shows it any more. Browsers that have seen it may keep it for a week.",
        ExitCode.DEGRADED: "All have forgotten it, and made it anew. To be rid of a page, delete it in WordPress first.",
        ExitCode.HALTED: "Not gone everywhere yet. Run the same command again.",
    }
    return Group(*lines, make_text(ending[choose_exit_code(answers)], "bold"))


def choose_exit_code(answers: Sequence[PurgeResult]) -> ExitCode:
    """Given all answers, return the exit code: only pages that WordPress still makes are no failure."""
    against = [answer for answer in answers if answer.has is not False]
    if not against:
        return ExitCode.OK
    return ExitCode.DEGRADED if all(answer.made for answer in against) else ExitCode.HALTED
