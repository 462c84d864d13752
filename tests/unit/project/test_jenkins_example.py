"""The controller's configuration provides all that the steps and jobs need, and contains no secret."""

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import yaml

from tests.support.platform_files import fields, whole_example
from thems_jobs import resources
from thems_jobs.config.jenkins_files import build_jenkins_files, get_credential_id
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.schema.jenkins import JenkinsConfig

CHECKOUT = Path(__file__).parents[3]
TEXT = resources.find_resource("jenkins", "casc.yaml").read_text()
JENKINS: dict[str, Any] = yaml.safe_load(TEXT)["jenkins"]


def test_a_platform_gets_its_own_names_and_only_the_credentials_that_it_uses(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(whole_example().replace("/etc/thems-jobs/", "secrets/"))
    config = JenkinsConfig(url="https://ci.shop.test/", user="robot", folder_name="my-shop")
    whole = replace(read_platform(tmp_path / "platform.yaml", {}), jenkins=config)
    text = build_jenkins_files(whole)["casc.yaml"]
    assert "thems-store-key" in text
    assert "thems-store-key" not in build_jenkins_files(replace(whole, store=None))["casc.yaml"]
    assert str(tmp_path) not in text
    loaded = yaml.safe_load(text)
    assert loaded["unclassified"]["location"]["url"] == config.url
    assert [user["id"] for user in loaded["jenkins"]["securityRealm"]["local"]["users"]] == ["admin", "robot"]
    for role in loaded["jenkins"]["authorizationStrategy"]["roleBased"]["roles"]["items"]:
        matches = [name for name in ("my-shop", "my-shop/a", "my-shop2", "shop") if re.fullmatch(role["pattern"], name)]
        assert matches == ["my-shop", "my-shop/a"]
    assert re.fullmatch(loaded["jenkins"]["views"][1]["list"]["includeRegex"], "my-shop/provision")


def test_the_guide_for_a_controller_in_use_grants_what_the_file_for_a_new_one_does() -> None:
    assert TEXT.startswith("# FOR A NEW CONTROLLER ONLY.")
    page = (CHECKOUT / "docs" / "getting-started" / "jenkins.md").read_text()
    section = page.split("### A controller that is in use\n")[1].split("### A new controller")[0]
    roles = JENKINS["authorizationStrategy"]["roleBased"]["roles"]["items"]
    granted = {permission for role in roles for permission in role["permissions"]}
    assert {*re.findall(r"\b[A-Z]\w+/[A-Z]\w+", section)} == granted | {"Overall/Read"}
    assert f"{sum(node['permanent']['numExecutors'] for node in JENKINS['nodes'])} executors" in section


def test_credentials_keep_their_documented_ids() -> None:
    page = (CHECKOUT / "docs" / "reference" / "environment.md").read_text()
    for variable in {mark.variable for _, mark in fields() if mark and mark.label} - {""}:
        assert re.search(rf"`{variable}` \|.*\| `{get_credential_id(variable)}` \|", page), variable


def test_every_secret_is_read_from_a_file() -> None:
    values = re.findall(r"(?:password|secretBytes): (.*)", TEXT)
    assert values
    assert all(re.fullmatch(r'"\$\{readFile:/etc/jenkins/secrets/[\w-]+\}"', value) for value in values)


def test_who_presses_or_approves_can_change_no_job_and_read_no_secret() -> None:
    roles = {role["name"]: role for role in JENKINS["authorizationStrategy"]["roleBased"]["roles"]["items"]}
    assert {*roles["press"]["permissions"]} < {*roles["approve"]["permissions"]}
    assert {*roles["approve"]["permissions"]} == {"Job/Read", "Job/Build", "Job/Cancel"}
    variables = {each["key"]: each["value"] for each in JENKINS["globalNodeProperties"][0]["envVars"]["env"]}
    assert variables["THEMS_APPROVERS"], "if it is empty, all who may press may approve"
    assert [node["permanent"]["labelString"] for node in JENKINS["nodes"]] == [
        "thems-jobs",
        variables["THEMS_SCHEDULED_AGENT"],
    ]


def test_every_plugin_is_pinned() -> None:
    lines = resources.find_resource("jenkins", "plugins.txt").read_text().splitlines()
    assert [line for line in lines if not re.fullmatch(r"#.*|[a-z-]+:\d[\w.]*", line)] == []


def test_buttons_and_schedules_have_separate_views() -> None:
    views = {each["list"]["name"]: each["list"]["includeRegex"] for each in JENKINS["views"] if "list" in each}
    for path in (CHECKOUT / "jobs").glob("*.yaml"):
        if path.stem not in ("defaults", "folder"):
            shown = [name for name, pattern in views.items() if re.fullmatch(pattern, f"shop/{path.stem}")]
            assert shown == ["Schedules" if "timed:" in path.read_text() else "Buttons"], path.stem
