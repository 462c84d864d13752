"""The Jenkins steps and the command line fit together: commands, options, versions. tests/groovy runs the steps."""

import re
from pathlib import Path
from typing import Any

import click
import pytest
import typer
import yaml

from thems_jobs import __version__, resources
from thems_jobs.cli import SECTIONS, app, diagnose

CHECKOUT = Path(__file__).parents[3]
STEPS = sorted(path for path in (CHECKOUT / "vars").glob("*.groovy") if path.stem != "themsJob")
COMMAND = re.compile(
    r"'((?:scale|provision|os-upgrade|os-rollback|galera-health|jobs-sync|backup|restore-test|restore|wordpress-update|"
    r"wordpress-rollback|certificate|daily-report|zabbix-sync|store-replicate|warm-pool|maintenance|purge|"
    r"load-test|routine|galera-recover|incident|staging|tamper|template|accept-host-keys|diagnose)(?: \w+)?)'"
)
KEYS = re.compile(r"(?:\[|, |\n)\s*'?([a-z][\w-]*)'?:")


def options(command: str) -> set[str]:
    """Return the names that a command accepts in a parameters file."""
    found: Any = typer.main.get_command(app)
    for word in command.split():
        found = found.get_command(click.Context(found), word)
        assert found, command
    names = {option.removeprefix("--") for each in found.params for option in each.opts if option.startswith("--")}
    return names | {each.name for each in found.params if each.param_type_name == "argument"}


@pytest.mark.parametrize("step", STEPS, ids=lambda path: path.stem)
def test_a_step_passes_only_parameters_that_its_command_accepts(step: Path) -> None:
    text = step.read_text()
    commands = COMMAND.findall(text)
    assert commands, step
    passed = set(KEYS.findall(text.split("parameters:")[1])) - {"web", "db", "form"}
    for command in commands:
        assert {"report-dir", "started-by", "parameters"} <= options(command)
    assert passed <= set.union(*map(options, commands)), step
    if "approval: true" in text:
        assert {"dry-run", "detailed-exitcode", "expect-plan"} <= options(commands[0])


@pytest.mark.parametrize("step", STEPS, ids=lambda path: path.stem)
def test_a_step_names_the_fields_of_its_form(step: Path) -> None:
    text = step.read_text()
    form = dict(re.findall(r"'?(\w[\w ]*)'?: '([A-Z]+)'", text.partition("form: [")[2].partition("]")[0]))
    assert {option.split()[0] for option in form} <= options(COMMAND.findall(text)[0])
    assert set(form.values()) <= set(re.findall(r"params\.([A-Z_]+)", text))


@pytest.mark.parametrize("step", STEPS, ids=lambda path: path.stem)
def test_every_step_has_its_job(step: Path) -> None:
    job = re.sub(r"([A-Z])", lambda match: "-" + match[0].lower(), step.stem)
    assert (CHECKOUT / "jobs" / f"{job}.yaml").exists()
    assert f"{step.stem}(" in (CHECKOUT / "jobs" / f"{job}.Jenkinsfile").read_text()


# They set a platform up, open a shell or a tunnel, or run at a site that has no Jenkins yet.
FOR_A_TERMINAL = {"init", "up", "import", "fetch-binaries", "lab", "ssh", "wp", "db", "dashboard", "failover"}


def test_every_command_that_an_alert_a_form_or_a_runbook_names_can_be_started_in_jenkins() -> None:
    sources = ("docs/runbooks/*.md", "jobs/*.yaml", "src/thems_jobs/core/monitoring/*.py")
    text = " ".join(path.read_text() for pattern in sources for path in CHECKOUT.glob(pattern))
    known = {entry.split()[0] for entries in SECTIONS.values() for entry in entries}
    named = set(re.findall(r"thems-jobs\s+([a-z-]+)", text)) & known
    assert {"status", "galera-recover"} <= named
    startable = [*diagnose.COMMANDS, *(command for step in STEPS for command in COMMAND.findall(step.read_text()))]
    assert named - {command.split()[0] for command in startable} - FOR_A_TERMINAL == set()


def test_diagnose_offers_its_commands_with_options_that_they_have() -> None:
    (job,) = yaml.safe_load((CHECKOUT / "jobs" / "diagnose.yaml").read_text())
    assert job["job"]["parameters"][0]["choice"]["choices"] == [*diagnose.COMMANDS]
    for name, taken in diagnose.COMMANDS.items():
        command, _, flag = name.partition(" --")
        assert {flag, *(one[2:] for one in taken if one != diagnose.ARGUMENT)} - {""} <= options(command)


def test_the_library_has_the_version_of_the_package() -> None:
    assert resources.find_resource("version.txt").read_text() == __version__ + "\n"
    assert f'version = "{__version__}"' in (CHECKOUT / "pyproject.toml").read_text()
