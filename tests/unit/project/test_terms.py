"""The project uses standard terms: see Style in CONTRIBUTING.md."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.sandbox import CHECKOUT

# Retired phrase, as a regular expression, and the term to use instead.
RETIRED = {
    r"known holes?": "vulnerability",
    r"from memory|page memory": "page cache",
    r"second place": "disaster recovery site, offsite replica",
    r"way back": "rollback",
    r"turned away": "rate-limited",
    r"pretended": "simulated, fake",
    r"your house": "your organization",
    r"site's list": "site manifest",
    r"visitors' certificate": "TLS certificate",
    r"machine that runs the jobs": "control node",
    r"by the clock": "scheduled",
    r"not well|unwell": "unhealthy",
    r"mend(s|ed)?": "fix",
    r"stand-ins?": "fake",
    r"rehearsals?": "nightly test",
    r"(web|database|spare) machines?": "web server, database node, temporary VM",
    r"half there": "degraded",
    r"namesakes?": "duplicate name",
    r"anew": "again, rebuild",
    r"somebody|whoever": "a noun",
}
# Zabbix derives UUIDs from these template names, and running simulated labs have this directory, so they must stay.
STORED = re.compile(r"thems-jobs (web|database) machine|directory / \"pretended\"|simulated: pretended")
# These list old names on purpose.
EXEMPT = ("tests/data/", "core/renamed.py", "test_terms.py")
FOLDERS = (".ci", "docs", "findings", "jobs", "resources", "src", "tests", "vars")
PATTERN = re.compile(r"\b(?:{})\b".format("|".join(RETIRED).replace(" ", r"[\s#*/]+")), re.IGNORECASE)


def list_files() -> Iterator[Path]:
    yield from (*CHECKOUT.glob("*.md"), *(CHECKOUT / name for name in ("Makefile", "Jenkinsfile", "pyproject.toml")))
    for folder in FOLDERS:
        for parent, folders, names in os.walk(CHECKOUT / folder):
            folders[:] = [name for name in folders if name != "__pycache__" and not name.startswith(".")]
            yield from (Path(parent, name) for name in names if not name.startswith("."))


def find_retired(text: str) -> list[tuple[int, str]]:
    """Return the line number and the words of each retired phrase, also of one that is wrapped."""
    text = STORED.sub("", text)
    return [(text.count("\n", 0, found.start()) + 1, found[0]) for found in PATTERN.finditer(text)]


@pytest.mark.parametrize(("text", "count"), [("A known\n# hole.", 1), ("Turned away", 1), ("We recommend it.", 0)])
def test_retired_phrases_are_found(text: str, count: int) -> None:
    assert len(find_retired(text)) == count


def test_no_file_uses_a_retired_phrase() -> None:
    found = [
        f"{path.relative_to(CHECKOUT)}:{line}: {phrase}"
        for path in list_files()
        if not any(part in path.as_posix() for part in EXEMPT)
        for line, phrase in find_retired(path.read_text(errors="ignore"))
    ]
    assert not found, "Use the standard terms in RETIRED:\n" + "\n".join(found)


def test_the_readme_is_short() -> None:
    assert len((CHECKOUT / "README.md").read_text().split()) <= 900
