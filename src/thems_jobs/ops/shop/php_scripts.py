"""What only WordPress knows, asked by small programs that are sent to a web machine (resources/web)."""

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


def run_on_web_servers(platform: Platform, clients: Clients, script: str, asked: Mapping[str, Any]) -> Iterator[str]:
    """Given a program in resources/web and what it is asked, return what one web machine after the other answers."""
    program = build_php_script(resources.find_resource("web", script).read_text(), asked)
    found = find_reachable(platform, clients, platform.balancing.web_tier) if platform.shop else {}
    for address in found.values():
        with suppress(ThemsError):
            yield clients.ssh.run(address, ["sudo", "-u", "shop", "php"], program, TIMEOUT_S).output


def build_php_script(script: str, asked: Mapping[str, Any]) -> str:
    """Return a PHP program that knows what it is asked. Paths come from visitors, so they are no part of its text."""
    data = b64encode(json.dumps(asked).encode()).decode()
    return f"<?php $asked = json_decode(base64_decode('{data}'), true); ?>\n{script}"
