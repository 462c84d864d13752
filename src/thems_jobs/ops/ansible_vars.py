"""The Ansible variables for a tier's machines, and a digest that shows whether a machine is up to date."""

import hashlib
import json
from collections.abc import Collection, Iterator, Mapping
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from thems_jobs import resources
from thems_jobs.config.platform_file import SECRET_LIMIT
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.config_digest import join_digests
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.zabbix import get_server_address
from thems_jobs.ops.roles.registry import get_effects

OWN_ROLE = "{{ thems_role }}"  # how playbooks include the role of the machine's tier


def collect_variables(platform: Platform, tier: str) -> dict[str, Any]:
    """Given a tier, return the variables for its role, which are the same for all its machines."""
    found: dict[str, Any] = {"thems_role": platform.tiers[tier].role, "thems_platform": platform.name}
    for other in platform.tiers:
        found |= get_effects(platform, other).variables_for_all(platform, other)
    if platform.zabbix:
        found["agent_server"] = get_server_address(platform.zabbix, platform.logs.address if platform.logs else "")
        found["agent_health"] = asdict(platform.tiers[tier].health)
    return found | get_effects(platform, tier).variables(platform, tier)


def collect_secrets(platform: Platform, tier: str) -> dict[str, Any]:
    """Given a tier, return the paths of the secrets for its role.

    They are separate from the variables, because their paths differ between checkouts and must not change the digest.
    """
    found = dict[str, Any]()
    for other in platform.tiers:
        found |= get_effects(platform, other).secrets_for_all(platform, other)
    if platform.zabbix:
        found["agent_secrets"] = {"key_file": platform.zabbix.key_file}
    return found | get_effects(platform, tier).secrets(platform, tier)


def compute_config_digest(platform: Platform, tier: str) -> str:
    """Given a tier, return in one word what its machines should have: everything, with all passwords and keys."""
    return join_digests(compute_tier_digest(platform, tier), _secrets_digest(platform, tier))


def _secrets_digest(platform: Platform, tier: str) -> str:
    """Return a digest that changes with any secret of a tier's machines, and with the SSH key that they let in.

    It stands where others may read it. Nobody can guess at a password with it, as all go in together, that private key
    among them.
    """
    secrets = {name: mine for name, mine in collect_secrets(platform, tier).items() if name.endswith("_secrets")}
    # Several have an authority of their own.
    files = {f"{name} {key}": path for name, mine in secrets.items() for key, path in mine.items() if path}
    files |= {"ssh": platform.ssh.key_file}
    contents = {key: read_text(Path(path), "secret", SECRET_LIMIT).strip() for key, path in files.items()}
    return hashlib.sha256(json.dumps(contents, sort_keys=True).encode()).hexdigest()[:12]


def compute_tier_digest(platform: Platform, tier: str, ansible: Path | None = None) -> str:
    """Given a tier, return the digest of what its machines are made from, and of nothing else.

    That is its variables, the playbooks, its role, and the roles that these include. `ansible` is the folder that has
    them, if it is not our own.
    """
    return compute_role_digest(platform.tiers[tier].role, collect_variables(platform, tier), ansible)


def compute_role_digest(role: str, variables: Mapping[str, Any], ansible: Path | None = None) -> str:
    """Given a role and its variables, return the digest of what machines are made from that have both."""
    root = ansible or resources.find_resource("ansible")
    total = hashlib.sha256(json.dumps(variables, sort_keys=True).encode())
    for path in _sources(root, role, variables):
        total.update(str(path.relative_to(root)).encode() + b"\0" + _content(path))
    return total.hexdigest()[:12]


def _sources(root: Path, role: str, variables: Collection[str]) -> list[Path]:
    """Given the folder of playbooks and roles, return the files that machines with this role and variables are made
    from."""
    files = [*resources.find_files(root, "*.yml"), *resources.find_files(root, "tasks/*.yml"), *_files(root, role)]
    known = {OWN_ROLE, role}
    for path in files:  # which grows meanwhile
        for name in {*_included(_parsed(path.read_bytes()), variables)} - known if path.suffix == ".yml" else ():
            known.add(name)
            files += _files(root, name)
    return sorted(files)


def _files(root: Path, role: str) -> list[Path]:
    """Given a role's name, return its files. Raise ValueError if it has none: then something is missed."""
    if found := resources.find_files(root / "roles" / role, "**/*"):
        return found
    raise ValueError(f"an Ansible file includes the role {role!r}, which is not in {root / 'roles'}")


def _content(path: Path) -> bytes:
    """Given a file, return what counts of it: YAML without its comments and layout, which no machine ever sees."""
    content = path.read_bytes()
    return json.dumps(_parsed(content), default=str).encode() if path.suffix == ".yml" else content


@cache
def _parsed(content: bytes) -> Any:
    return yaml.load(content, yaml.CSafeLoader)  # seven times as fast as safe_load, and as safe


def _included(part: Any, variables: Collection[str]) -> Iterator[str]:
    """Given a file of Ansible as plain values, return the names of the roles that it includes with these variables."""
    if isinstance(part, list):
        for each in part:
            yield from _included(each, variables)
    elif isinstance(part, dict):
        wanted, defined, _ = str(part.get("when", "")).partition(" is defined")
        if defined and wanted not in variables:
            return
        for key, value in part.items():
            if key.rpartition(".")[2] in ("include_role", "import_role"):
                yield value["name"]
            elif key in ("roles", "dependencies"):  # of a playbook, and in a role's meta/main.yml
                yield from (each if isinstance(each, str) else each["role"] for each in value)
            else:
                yield from _included(value, variables)
