"""Output of `purge`: what will be removed, and where it is still served afterwards."""

from collections.abc import Mapping, Sequence

from rich.console import Group, RenderableType

from thems_jobs.core import humanize
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.shop.purge import PurgeResult, PurgeTarget
from thems_jobs.output.terminal import make_text


def render_targets(wanted: Sequence[PurgeTarget], versions: Mapping[tuple[str, str], int]) -> RenderableType:
    """Render the purge targets. `versions` is the number of stored versions by (bucket, key)."""
    lines = list[RenderableType]()
    for one in wanted:
        if not one.bucket:
            lines.append(make_text(f"{one.address}: a page, to be purged from the cache"))
            continue
        matching = {
            name: count for (bucket, name), count in versions.items() if bucket == one.bucket and one.includes(name)
        }
        sizes, kept = len(matching.keys() - {one.name}), sum(matching.values())
        summary = humanize.format_count(kept, "version") + (f", of which {sizes} are resized images" if sizes else "")
        lines.append(make_text(f"{one.address}: {summary if matching else 'not in object storage, but may be cached'}"))
        lines += [make_text(f"  {name}") for name in sorted(matching)]
        if one.original:
            lines.append(
                make_text(f"  If this was resized from {one.original}, purge that to remove all sizes.", "yellow")
            )
    return Group(*lines)


def render_results(results: Sequence[PurgeResult]) -> RenderableType:
    """Render one line per host, with the overall result last."""
    lines = list[RenderableType]()
    for who in dict.fromkeys(result.who for result in results):
        remaining = [result for result in results if result.who == who and result.has is not False]
        if not remaining:
            lines.append(make_text(f"✓ {who}: no longer served", "green"))
        lines += [
            make_text(f"✗ {' '.join(filter(None, (who, result.address)))}: {result.why}", "bold red")
            for result in remaining
        ]
    ending = {
        ExitCode.OK: "Purged: it is no longer served. Browsers may keep a file cached for a week.",
        ExitCode.DEGRADED: "Purged, but WordPress generated it again. To remove a page, delete it in WordPress first.",
        ExitCode.HALTED: "Not purged everywhere yet. Run the same command again.",
    }
    return Group(*lines, make_text(ending[choose_exit_code(results)], "bold"))


def choose_exit_code(results: Sequence[PurgeResult]) -> ExitCode:
    """Return OK if all is purged, DEGRADED if only pages that WordPress regenerates remain, else HALTED."""
    remaining = [result for result in results if result.has is not False]
    if not remaining:
        return ExitCode.OK
    return ExitCode.DEGRADED if all(result.made for result in remaining) else ExitCode.HALTED
