"""Every reference of a refusal or an error has a runbook, and every runbook has a reference."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from tests.support.sources import SOURCE, nodes
from thems_jobs.core.monitoring.templates import build_export, list_triggers
from thems_jobs.core.plan import Action, get_timeout_reference
from thems_jobs.core.planners.gate_registry import GATES

ROOT = Path(__file__).parents[3]
FIRST = {
    "Condition",
    "_check_each_member",
    "Refusal",
    "Refused",
    "UsageError",
    "ThemsError",
}  # the reference is their first argument
LAST = {"Unreachable", "StepFailed", "translate_error"}  # the reference is their last one
BY_ENDING = {"-failed": [Action.BAKE, Action.SEAL]}
SECTIONS = ("## Diagnose", "## Fix", "## What happens next")
INDEX = ROOT / "docs" / "runbooks" / "README.md"
PAGES = sorted(set(INDEX.parent.glob("*.md")) - {INDEX})


@cache
def references() -> set[str]:
    """Return every reference that the sources (but the lab's) can produce."""
    found = {get_timeout_reference(action) for action in Action if action.startswith("await-")}
    found |= {tag["value"] for one in list_triggers(build_export()) for tag in one["tags"] if tag["tag"] == "runbook"}
    for path in SOURCE.rglob("*.py"):
        if "lab" in path.parts:
            continue
        for node in nodes(path):
            if isinstance(node, ast.Call):
                found |= {text for value in given(node) for text in texts(value)}
            if isinstance(node, ast.FunctionDef) and node.name == "__init__" and path.name == "errors.py":
                found |= {text for value in node.args.defaults for text in texts(value) if text}
    return found


def given(call: ast.Call) -> list[ast.expr]:
    """Return the arguments of a call that may be a reference."""
    name = call.func.id if isinstance(call.func, ast.Name) else getattr(call.func, "attr", "")
    by_name = [keyword.value for keyword in call.keywords if keyword.arg == "reference"]
    if name in FIRST and call.args:
        return [*by_name, call.args[0]]
    if name in LAST and len(call.args) == 4:
        return [*by_name, call.args[3]]
    inherited = isinstance(call.func, ast.Attribute) and call.func.attr == "__init__" and call.args
    return [*by_name, call.args[0]] if inherited else by_name


def texts(value: ast.expr) -> list[str]:
    """Return the references that an expression can produce. An f-string starts with the action that failed."""
    if isinstance(value, ast.Constant):
        return [str(value.value)]
    if isinstance(value, ast.JoinedStr) and isinstance(value.values[-1], ast.Constant):
        ending = str(value.values[-1].value)
        return [f"{action}{ending}" for action in BY_ENDING[ending]]
    return []


def test_every_reference_has_a_page_and_every_page_a_reference() -> None:
    pages = {page.stem for page in PAGES}
    used = references()
    assert len(used) > 30, "this test finds too few references"
    assert used - pages == set(), "references without a page in docs/runbooks"
    assert pages - used == set(), "pages that no refusal or error leads to"


def test_every_trigger_says_what_customers_notice_and_has_an_action_and_a_runbook() -> None:
    triggers = [*list_triggers(build_export(runbook_url="https://docs.example/{name}/"))]
    assert len(triggers) > 30, "this test finds too few triggers"
    for trigger in triggers:
        tags = {tag["tag"]: tag["value"] for tag in trigger["tags"]}
        assert trigger["event_name"].startswith(("Customers ", "{{ITEM.VALUE}")), trigger["name"]
        assert tags["action"]
        assert trigger["url"] == f"https://docs.example/{tags['runbook']}/"


def test_references_are_kebab_case() -> None:
    assert [ref for ref in references() if not re.fullmatch(r"[a-z]+(-[a-z0-9]+)*", ref)] == []


def test_every_gate_of_the_report_is_one_that_can_close() -> None:
    assert set(GATES) - references() == set()


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_a_page_says_what_to_do(page: Path) -> None:
    text = page.read_text()
    assert text.startswith(f"# {page.stem}: ")
    assert [section for section in SECTIONS if section not in text] == []


def test_the_index_lists_every_page_once_with_its_title() -> None:
    listed = re.findall(r"^- \[([^]]+)\]\(\1\.md\): (.+)$", INDEX.read_text(), re.MULTILINE)
    assert sorted(f"# {name}: {title}" for name, title in listed) == sorted(
        page.read_text().splitlines()[0] for page in PAGES
    )
