"""The shop's maintenance mode. It is an option in the database, so all web servers share it, also new ones."""

import json

from thems_jobs import resources
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused, StepFailed, parsing_response
from thems_jobs.ops.chores.sessions import list_web_servers
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.shop.php_scripts import PHP, TIMEOUT_S, build_php_script


def set_maintenance_mode(platform: Platform, clients: Clients, on: bool | None) -> float:
    """Turn maintenance mode on or off; None only reads it. Return since when it is on (Unix time), or 0.

    Raise Refused if the live release has no maintenance mode, and StepFailed if the database cannot be used.
    """
    machine = list_web_servers(platform, clients)[0]
    program = build_php_script(resources.find_resource("web", "maintenance.php").read_text(), {"on": on})
    done = clients.ssh.run(machine.address, PHP, program, TIMEOUT_S)
    if done.code or not done.output.startswith("{"):
        detail = f"WordPress cannot use its database: {' '.join(done.error.split())[-200:] or 'no connection'}"
        raise StepFailed(machine.name, detail, "See: thems-jobs status")
    with parsing_response(machine.name, "maintenance.php", StepFailed):
        since = json.loads(done.output)["since"]
        if since is not None:
            return float(since)
    detail = "its live release has no maintenance mode yet."
    raise Refused("maintenance-mode", machine.name, detail, "Deploy one that has: thems-jobs wordpress-update")
