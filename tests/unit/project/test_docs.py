"""Every command and option that the documentation shows exists."""

import itertools
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer

from thems_jobs.cli import app
from thems_jobs.lab.cli import app as lab

ROOT = Path(__file__).parents[3]
PAGES = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", ROOT / "SECURITY.md", *sorted((ROOT / "docs").rglob("*.md"))]
SCRIPTS = [ROOT / "resources" / "demo.sh"]
COMMAND = re.compile(r"(?:^|`|\$ |: )(thems-jobs [a-z][^`\n]*|make [a-z-]+)(?:`|$)", re.MULTILINE)
PLACEHOLDER = {
    "TIER": "web",
    "NAME": "shop-web-2",
    "NODE": "pve2",
    "TIME": "2030-12-01T20:00Z",
    "NUMBER": "6",
    "DIGEST": "f" * 12,
}


def commands() -> Iterator[tuple[str, str]]:
    """Yield page and command for every command line in the documentation."""
    for page in PAGES:
        for index, part in enumerate(page.read_text().split("```")):
            for match in COMMAND.finditer(part):
                if index % 2 or "`" in match[0]:  # outside code, "thems-jobs never …" is prose
                    yield page.name, match.group(1).strip().rstrip(".")
    for script in SCRIPTS:
        for line in script.read_text().splitlines():
            if match := re.match(r"\s*(?:run |run_in_background )?(thems-jobs (?!lab traffic).*)$", line):
                yield script.name, re.sub(r'"\$\{event\[@\]\}"|"\$tier"', "", match.group(1))


FOUND = list(commands())
COMMANDS, LAB = typer.main.get_command(app), typer.main.get_command(lab)


def test_commands_are_found_in_the_documentation() -> None:
    assert len(FOUND) > 30


@pytest.mark.parametrize(("page", "text"), sorted({f for f in FOUND if f[1].startswith("make ")}))
def test_make_targets_exist(page: str, text: str) -> None:
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    wanted = set(text.split()[1:2])
    assert wanted <= targets, f"{page} says {text!r}"


@pytest.mark.parametrize(("page", "text"), sorted({f for f in FOUND if f[1].startswith("thems-jobs ")}))
def test_commands_and_options_exist(page: str, text: str) -> None:
    words = [PLACEHOLDER.get(word, word) for word in shlex.split(text.replace("[TIER…]", "").replace("…", ""))]
    command: Any = COMMANDS
    rest = words[1:]
    while hasattr(command, "commands") and rest:
        if rest[0] == "lab":
            command, rest = LAB, rest[1:]
            continue
        found = command.commands.get(rest[0])
        assert found is not None, f"{page} says {text!r}: there is no {rest[0]!r}"
        command, rest = found, rest[1:]
    known = {option for parameter in command.params for option in (*parameter.opts, *parameter.secondary_opts)}
    known |= {"--help"}
    if not command.context_settings.get("allow_interspersed_args", True):  # what follows is another program's
        rest = list(itertools.takewhile(lambda word: word.startswith("--"), rest))
    used = {word.split("=")[0] for word in rest if word.startswith("--")}
    assert used <= known, f"{page} says {text!r}: unknown {sorted(used - known)}"


def test_no_code_fence_is_indented() -> None:
    """The site renders one as inline code. In a list, indent the block by eight spaces instead."""
    pages = (ROOT / "docs").rglob("*.md")
    assert [page.name for page in pages if re.search(r"^ +```", page.read_text(), re.MULTILINE)] == []
