"""Page cache hits in a multilingual shop, and the downloads of a returning visitor, vs. an earlier version.

POLYLANG names the plugin's folder; without it, a look-alike is used.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.bench.bench_lab import Tell
from tests.support.earlier_commits import check_out
from tests.support.look_alikes import LANGUAGES

pytestmark = pytest.mark.timeout(1200)

EARLIER = "e8cb9c3f"


def visit(checkout: Path, home: Path) -> dict[str, int]:
    """Return the counts of visits.py for a shop made from this checkout."""
    done = subprocess.run(
        [sys.executable, Path(__file__).with_name("visits.py"), home, LANGUAGES], stdout=subprocess.PIPE, text=True,
        env={**os.environ, "PYTHONPATH": f"{checkout}:{checkout / 'src'}"}, check=True,
    )  # fmt: skip
    counts: dict[str, int] = json.loads(done.stdout.splitlines()[-1])
    return counts


def test_pages_hit_the_cache_and_static_files_stay_in_the_browser(
    tmp_path_factory: pytest.TempPathFactory, tell: Tell
) -> None:
    earlier = check_out(EARLIER, tmp_path_factory.mktemp("earlier"))
    for name, checkout in {EARLIER: earlier, "now": Path(__file__).parents[2]}.items():
        seen = visit(checkout, tmp_path_factory.mktemp(name))
        tell(
            f"{name}: {seen['hits']} of {seen['views']} page views hit the cache. A day later, a visitor requests"
            f" {seen['requests']} of {seen['files']} static files again, and downloads {seen['downloads']}"
        )
    assert seen["hits"] >= 0.9 * seen["views"]
    assert seen["files"]
    assert not seen["downloads"]
