"""The last result of each shard of `make test-all`, in tests/results.json, and the page that shows them."""

import fcntl
import json
import os
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from xml.etree import ElementTree

from tests.support import woocommerce
from tests.support.markdown import render_table
from tests.support.sandbox import CHECKOUT
from tests.support.shards import LIMIT_S, Shard, list_shards

RESULTS, PAGE = CHECKOUT / "tests" / "results.json", CHECKOUT / "docs" / "reference" / "test-results.md"
# Skips of tests that another target or shard runs, or that need a plugin or linter which no distribution has.
INTENDED_SKIPS = re.compile(
    r"make test-proxysql|does not run (proxysql|mysql)$|QUERY_MONITOR is not set"
    rf"|uses the real WooCommerce|stands in for WooCommerce|{woocommerce.MISSING}"
    r"|^NOT RUN: (phpcs|PHPStan) on the PayU plugin"
)
# By component, the shards behind what the README calls nightly. Each is a regular expression for their names.
CLAIMS = {
    "Debian 13": "^lab/.*_(upgrade|point_in_time)",
    "`os-upgrade`": "^lab/test_nights",
    "cloud-init": "^lab/test_(real_guest|first_day)",
    "WordPress": "^lab/database/test_(wordpress|woocommerce)",
    "SeaweedFS": "^lab/test_store|:seaweedfs",
    "Zabbix": "^lab/.*_(fault_matrix|monitoring|zabbix|logs|alerts)",
    "Percona (never run: these are all tests of roles, and one file of them uses MySQL)": "^integration/roles",
    "PayU (against the fake)": "^payu/test_",
    "MinIO": "^lab/test_minio",
    "`import`": "^lab/database/test_import|^bench/test_import",
    "Autoscaling": "^lab/database/test_capacity|^bench/test_(autoscaling|load_test)",
}
LEGEND = """\
- Proxmox VE is the lab's imitation. Jenkins, PayU and ProxySQL are fakes. The README says what has never run.
- **A benchmark can pass and still miss its target.** `tests/bench/README.md` lists those under "Missed targets".
- A shard is one pytest process; `:1/2` is the first of a file's two. "Too long" means over 20 minutes, not a timeout.
- Tests that were skipped, or are in a shard without a result, are under "Not run".
- Lab tests use Debian's WordPress and a small test shop, except those under "Released WooCommerce".
  That table has the passed shards whose test files ask for it. Other PayU and loopback tests use it too."""


@dataclass
class Result:
    """One run of a shard. `at` is UTC, in ISO 8601. `failed` has test names; `not_run` counts tests by reason."""

    commit: str
    at: str
    seconds: int
    passed: int = 0
    failed: list[str] = field(default_factory=list)
    not_run: dict[str, int] = field(default_factory=dict)
    measured: list[str] = field(default_factory=list)  # the lines that its benchmarks printed
    retried: list[str] = field(default_factory=list)  # the tests that failed on this commit before they passed
    releases: str | None = None  # those in WOOCOMMERCE; "": it was not set; None: not recorded

    @property
    def lacks_precondition(self) -> bool:
        """Whether tests were skipped for lack of root, a program or a download."""
        return not all(map(INTENDED_SKIPS.search, self.not_run))

    @property
    def has_passed(self) -> bool:
        """Whether it is proof: a test passed, none failed, and none lacked a precondition."""
        return self.passed > 0 and not self.failed and not self.lacks_precondition

    def keep_failures(self, last: "Result | None") -> None:
        """Count what failed in the shard's last run on this commit as retried, so that a rerun hides no flaky test."""
        if last and last.commit == self.commit:
            self.retried = list(dict.fromkeys([*last.retried, *last.failed, *self.retried]))

    def add_junit(self, report: Path) -> None:
        """Count the tests in pytest's JUnit XML, which repeats a test that is retried or also fails in its teardown."""
        tree = ElementTree.parse(report)  # noqa: S314 - pytest wrote it
        self.measured += [one.attrib["value"] for one in tree.iterfind(".//property[@name='measured']")]
        cases = [((case.get("classname"), case.get("name", "")), case) for case in tree.iterfind(".//testcase")]
        attempts = Counter(test for test, _ in cases)
        for (module, name), case in dict(cases).items():
            if not name or case.find("failure") is not None or case.find("error") is not None:
                self.failed.append(name or "a test was interrupted")
            elif (skipped := case.find("skipped")) is not None:
                reason = skipped.get("message", "").partition("\n")[0].replace(str(CHECKOUT), ".")
                self.not_run[reason] = self.not_run.get(reason, 0) + 1
            else:
                self.passed += 1
                self.retried += [name] if attempts[module, name] > 1 else []


def read_results() -> dict[str, Result]:
    """Return the results by shard name."""
    stored = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
    return {name: Result(**values) for name, values in stored.items()}


def store_result(shard: Shard, result: Result) -> None:
    """Replace a shard's result and the page. Other shards may run at the same time."""
    folder = os.open(RESULTS.parent, os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)
        results, new = read_results() | {shard.name: result}, RESULTS.with_suffix(".new")
        names = sorted(results.keys() & {one.name for one in list_shards(RESULTS.parent)})
        new.write_text(json.dumps({name: asdict(results[name]) for name in names}, indent=1) + "\n")
        new.replace(RESULTS)
        PAGE.write_text(render_page())
    finally:
        os.close(folder)


def judge(shards: Sequence[Shard], results: Mapping[str, Result]) -> tuple[str, str]:
    """Return "Passed", "Failed" or "Incomplete", and the sentences that say why."""
    ran = {shard: results[shard.name] for shard in shards if shard.name in results}
    passed, failed = sum(one.passed for one in ran.values()), sum(len(one.failed) for one in ran.values())
    skipped, commits = sum(sum(one.not_run.values()) for one in ran.values()), {one.commit for one in ran.values()}
    gaps = {
        f"{len(shards) - len(ran)} of {len(shards)} shards have no result.": len(ran) < len(shards),
        f"The results are from {len(commits)} commits.": len(commits) > 1,
        "WooCommerce was missing.": any(one.releases == "" for one in ran.values()),
        "Some tests lacked a precondition.": any(one.lacks_precondition for one in ran.values()),
    }
    found = [sentence for sentence, applies in gaps.items() if applies]
    counts = f"{passed:,} passed, {failed:,} failed, {skipped:,} not run."
    return "Failed" if failed else "Incomplete" if found or not passed else "Passed", " ".join([counts, *found])


def match_claims(shards: Sequence[Shard]) -> dict[str, list[str]]:
    """Return the names of the shards for each component in CLAIMS."""
    return {claim: [one.name for one in shards if re.search(pattern, one.name)] for claim, pattern in CLAIMS.items()}


def render_page() -> str:
    """Return test-results.md."""
    shards, stored = list_shards(RESULTS.parent), read_results()
    results = {shard.name: stored[shard.name] for shard in shards if shard.name in stored}
    verdict, why = judge(shards, results)
    areas = {area: [one.name for one in shards if one.area == area] for area in dict.fromkeys(s.area for s in shards)}
    not_run = [(f"`{shard.name}`", "all", "no result") for shard in shards if shard.name not in results]
    not_run += [(f"`{name}`", str(count), text) for name, one in results.items() for text, count in one.not_run.items()]
    measured = [(f"`{name}`", line) for name, one in results.items() for line in one.measured]
    retried = [(f"`{name}`", f"`{t}`") for name, one in results.items() if one.has_passed for t in one.retried]
    released = [
        (f"`{shard.name}`", {None: "not recorded", "": "missing"}.get(one.releases, str(one.releases)))
        for shard in shards
        if (one := results.get(shard.name)) and one.has_passed and shard.uses_woocommerce(CHECKOUT)
    ]
    counts = ("shards with a result", "passed", "failed", "not run")
    tables: dict[str, tuple[tuple[str, ...], list[tuple[str, ...]]]] = {
        "Areas": (("area", *counts), [_summarize(area, names, results) for area, names in areas.items()]),
        "README claims": (("component", *counts), [_summarize(*one, results) for one in match_claims(shards).items()]),
        "Failed": (("shard", "test"), [(f"`{name}`", f"`{t}`") for name, one in results.items() for t in one.failed]),
        "Passed on a retry": (("shard", "test"), retried),
        "Not run": (("shard", "tests", "reason"), not_run),
        "Released WooCommerce": (("shard", "versions"), released),
        "Shards": (("shard", "commit", "date", "minutes", "passed"), [_describe(*item) for item in results.items()]),
        "Benchmarks": (("shard", "measured"), measured),
    }
    lines = [
        "# Test results", "", "<!-- Generated by make test-all. Do not edit. -->", "",
        "The last result of each shard of `make test-all`. CI runs `make test` on every commit, and is not shown here.",
        "", f"**{verdict}.** {why}", "", _describe_latest([*results.values()]), "", LEGEND,
    ]  # fmt: skip
    for title, (header, rows) in tables.items():
        lines += ["", f"## {title}", *render_table(header, rows)] if rows else []
    return "\n".join(lines) + "\n"


def _describe_latest(results: Sequence[Result]) -> str:
    if not results:
        return "Nothing has run."
    last, hours = max(results, key=lambda one: one.at), sum(one.seconds for one in results) / 3600
    first = min(results, key=lambda one: one.at)
    return (
        f"The shards took {hours:.0f} hours. The oldest result is from {first.at[:10]}, at commit {first.commit}. "
        f"The latest ran on {last.at[:10]}, at commit {last.commit}."
    )


def _summarize(title: str, names: Sequence[str], results: Mapping[str, Result]) -> tuple[str, ...]:
    rows = [(one.passed, len(one.failed), sum(one.not_run.values())) for name in names if (one := results.get(name))]
    counts = [f"{sum(column):,}" for column in zip(*rows, strict=True)] or ["", "", ""]
    return title, f"{len(rows)} of {len(names)}", *counts


def _describe(name: str, result: Result) -> tuple[str, ...]:
    minutes = f"{result.seconds / 60:.0f}{' (too long)' if result.seconds > LIMIT_S else ''}"
    total = result.passed + len(result.failed) + sum(result.not_run.values())
    return f"`{name}`", result.commit, result.at[:10], minutes, f"{result.passed:,} of {total:,}"
