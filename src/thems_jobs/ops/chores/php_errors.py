"""The web servers' error logs, read over SSH: for platforms without a log server."""

import json
from collections.abc import Sequence

from thems_jobs.core.facts import Machine, Phase
from thems_jobs.core.logs import Line, LogQuery
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError, UsageError, parsing_response
from thems_jobs.ops.chores.sessions import observe_machines
from thems_jobs.ops.clients import Clients
from thems_jobs.programs import build_script

TIMEOUT_S = 60.0


def select_web_servers(platform: Platform, clients: Clients, names: Sequence[str]) -> list[Machine]:
    """Return the named web servers, or all that serve or drain. Raise UsageError for another name."""
    machines = observe_machines(platform, clients).list_machines(platform.balancing.web_tier)
    known = [machine.name for machine in machines]
    expected = f"expected jobs alone, or a web server ({', '.join(known)}): the platform has no log server."
    if errors := [f"--machine: found {name!r}, {expected}" for name in names if name not in known]:
        raise UsageError("usage", "", errors)
    return [m for m in machines if m.name in names or (not names and m.phase in (Phase.SERVING, Phase.DRAINING))]


def fetch_php_errors(
    clients: Clients, machines: Sequence[Machine], query: LogQuery, limit: int
) -> tuple[list[Line], list[str]]:
    """Return each web server's newest `limit` matching entries, and a warning for each one that cannot be read."""
    script = build_script("thems-php-log")
    wanted = json.dumps({"since": query.since or 0, "text": query.text, "errors": query.errors, "limit": limit})

    def fetch(machine: Machine) -> list[Line] | str:
        try:
            done = clients.ssh.run(machine.address, ["sudo", "python3", "-", wanted], script, TIMEOUT_S)
            if done.code:
                raise StepFailed(machine.name, done.error.strip()[-200:])
            with parsing_response(machine.name, "thems-php-log", StepFailed):
                return [{**line, "machine": machine.name} for line in json.loads(done.output)]
        except ThemsError as error:
            return f"The entries of {machine.name} are missing: {error.detail}"

    results = clients.clock.map_parallel(fetch, list(machines))
    lines = [line for result in results if not isinstance(result, str) for line in result]
    return lines, [result for result in results if isinstance(result, str)]
