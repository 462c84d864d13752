"""The operator's snippets that a VM runs with. The Ansible role `snippets` stores them, by the roles' digest."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from thems_jobs.errors import StepFailed, parsing_response

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

APPLIED_SCRIPT = """
read -r _ digest < /etc/thems-baked
digest=${1:-$digest}
echo "$digest"
cat "/var/lib/thems-snippets/$digest.json" 2> /dev/null || echo {}
"""


def fetch_applied(ssh: Ssh, name: str, address: str, digest: str) -> tuple[str, dict[str, str]]:
    """Return a roles' digest, and the text of its snippets by name. Raise Unreachable or StepFailed.

    If `digest` is "", it is the one that the VM runs with.
    """
    digest, _, snippets = ssh.run(address, ["sudo", "sh", "-c", APPLIED_SCRIPT, "sh", digest]).output.partition("\n")
    with parsing_response(name, "the list of its snippets", StepFailed):
        return digest, dict(json.loads(snippets))
