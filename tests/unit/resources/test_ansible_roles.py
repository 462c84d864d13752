"""Every notified Ansible handler exists. A playbook run would find a wrong name only after minutes."""

from collections.abc import Iterator
from typing import Any

import yaml

from thems_jobs import resources

ROLES = resources.find_resource("ansible", "roles")
PASSED_ON = "base_files_notify"  # the handlers that roles pass to the task that writes their files


def notified(tasks: Any) -> Iterator[str]:
    """Yield the handler names that these tasks notify, including those in blocks."""
    for task in tasks or ():
        for names in (task.get("notify", []), task.get("vars", {}).get(PASSED_ON, [])):
            yield from [names] if isinstance(names, str) else names
        for part in ("block", "rescue", "always"):
            yield from notified(task.get(part))


def test_every_notified_handler_exists() -> None:
    defined = [handler for path in ROLES.glob("*/handlers/main.yml") for handler in yaml.safe_load(path.read_text())]
    handlers = {handler[key] for handler in defined for key in ("name", "listen") if key in handler}
    tasks = {path: yaml.safe_load(path.read_text()) for path in ROLES.glob("*/tasks/*.yml")}
    wanted = {name for found in tasks.values() for name in notified(found)} - {f"{{{{ {PASSED_ON} }}}}"}
    assert len(wanted) > 5, "this test finds too few handlers"
    assert wanted <= handlers
