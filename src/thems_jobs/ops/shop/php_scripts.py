"""Execution of the PHP scripts in resources/web on a web server, to query WordPress."""

import json
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from thems_jobs import resources
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import find_reachable

TIMEOUT_S = 120.0
# Runs the script on standard input. A web server lacks thems-sandbox until `provision` has updated it.
PHP = ("sudo", "sh", "-c", "exec $(command -v thems-sandbox || echo runuser -u) shop php")


def run_on_web_servers(
    platform: Platform, clients: Clients, script: str, arguments: Mapping[str, Any]
) -> Iterator[str]:
    """Run a script from resources/web on one web server at a time and yield each output. Skip unreachable ones."""
    program = build_php_script(read_with_wordpress(script), arguments)
    found = find_reachable(platform, clients, platform.balancing.web_tier) if platform.shop else {}
    for address in found.values():
        with suppress(ThemsError):
            yield clients.ssh.run(address, PHP, program, TIMEOUT_S).output


def read_with_wordpress(script: str) -> str:
    """Return a script from resources/web, after the lines that load the live release."""
    return "?>".join(resources.find_resource("web", name).read_text() for name in ("load.php", script))


def build_php_script(script: str, arguments: Mapping[str, Any]) -> str:
    """Prepend the arguments to a PHP script as `$asked`. They contain untrusted paths, so they are base64-encoded."""
    data = b64encode(json.dumps(arguments).encode()).decode()
    return f"<?php $asked = json_decode(base64_decode('{data}'), true); ?>\n{script}"
