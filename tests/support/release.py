"""`make release`: build and tag the version in pyproject.toml, if `make test-all` has passed on this code.

Exit codes: 0 tagged, 1 the build failed, 2 refused. It pushes nothing.
"""

import subprocess
import sys
import tomllib

from tests.support.results import PAGE, RESULTS, judge, read_results
from tests.support.run_all import identify_commit
from tests.support.sandbox import CHECKOUT
from tests.support.shards import list_shards


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=CHECKOUT, text=True).strip()


def list_refusals(version: str) -> list[str]:
    """Return a sentence for each reason why this checkout cannot be released."""
    shards, results, commit = list_shards(RESULTS.parent), read_results(), identify_commit()
    verdict, why = judge(shards, results)
    is_tested = all(results[one.name].commit == commit for one in shards if one.name in results)
    has_notes = f"## {version}" in (CHECKOUT / "CHANGELOG.md").read_text().splitlines()
    page = PAGE.relative_to(CHECKOUT)
    reasons = {
        "There are uncommitted files. Commit them, also the test results: see git status.": git("status", "--short"),
        f"The tag v{version} exists. Raise the version in pyproject.toml.": git("tag", "--list", f"v{version}"),
        f'CHANGELOG.md has no heading "## {version}". Add the release notes.': not has_notes,
        f"make test-all has not passed. {why} See {page}, and run it.": verdict != "Passed",
        f"make test-all passed on other code than {commit}. Run it again.": verdict == "Passed" and not is_tested,
    }
    return [sentence for sentence, applies in reasons.items() if applies]


def main() -> int:
    """Return the exit code."""
    version = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]["version"]
    if refusals := list_refusals(version):
        print(*refusals, "Nothing was built or tagged.", sep="\n", file=sys.stderr)
        return 2
    if subprocess.call(["make", "--no-print-directory", "package"], cwd=CHECKOUT):
        print("make package has failed, so nothing was tagged.", file=sys.stderr)
        return 1
    git("tag", "--annotate", f"v{version}", "--message", f"thems-jobs {version}")
    print(f"v{version} is tagged, and its files are in dist/. To publish it: git push origin v{version}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
