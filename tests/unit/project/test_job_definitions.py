"""The job definitions in jobs/, compared with golden XML files. `make golden` rewrites those files."""

import os
import re
import subprocess
import sys
from functools import cache
from pathlib import Path
from xml.etree import ElementTree as Xml

import pytest

from thems_jobs import resources
from thems_jobs.clients.job_builder import read_definitions
from thems_jobs.core.jenkins.definitions import MARKER, Definition, Definitions
from thems_jobs.core.jenkins.job_xml import read_xml
from thems_jobs.core.jenkins.pipeline import Setup

ROOT = Path(__file__).parents[3]
GOLDEN = ROOT / "tests" / "golden" / "jobs"
WRITE = os.environ.get("GOLDEN") == "write"  # set by `make golden`
PROPERTIES = "properties/org.jenkinsci.plugins.workflow.job.properties."
JOBS = {
    "scale-for-event": (["SHOPPERS", "WEB", "DB", "UNTIL", "EVENT", "REASON", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "load-test": (["MAX_P95", "MAX_ERRORS", "SCENARIO", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "provision": (["TIERS", "EXCLUDE_NODE", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "redeploy-machine": (["MACHINE", "EXCLUDE_NODE", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "os-rollback": (["TIERS", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "os-upgrade": ([], "H 2 * * *", "PERFORMANCE_OPTIMIZED"),
    "return-to-baseline": ([], "", "PERFORMANCE_OPTIMIZED"),
    "warm-pool": ([], "", "PERFORMANCE_OPTIMIZED"),
    "event-calendar": ([], "", "PERFORMANCE_OPTIMIZED"),
    "backup": (["NOW"], "H 0,1,5 * * *", "PERFORMANCE_OPTIMIZED"),
    "daily-report": (["DAY", "EVENT"], "H 5 * * *", "PERFORMANCE_OPTIMIZED"),
    "zabbix-sync": ([], "", "PERFORMANCE_OPTIMIZED"),
    "certificate": ([], "H 4 * * *", "PERFORMANCE_OPTIMIZED"),
    "store-replicate": (["MAX_DELETE", "FROM_REPLICA", "DRY_RUN"], "", "PERFORMANCE_OPTIMIZED"),
    "restore-test": ([], "H 6-9 * * 0", "PERFORMANCE_OPTIMIZED"),
    "restore": (["TO", "BEFORE", "BACKUP", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "galera-health": ([], "", "PERFORMANCE_OPTIMIZED"),
    "hourly-update": ([], "H * * * *", "PERFORMANCE_OPTIMIZED"),
    "wordpress-update": (["DRY_RUN", "ACCEPT_VISUAL_CHANGES", "FORCE"], "", "MAX_SURVIVABILITY"),
    "wordpress-rollback": (["DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "maintenance": (["STATE"], "", "PERFORMANCE_OPTIMIZED"),
    "routine": ([], "H/10 * * * *", "PERFORMANCE_OPTIMIZED"),
    "incident": (["DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "staging": (["ACTION", "BRANCH", "UNTIL", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "tamper": (["ACCEPT"], "", "PERFORMANCE_OPTIMIZED"),
    "galera-recover": (["BOOTSTRAP", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "template-build": (["TIERS", "FORCE", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "accept-host-keys": (["MACHINES", "DRY_RUN"], "", "MAX_SURVIVABILITY"),
    "diagnose": (["COMMAND", "ARGUMENT", "MACHINE", "SINCE"], "", "PERFORMANCE_OPTIMIZED"),
    "purge": ([], "", "PERFORMANCE_OPTIMIZED"),
    "jobs-sync": (["APPLY"], "H H(2-5) * * *", "PERFORMANCE_OPTIMIZED"),
}  # parameters, trigger, durability

VARIABLES = {
    "THEMS_FOLDER": "shop", "THEMS_PLATFORM_REPOSITORY": "https://git.example.com/shop/platform.git",
    "THEMS_PLATFORM_BRANCH": "main", "THEMS_PLATFORM_DIRECTORY": "it's $HOME \\u0041/",
    "THEMS_REPOSITORY": "https://git.example.com/shop/thems-jobs.git", "THEMS_PACKAGE_VERSION": "v1",
}  # fmt: skip
RUN_BY_GROOVY_TESTS = ("backup", "routine", "scale-for-event")  # the other golden files omit the steps


@cache
def rendered() -> Definitions:
    return read_definitions(resources.find_jobs_dir(), Setup(VARIABLES, "shop", "Europe/Warsaw"))


def job(name: str) -> Xml.Element:
    return read_xml(next(job.xml for job in rendered().jobs if job.source == name))


def test_every_job_is_defined_and_valid() -> None:
    assert rendered().broken == {}
    assert rendered().folder.name == "shop"
    assert [job.name for job in rendered().jobs] == sorted(f"shop/{name}" for name in JOBS)


@pytest.mark.parametrize("definition", [rendered().folder, *rendered().jobs], ids=lambda job: job.source)
def test_the_xml_is_the_golden_one(definition: Definition) -> None:
    path = GOLDEN / f"{definition.source}.xml"
    xml = definition.xml
    if definition.source not in RUN_BY_GROOVY_TESTS:
        xml = re.sub(r"(?s)(\n\}\n)\nvoid .*(?=</script>)", r"\1…", xml)
    if WRITE:
        path.write_text(xml, encoding="utf-8")
    assert path.exists(), "there is no golden file: review the XML and run: make golden"
    assert xml == path.read_text(encoding="utf-8"), "review the difference; if it is intended, run: make golden"


def test_no_golden_file_is_left_over() -> None:
    assert {path.stem for path in GOLDEN.glob("*.xml")} == {"folder", *JOBS}


def test_jenkins_job_builder_itself_renders_all_of_them_offline(tmp_path: Path) -> None:
    line = [sys.executable, "-W", "ignore", "-m", "jenkins_jobs", "test", "--config-xml", "-o", str(tmp_path), "jobs"]
    ended = subprocess.run(line, cwd=ROOT, capture_output=True, text=True, check=False, timeout=60)
    assert ended.returncode == 0, ended.stderr
    made = {str(path.parent.relative_to(tmp_path)) for path in tmp_path.rglob("config.xml")}
    assert made == {"shop", *(f"shop/{name}" for name in JOBS)}


@pytest.mark.parametrize("name", JOBS)
def test_a_job_is_as_the_contract_says(name: str) -> None:
    root, (parameters, trigger, durability) = job(name), JOBS[name]
    assert [entry.findtext("name") for entry in root.findall(".//parameterDefinitions/*")] == parameters
    assert [entry.findtext("description", "")[-1:] for entry in root.findall(".//parameterDefinitions/*")] == [
        "." for _ in parameters
    ], "every parameter is explained, in sentences"
    assert [spec.text for spec in root.findall(".//hudson.triggers.TimerTrigger/spec")] == (
        [f"TZ=Europe/Warsaw\n{trigger}"] if trigger else []
    )
    assert root.findtext(f"{PROPERTIES}DurabilityHintJobProperty/hint") == durability
    one_at_a_time = root.find(f"{PROPERTIES}DisableConcurrentBuildsJobProperty") is not None
    assert one_at_a_time != ("DRY_RUN" in parameters or name == "routine"), (
        "a plan that awaits approval must not block other builds"
    )
    assert int(root.findtext(".//jenkins.model.BuildDiscarderProperty/strategy/daysToKeep", "-1")) > 0
    script, step = root.findtext("definition/script", ""), re.sub(r"-(.)", lambda found: found[1].upper(), name)
    assert (script.count(f"{step}("), script.count("void themsJob("), "@Library" in script) == (2, 1, False)
    assert root.findtext("definition/sandbox") == "true"
    assert root.findtext("disabled") == "false"
    found = MARKER.search(root.findtext("description", ""))
    assert found
    assert found.group(1) == name


@pytest.mark.parametrize("name", JOBS)
def test_every_cron_has_an_h(name: str) -> None:
    specs = [spec.text or "" for spec in job(name).iter("spec")]
    assert all(spec.splitlines()[-1].startswith("H") for spec in specs), (
        "or all controllers' jobs start in the same second"
    )


@pytest.mark.parametrize("name", JOBS)
def test_the_jenkinsfile_is_there_and_declares_nothing_of_the_job(name: str) -> None:
    """Properties that a Jenkinsfile declares are written into the job, which causes drift after every build."""
    text = (ROOT / "jobs" / f"{name}.Jenkinsfile").read_text()
    code = re.sub(r"(?m)^\s*(//|\*|/\*).*$", "", text)
    declared = re.findall(
        r"\b(properties\s*\(|parameters\s*\{|triggers\s*\{|buildDiscarder|disableConcurrentBuilds)", code
    )
    assert declared == []
