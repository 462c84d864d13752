"""`make test-all` on a small project: it continues, and never reports green for what did not run."""

import os
import re
import shutil
import signal
import subprocess
import sys
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

import pytest

from tests.lab.stages import find_snapshots
from tests.support import woocommerce
from tests.support.results import PAGE, match_claims, read_results
from tests.support.run_all import is_selected
from tests.support.sandbox import CHECKOUT
from tests.support.shards import EXTERNAL, SPLITS, list_shards
from tests.support.waiting import eventually

SUPPORT = ("__init__", "markdown", "release", "results", "run_all", "sandbox", "shards", "woocommerce")
COPIED = (".gitignore", "pyproject.toml", "tests/__init__.py", "tests/conftest.py")
PASSES = "def test_it(): pass"
WAITS_ONCE = """import pathlib, time
def test_it(request):
    request.addfinalizer(pathlib.Path(".cache/cleaned").touch)
    if not (began := pathlib.Path(".cache/began")).exists():
        began.touch()
        time.sleep(600)
"""
AWAITS_RELEASE = """import pathlib, time
def test_it():
    pathlib.Path(".cache/began").touch(exist_ok=False)
    while not pathlib.Path(".cache/released").exists():
        time.sleep(0.1)
"""
CLEANS_SLOWLY = """import pathlib, time
def reach(stage, seconds):
    pathlib.Path(".cache", stage).touch()
    time.sleep(seconds)
def test_it(request):
    request.addfinalizer(lambda: (reach("cleaning", 2), reach("cleaned", 0)))
    reach("began", 600)
"""


@dataclass
class Project:
    folder: Path

    def commit(self, **tests: str) -> None:
        for name, text in tests.items():
            (self.folder / f"tests/lab/test_{name}.py").write_text(text)
        script = "git init -q && git add . && git -c user.name=a -c user.email=a@example.com commit -qm tests"
        subprocess.run(["sh", "-c", script], cwd=self.folder, check=True)

    def unpack(self, version: str) -> None:
        headers = (f"$wp_version = '{version}';", f" * Version: {version}", f"Version:      {version}")
        for (name, file), header in zip(woocommerce.COMPONENTS.items(), headers, strict=True):
            (path := self.folder / ".cache" / name / file).parent.mkdir(parents=True, exist_ok=True)
            path.write_text(f"\n{header}\n")

    def start(self, *words: str, **variables: str) -> "subprocess.Popen[str]":
        return subprocess.Popen(
            [sys.executable, "-m", "tests.support.run_all", *words], cwd=self.folder, text=True,
            env=os.environ | {"WOOCOMMERCE": ".cache"} | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip

    def run(self, code: int, *words: str, **variables: str) -> str:
        with self.start(*words, **variables) as process:
            said, _ = process.communicate()
        assert process.returncode == code, said
        return said

    @property
    def page(self) -> str:
        return (self.folder / "docs/reference/test-results.md").read_text()


@pytest.fixture
def project(tmp_path: Path) -> Project:
    for folder in ("tests/lab", "tests/support", "docs/reference"):
        (tmp_path / folder).mkdir(parents=True)
    for file in (*COPIED, *(f"tests/support/{name}.py" for name in SUPPORT)):
        shutil.copy(CHECKOUT / file, tmp_path / file)
    (project := Project(tmp_path)).unpack("1.0")
    return project


def test_every_test_file_is_in_a_shard() -> None:
    tests = CHECKOUT / "tests"
    paths = {CHECKOUT / word for shard in list_shards(tests) for word in shard.arguments if word.startswith("tests/")}
    assert [path for path in paths if not path.exists()] == []
    assert {tests / path for path in SPLITS} <= paths
    left = [file for file in tests.rglob("test_*.py") if paths.isdisjoint({file, *file.parents})]
    assert {file.parent.name for file in left} == set(EXTERNAL)


def test_a_release_needs_a_complete_green_run_on_its_own_code(project: Project) -> None:
    def release(code: int) -> str:
        author = {"GIT_COMMITTER_NAME": "a", "GIT_COMMITTER_EMAIL": "a@example.com"}
        done = subprocess.run(
            [sys.executable, "-m", "tests.support.release"], cwd=project.folder, env=os.environ | author,
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    (project.folder / "Makefile").write_text("package:\n\tmv .cache/buildable .cache/built\n")
    (project.folder / "CHANGELOG.md").write_text(f"## {version('thems-jobs')}\n")
    project.commit(a=PASSES)
    assert "1 of 1 shards have no result" in release(2)
    project.run(0)
    assert "uncommitted" in release(2)
    project.commit(a=f"{PASSES} # changed")
    assert "on other code" in release(2)
    project.run(0)
    project.commit()
    assert "nothing was tagged" in release(1)
    (project.folder / ".cache" / "buildable").touch()
    assert "is tagged" in release(0)
    assert (project.folder / ".cache" / "built").exists()
    assert f"The tag v{version('thems-jobs')} exists" in release(2)


def test_a_stopped_run_cleans_up_and_continues_with_the_same_shard(project: Project) -> None:
    project.commit(a=PASSES, b=WAITS_ONCE)
    with project.start() as first:
        eventually((project.folder / ".cache/began").exists, "the second shard does not start", 120)
        first.send_signal(signal.SIGTERM)
        assert "The same command continues" in first.communicate()[0]
    assert (project.folder / ".cache/cleaned").exists()
    assert "**Incomplete.** 1 passed, 0 failed, 0 not run. 1 of 2 shards have no result." in project.page
    assert "| `lab/test_b.py` | all | no result |" in project.page
    project.commit()  # only the results
    (project.folder / "all.log").write_text("from tee")
    assert "Shard 1 of 1: lab/test_b.py" in project.run(0)
    assert "**Passed.** 2 passed" in project.page

    (project.folder / "tests/lab/test_a.py").write_text("def test_it(): assert False")
    assert "Shard 1 of 1: lab/test_a.py" in project.run(1, "test_a")
    assert "**Failed.** 1 passed, 1 failed, 0 not run. The results are from 2 commits." in project.page


def test_a_second_interrupt_does_not_abort_the_cleanup(project: Project) -> None:
    project.commit(a=CLEANS_SLOWLY)
    with project.start() as run:
        for stage in ("began", "cleaning"):
            eventually((project.folder / ".cache" / stage).exists, f"the shard does not reach {stage}", 120)
            run.send_signal(signal.SIGINT)
        run.communicate(timeout=120)
    assert (run.returncode, (project.folder / ".cache/cleaned").exists()) == (130, True)


def test_a_killed_run_leaves_no_shard_running(project: Project) -> None:
    project.commit(a=WAITS_ONCE)
    with project.start() as run:
        eventually((project.folder / ".cache/began").exists, "the shard does not start", 120)
        run.kill()
        run.communicate(timeout=120)  # until pytest has closed the pipe too
    assert (project.folder / ".cache/cleaned").exists()


def test_killing_make_stops_the_run(project: Project) -> None:
    (recipe,) = (line for line in (CHECKOUT / "Makefile").read_text().splitlines() if "tests.support.run_all" in line)
    (project.folder / "Makefile").write_text(f"all:\n{recipe.replace('.venv/bin/python', sys.executable)}\n")
    project.commit(a=WAITS_ONCE)
    environment = os.environ | {"WOOCOMMERCE": ".cache", "MAKEFLAGS": "", "SHARDS": ""}
    with subprocess.Popen(["make"], cwd=project.folder, env=environment, stdout=subprocess.PIPE) as make:
        eventually((project.folder / ".cache/began").exists, "the shard does not start", 120)
        make.kill()
        make.communicate(timeout=120)  # until pytest has closed the pipe too
    assert (project.folder / ".cache/cleaned").exists()


def test_a_second_run_waits_for_a_running_shard_and_does_not_repeat_it(project: Project) -> None:
    project.commit(a=AWAITS_RELEASE)
    with project.start() as first:
        eventually((project.folder / ".cache/began").exists, "the shard does not start", 120)
        with project.start() as second:
            assert second.stdout
            is_waiting = any("Waiting for its result" in line for line in second.stdout)
            (project.folder / ".cache/released").touch()
            said = second.stdout.read()
        first.communicate()
    assert (is_waiting, first.returncode, second.returncode) == (True, 0, 0), said
    assert "It has passed meanwhile." in said


def test_a_shard_that_dies_has_failed(project: Project) -> None:
    project.commit(a="import os\ndef test_it(): os._exit(0)")
    project.run(1)
    assert "| `lab/test_a.py` | `pytest exited with 0 and wrote no report` |" in project.page


def test_a_shard_without_tests_has_failed(project: Project) -> None:
    project.commit(a=PASSES, b="")
    assert "lab/test_b.py: pytest exited with 5\n\nFailed: 1 passed, 1 failed" in project.run(1)


@pytest.mark.parametrize("end", ["raise KeyboardInterrupt", "pytest.exit('early', returncode=0)"])
def test_a_shard_whose_pytest_alone_is_interrupted_has_failed(project: Project, end: str) -> None:
    project.commit(a=f"import pytest\n{PASSES}\ndef test_next(): {end}")
    assert "Failed: 1 passed, 1 failed" in project.run(1)


def test_a_shard_that_leaves_a_file_in_the_checkout_has_failed(project: Project) -> None:
    project.commit(a="import pathlib\ndef test_it(): pathlib.Path('plan.txt').touch()")
    project.run(1)
    assert "the checkout changed during the shard" in project.page


def test_the_environment_cannot_deselect_a_failing_test(project: Project) -> None:
    project.commit(a=f"{PASSES}\ndef test_red(): assert False")
    assert "PYTEST_ADDOPTS is ignored" in project.run(1, PYTEST_ADDOPTS="-k test_it")


def test_a_shard_that_lacked_a_precondition_is_incomplete_and_runs_again(project: Project) -> None:
    project.commit(a=f"import os, pytest\n{PASSES}\ndef test_go(): os.getenv('HAS_GO') or pytest.skip('needs Go')")
    assert "Some tests lacked a precondition." in project.run(3)
    assert "| `lab/test_a.py` | 1 | needs Go |" in project.page
    assert "Passed: 2 passed" in project.run(0, HAS_GO="1")


def test_the_page_names_a_test_that_passed_only_on_a_retry(project: Project) -> None:
    flaky = "@pytest.mark.load_sensitive(reason='load')\ndef test_flaky(tries=[1, 0]): assert tries.pop()"
    project.commit(a=f"import pytest\n{PASSES}\n{flaky}")
    assert "Passed: 2 passed" in project.run(0)
    assert "| `lab/test_a.py` | `test_flaky` |" in project.page.partition("## Passed on a retry")[2]
    assert "test_it" not in project.page


def test_a_rerun_does_not_hide_a_failure_on_the_same_commit(project: Project) -> None:
    project.commit(a="import os\ndef test_flaky(): assert os.getenv('LUCKY')")
    project.run(1)
    project.run(1)
    assert "## Passed on a retry" not in project.page
    project.run(0, LUCKY="1")
    assert project.page.partition("## Passed on a retry")[2].count("`test_flaky`") == 1
    project.commit(a="def test_flaky(): pass")
    project.run(0)
    assert "test_flaky" not in project.page


def test_the_page_shows_what_a_failed_benchmark_measured(project: Project) -> None:
    project.commit(a="def test_it(record_testsuite_property): record_testsuite_property('measured', '2 s'); assert 0")
    project.run(1)
    assert "| `lab/test_a.py` | 2 s |" in project.page


def test_without_woocommerce_the_run_is_incomplete(project: Project) -> None:
    project.commit(a=f"import pytest\n{PASSES}\n@pytest.mark.woocommerce\ndef test_shop(): pass")
    assert "Incomplete: 1 passed, 0 failed, 1 not run. WooCommerce was missing." in project.run(3, WOOCOMMERCE="")
    assert "Passed: 2 passed" in project.run(0)


def test_a_result_stands_only_for_its_woocommerce(project: Project) -> None:
    """Some tests fall back to the lab's small shop, so a skip is not the only sign."""
    project.commit(a=PASSES)
    assert "Incomplete: 1 passed, 0 failed, 0 not run. WooCommerce was missing." in project.run(3, WOOCOMMERCE="")
    assert "Shard 1 of 1" in project.run(0)
    assert "Shard 1 of 1" not in project.run(0)
    project.unpack("1.1")
    assert "Shard 1 of 1" in project.run(0)
    assert "wordpress 1.1, woocommerce 1.1, storefront 1.1" in (project.folder / "tests/results.json").read_text()


def test_the_page_credits_woocommerce_only_to_shards_that_use_it(project: Project) -> None:
    marked = "import pytest\n@pytest.mark.woocommerce\n"
    project.commit(a=PASSES, b=f"{marked}{PASSES}", c=f"{marked}def test_it(): pytest.skip('needs root')")
    project.run(3)
    credited = [line for line in project.page.splitlines() if "woocommerce 1.0" in line]
    assert credited == ["| `lab/test_b.py` | wordpress 1.0, woocommerce 1.0, storefront 1.0 |"]


def test_bad_input_is_explained(project: Project) -> None:
    project.commit(a=PASSES)
    (project.folder / "tests/results.json").write_text("{\n<<<<<<< HEAD")
    assert "results.json:2 is not JSON" in project.run(2)
    for damaged in (b"[]", b'{"unit": {"commit": "x"}}', b"\xff"):
        (project.folder / "tests/results.json").write_bytes(damaged)
        assert "results.json has no results by shard" in project.run(2)
    (project.folder / ".cache/storefront/style.css").unlink()
    mistakes = project.run(2, "tset")
    assert "no shard matches tset" in mistakes
    assert "storefront has no style.css" in mistakes


@pytest.mark.parametrize(
    ("word", "name"),
    [
        ("./tests/lab/test_real_guest.py", "lab/test_real_guest.py"), ("unit/project/test_terms.py", "unit"),
        ("tests/lab/test_real_guest.py", "lab/test_real_guest.py"),
        ("fault_matrix.py:1", "lab/test_fault_matrix.py:1/13"),
    ],
)  # fmt: skip
def test_a_path_selects_its_shard(word: str, name: str) -> None:
    assert [shard.name for shard in list_shards(CHECKOUT / "tests") if is_selected(shard, word)] == [name]


def test_the_readme_claims_no_more_than_the_page() -> None:
    assert "**Passed.**" in PAGE.read_text() or "not yet fully passed" in (CHECKOUT / "README.md").read_text()


def test_the_readme_calls_nightly_only_what_has_passed() -> None:
    passed = {name for name, one in read_results().items() if one.has_passed}
    claims = match_claims(list_shards(CHECKOUT / "tests"))
    proven = tuple(f"| {claim.split()[0]}" for claim, names in claims.items() if names and passed.issuperset(names))
    rows = [row for row in (CHECKOUT / "README.md").read_text().splitlines() if row.startswith("| ")]
    assert [row for row in rows if "nightly" in row.lower() and not row.startswith(proven)] == []


def test_the_readme_names_only_a_woocommerce_that_has_run_on_vms() -> None:
    shards = [one.name for one in list_shards(CHECKOUT / "tests") if one.uses_woocommerce(CHECKOUT)]
    on_vms = [one for name, one in read_results().items() if name in shards and name.startswith("lab/")]
    ran = [one.releases for one in on_vms if one.has_passed]
    named = re.findall(r"(?:WordPress|WooCommerce) \d[\d.]*\d", (CHECKOUT / "README.md").read_text())
    assert named
    assert [release for release in named if f"{release.lower()}," not in str(ran)] == []


def test_snapshots_outlast_midnight_but_not_a_day_or_a_change(tmp_path: Path) -> None:
    hour_s, midnight = 3600, 20_000 * 86_400
    (built := find_snapshots(tmp_path, "source", midnight - hour_s)).mkdir()
    assert find_snapshots(tmp_path, "source", midnight + hour_s) == built
    assert find_snapshots(tmp_path, "source", midnight + 23 * hour_s) != built
    assert find_snapshots(tmp_path, "changed", midnight - hour_s) != built


def test_a_failure_is_explained_before_its_shard_ends(project: Project) -> None:
    project.commit(a=f"def test_red(): raise ValueError('the cause')\n{PASSES}")
    said = project.run(1)
    assert said.index("ValueError: the cause") < said.index("test_it PASSED")
