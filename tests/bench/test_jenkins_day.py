"""An idle day of Jenkins, against an earlier version. No Jenkins runs here: see README.md, Method."""

import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.bench.bench_lab import NOISE, Tell
from tests.support.earlier_commits import check_out
from tests.support.simulated_platforms import World, running
from thems_jobs import resources
from thems_jobs.clients.job_builder import read_definitions

CHECKOUT, EARLIER = Path(__file__).parents[2], "e0f8bbf7"
# Seen on Jenkins 2.568.1 with that version, for one idle build: CPU of controller and agent over that of the command,
# and the files and bytes that it kept.
JENKINS_PER_COMMAND, SEEN_FILES, SEEN_BYTES = (3.1 + 0.8) / 3.1, 496, 2.5e6
LIBRARY = ("src/**/*.groovy", "vars/*.groovy", "vars/*.txt", "resources/**/*")  # what pipeline-groovy-lib copies
OWN_SHARE = 0.1  # of those files and bytes were not the library
RUNS_PER_ROUTINE = 4 + 2 + 2 + 1 + 1 + 1 / 3  # on a platform that has everything
RUNS = 3


@pytest.fixture(scope="module")
def earlier(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return check_out(EARLIER, tmp_path_factory.mktemp("earlier"))


def count_builds(checkout: Path) -> float:
    """Return the builds that the timers start on an average day."""
    total = 0.0
    for path in (checkout / "jobs").glob("*.yaml"):
        for trigger in yaml.safe_load(path.read_text())[0].get("job", {}).get("triggers", []):
            minute, hour, _, _, weekday = trigger["timed"].split()
            first, _, last = hour.partition("-")
            hours = 24 if hour == "*" else int(last) - int(first) + 1 if last.isdigit() else hour.count(",") + 1
            total += 60 / int(minute.partition("/")[2] or 60) * hours / (1 if weekday == "*" else 7)
    return total


def test_builds_and_what_they_keep(earlier: Path, tell: Tell) -> None:
    before, after = count_builds(earlier), count_builds(CHECKOUT)
    library = [path for pattern in LIBRARY for path in resources.find_files(earlier, pattern)]
    script = max(len(job.xml) for job in read_definitions(resources.find_jobs_dir()).jobs)  # build.xml holds it
    files = after * max(SEEN_FILES - len(library), OWN_SHARE * SEEN_FILES) / (before * SEEN_FILES)
    size = after * (OWN_SHARE * SEEN_BYTES + script) / (before * SEEN_BYTES)
    tell(
        f"Jenkins: {after:.0f} builds a day = {after / before:.2f} × {before:.0f}, none with the library's "
        f"{len(library)} files; calculated, as if each kept a report: files {files:.3f} ×, bytes {size:.3f} ×"
    )
    assert (after / before <= 0.4, files <= 0.05, size <= 0.05) == (True, True, True)


def measure_cpu_s(line: list[str], directory: Path, environment: dict[str, str]) -> float:
    """Return the CPU seconds of the cheapest of some idle runs, with their child processes."""
    seconds = []
    for _ in range(RUNS):
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        done = subprocess.run(line, cwd=directory, env=environment, capture_output=True, text=True, check=False)
        seconds.append(sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before)
        assert (done.returncode, "Nothing to do" in done.stdout) == (0, True), done.stdout + done.stderr
    return min(seconds)


@pytest.mark.timeout(900)
def test_cpu(tmp_path: Path, earlier: Path, tell: Tell) -> None:
    if os.geteuid() != 0:
        pytest.skip("needs root for a network namespace")
    with running(World, CHECKOUT / "tests" / "support" / "fake_world.py", tmp_path) as world:
        provision = world.start("provision", "--yes")
        assert (provision.communicate(), provision.returncode)[1] == 0
        (tmp_path / "events.yaml").write_text("[]\n")
        checkout = tmp_path / "fetched-platform"
        subprocess.run(["git", "init", "-q", checkout], check=True)
        subprocess.run(
            ["git", "-c", "user.name=A", "-c", "user.email=a@b", "commit", "-qm", "A", "--allow-empty"],
            cwd=checkout,
            check=True,
        )
        environment = os.environ | {
            "THEMS_PLATFORM": str(world.layout.platform), "THEMS_FOLDER": "shop", "THEMS_FETCHED": "platform",
            "XDG_DATA_HOME": str(tmp_path), "XDG_STATE_HOME": str(tmp_path),
            "PATH": f"{tmp_path / 'bin'}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        }  # fmt: skip
        options = ["--yes", "--report-dir", str(tmp_path / "report")]
        one = [sys.executable, "-c", World.command, "scale", "--expire", *options]
        command_s = measure_cpu_s(one, tmp_path, environment | {"PYTHONPATH": str(earlier / "src")})
        launch = ["sh", str(resources.find_resource("bootstrap", "launch.sh")), "routine", "--once", *options]
        launch += ["--calendar", str(tmp_path / "events.yaml")]
        three_s = measure_cpu_s(launch, tmp_path, environment)
        assert (tmp_path / "report" / "message.txt").read_text() == "Nothing to do in 3 runs.\n"
        assert not list((tmp_path / "report").glob("*/report.json")), "an idle run's report is kept"
        with world.layout.platform.open("a") as file:
            file.write("jenkins: {skip: [event-calendar, return-to-baseline, warm-pool]}\n")
        alone_s = measure_cpu_s(launch, tmp_path, environment)
    forked_s, build_s, builds = (three_s - alone_s) / 3, JENKINS_PER_COMMAND * command_s, count_builds(CHECKOUT)
    day_s = builds * build_s + (builds - 144) * command_s + 144 * (alone_s + RUNS_PER_ROUTINE * forked_s)
    ratio = day_s / (count_builds(earlier) * (build_s + command_s))
    tell(
        f"Jenkins: an idle command takes {command_s:.2f} CPU seconds; the routine {alone_s:.2f}, and {forked_s:.2f} "
        f"for each command. Calculated for a day, with Jenkins' own share: {ratio:.2f} ×"
    )
    assert ratio <= 0.35 * NOISE
