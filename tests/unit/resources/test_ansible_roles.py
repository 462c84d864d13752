"""Every notified Ansible handler exists, and runs after an interrupted play. A lab would show that after minutes."""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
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


def read_handlers() -> list[set[str]]:
    """Return the name and the topics of each handler."""
    defined = [handler for path in ROLES.glob("*/handlers/main.yml") for handler in yaml.safe_load(path.read_text())]
    topics = [one.get("listen", []) for one in defined]
    return [{one["name"], *([to] if isinstance(to, str) else to)} for one, to in zip(defined, topics, strict=True)]


def list_notified(paths: Iterable[Path]) -> set[str]:
    return {name for path in paths for name in notified(yaml.safe_load(path.read_text()))} - {f"{{{{ {PASSED_ON} }}}}"}


def test_every_notified_handler_exists() -> None:
    wanted = list_notified(ROLES.glob("*/tasks/*.yml"))
    assert len(wanted) > 5, "this test finds too few handlers"
    assert wanted <= set().union(*read_handlers())


def test_every_handler_of_a_bake_runs_when_an_interrupted_one_is_resumed() -> None:
    per_vm = ("converge.yml", "store-ca.yml")
    wanted = list_notified(path for path in ROLES.glob("*/tasks/*.yml") if not path.name.endswith(per_vm))
    assert len(wanted) > 5, "this test finds too few handlers"
    assert [names for names in read_handlers() if names & wanted and "Resume the bake" not in names] == []


def test_nginx_buffers_requests_and_responses_on_disk() -> None:
    """/run is a tenth of the memory: less than two uploads on a VM with 1 GiB."""
    for role in ("balancer", "edge"):
        defaults = yaml.safe_load((ROLES / role / "defaults" / "main.yml").read_text())
        names = re.findall(r"_temp_path {{ (\w+) }}", (ROLES / role / "templates" / "nginx.conf.j2").read_text())
        assert [defaults[name].startswith("/var/cache/") for name in names] == [True, True], role
