"""What a playbook run would find out only after minutes: handlers that are notified under a name they do not have."""

from collections.abc import Iterator
from typing import Any

import yaml

from thems_jobs import resources

ROLES = resources.find_resource("ansible", "roles")
PASSED_ON = "base_files_notify"  # what roles tell the task that writes their files


def notified(tasks: Any) -> Iterator[str]:
    """Given tasks, return the names that they and all blocks in them notify."""
    for task in tasks or ():
        for names in (task.get("notify", []), task.get("vars", {}).get(PASSED_ON, [])):
            yield from [names] if isinstance(names, str) else names
        for part in ("block", "rescue", "always"):
            yield from notified(task.get(part))


def test_every_handler_that_is_notified_is_there() -> None:
    handlers = {
        handler["name"] for path in ROLES.glob("*/handlers/main.yml") for handler in yaml.safe_load(path.read_text())
    }
    tasks = {path: yaml.safe_load(path.read_text()) for path in ROLES.glob("*/tasks/*.yml")}
    wanted = {name for found in tasks.values() for name in notified(found)} - {f"{{{{ {PASSED_ON} }}}}"}
    assert len(wanted) > 5, "nothing was found: this test looks for the wrong thing"
    assert wanted <= handlers
