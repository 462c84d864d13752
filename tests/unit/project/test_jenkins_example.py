"""The example Jenkins controller provides all that the steps and jobs need, and contains no secret."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.platform_files import fields
from thems_jobs import resources

CHECKOUT = Path(__file__).parents[3]
TEXT = resources.find_resource("jenkins", "casc.yaml").read_text()
STEP = (CHECKOUT / "vars" / "themsJob.groovy").read_text()
PIPELINES = [*sorted((CHECKOUT / "jobs").glob("*.Jenkinsfile")), CHECKOUT / "Jenkinsfile"]
# The Configuration as Code root elements that the plugins in plugins.txt provide, and their keys used here.
KNOWN = {
    "jenkins": {
        "authorizationStrategy", "globalNodeProperties", "nodes", "numExecutors", "primaryView", "securityRealm",
        "systemMessage", "views",
    },
    "credentials": {"system"},
    "unclassified": {"location", "timestamper"},
}  # fmt: skip


@pytest.fixture(scope="module")
def controller() -> dict[str, Any]:
    loaded: dict[str, Any] = yaml.safe_load(TEXT)
    return loaded


def test_only_keys_that_the_plugins_know_are_used(controller: dict[str, Any]) -> None:
    assert controller.keys() == KNOWN.keys()
    for root, parts in KNOWN.items():
        assert controller[root].keys() <= parts
    for node in controller["jenkins"]["nodes"]:
        assert node["permanent"].keys() == {"name", "labelString", "mode", "numExecutors", "remoteFS", "launcher"}


def test_every_credential_that_a_pipeline_names_exists(controller: dict[str, Any]) -> None:
    (domain,) = controller["credentials"]["system"]["domainCredentials"]
    files = [each["file"] for each in domain["credentials"]]
    assert all(each.keys() == {"id", "scope", "fileName", "description", "secretBytes"} for each in files)
    named = {*bound(controller).values()}
    for pipeline in PIPELINES:
        named |= set(re.findall(r"THEMS_\w+_FILE: '([^']+)'", pipeline.read_text()))
    assert named == {each["id"] for each in files}


def bound(controller: dict[str, Any]) -> dict[str, str]:
    """Return the credentials that all jobs get, by variable."""
    (variables,) = controller["jenkins"]["globalNodeProperties"]
    text = next(str(each["value"]) for each in variables["envVars"]["env"] if each["key"] == "THEMS_SECRETS")
    return dict(re.findall(r"(\S+)=(\S+)", text))


def test_the_jobs_get_every_secret_that_a_platform_file_can_name(controller: dict[str, Any]) -> None:
    """The exception is the password that the first update creates."""
    assert bound(controller).keys() == {mark.variable for _, mark in fields() if mark and mark.label} - {""}
    usual = resources.find_resource("jenkins", "secrets.txt").read_text().split()
    assert {*usual} <= {f"{name}={credential}" for name, credential in bound(controller).items()}


def test_every_secret_is_read_from_a_file() -> None:
    values = re.findall(r"(?:password|secretBytes): (.*)", TEXT)
    assert values
    assert all(re.fullmatch(r'"\$\{readFile(Base64)?:/etc/jenkins/secrets/[\w-]+\}"', value) for value in values)


def test_labels_and_variables_are_those_of_the_steps(controller: dict[str, Any]) -> None:
    assert {node["permanent"]["labelString"] for node in controller["jenkins"]["nodes"]} == set(
        re.findall(r"node\(env.THEMS_AGENT \?: '([^']+)'\)", STEP)
    )
    variables = set(re.findall(r"key: (THEMS_\w+)", TEXT))
    assert variables <= set(re.findall(r"THEMS_\w+", STEP)) | {"THEMS_PLATFORM", "THEMS_CALENDAR", "THEMS_JENKINS_USER"}


def test_the_view_shows_the_jobs(controller: dict[str, Any]) -> None:
    (view,) = (each["list"] for each in controller["jenkins"]["views"] if "list" in each)
    defaults = (CHECKOUT / "jobs" / "defaults.yaml").read_text()
    folder = re.search(r"jenkins-folder: (\S+)", defaults)
    assert folder
    assert re.fullmatch(view["includeRegex"], f"{folder[1]}/scale-for-event")
