"""The Ansible variables of a tier, and the digests that show whether a VM's configuration is current."""

import hashlib
import json
from collections.abc import Collection, Iterator, Mapping
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from thems_jobs import programs, resources
from thems_jobs.config.custom_folder import read_custom
from thems_jobs.config.platform_file import SECRET_LIMIT
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.config_digest import join_digests
from thems_jobs.core.firewall import render_rules
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.zabbix import get_server_address
from thems_jobs.errors import UsageError
from thems_jobs.ops.roles.registry import get_effects

PLAYBOOKS, ROLE_FILES = ("*.yml", "tasks/*.yml"), "roles/{}/**/*"
OWN_ROLE = "{{ thems_role }}"  # how playbooks include the role of the VM's tier
CUSTOM_ROLE = "{{ thems_custom_folder }}/{{ thems_custom_role.name }}"  # its digest is among the variables
# The secrets digest keeps the former variable names. Otherwise every VM would appear to have outdated secrets.
_DIGEST_NAMES = {
    "log_shipper_secrets": "logs_secrets", "telegram_alerts_secrets": "alerts_secrets",
    "watchdog_secrets": "watch_secrets", "zabbix_agent_secrets": "agent_secrets",
}  # fmt: skip


def collect_variables(platform: Platform, tier: str) -> dict[str, Any]:
    """Return the variables for a tier's Ansible role. They are the same for all its VMs."""
    found: dict[str, Any] = {"thems_role": platform.tiers[tier].role, "thems_platform": platform.name}
    found["base_firewall_rules"] = render_rules(platform, tier)
    for other in platform.tiers:
        found |= get_effects(platform, other).variables_for_all(platform, other)
    if platform.logs:
        found["log_shipper_health"] = asdict(platform.tiers[tier].health)
    if platform.zabbix:
        found["zabbix_agent_server"] = get_server_address(platform.zabbix, platform.logs.vip if platform.logs else "")
        found["zabbix_agent_health"] = asdict(platform.tiers[tier].health)
    custom = read_custom(platform).select(platform, tier)
    if custom.snippets:
        found["thems_snippets"] = mark_unsafe(custom.snippets)
    if custom.roles:
        found["thems_custom_roles"] = [{"name": name, "digest": digest} for name, digest in custom.roles.items()]
    return found | get_effects(platform, tier).variables(platform, tier)


def mark_unsafe(texts: Mapping[str, str]) -> dict[str, Any]:
    """Return texts, by name, in the form that Ansible does not take for templates."""
    return {name: {"__ansible_unsafe": text} for name, text in texts.items()}


def collect_secrets(platform: Platform, tier: str) -> dict[str, Any]:
    """Return the variables that hold the paths of a tier's secrets on the control node.

    They are separate from the variables, because their paths differ between checkouts and must not change the digest.
    """
    found = dict[str, Any]()
    for other in platform.tiers:
        found |= get_effects(platform, other).secrets_for_all(platform, other)
    if platform.zabbix:
        found["zabbix_agent_secrets"] = {"key_file": platform.zabbix.key_file}
    return found | get_effects(platform, tier).secrets(platform, tier)


def compute_config_digest(platform: Platform, tier: str) -> str:
    """Return the digest of a tier's full configuration, including its passwords and keys."""
    return join_digests(compute_tier_digest(platform, tier), _secrets_digest(platform, tier))


def _secrets_digest(platform: Platform, tier: str) -> str:
    """Return a digest that changes with any of the tier's secrets and with the SSH key.

    Other Proxmox users can read the digest. It cannot be used to guess a password, because all secrets are hashed
    together with the SSH private key.
    """
    found = collect_secrets(platform, tier)
    secrets = {_DIGEST_NAMES.get(name, name): paths for name, paths in found.items() if name.endswith("_secrets")}
    # Prefix with the variable name: several roles have their own CA under the same key.
    files = {f"{name} {key}": path for name, mine in secrets.items() for key, path in mine.items() if path}
    files |= {"ssh": platform.ssh.key_file}
    contents = {key: read_text(Path(path), "secret", SECRET_LIMIT).strip() for key, path in files.items()}
    return hashlib.sha256(json.dumps(contents, sort_keys=True).encode()).hexdigest()[:12]


def compute_tier_digest(platform: Platform, tier: str, ansible: Path | None = None) -> str:
    """Return the digest of a tier's variables, the playbooks, its role and the roles they include; not of secrets.

    `ansible` is the directory with the playbooks and roles; None selects the bundled one.
    """
    variables = collect_variables(platform, tier)
    return compute_role_digest(variables["thems_role"], variables, ansible)


def compute_role_digest(role: str, variables: Mapping[str, Any], ansible: Path | None = None) -> str:
    """Return the digest (12 hex digits) of a role's files, programs and variables."""
    tree = _Tree(ansible) if ansible else _open_bundled()
    files = tree.select(role, variables)
    total = hashlib.sha256(json.dumps(variables, sort_keys=True).encode())
    for content in (*(file.content for file in files), *tree.read_programs(files)):
        total.update(content)
    return total.hexdigest()[:12]


def preload_roles() -> None:
    """Read all bundled roles and their programs, for forked processes. Raise UsageError on invalid YAML."""
    tree = _open_bundled()
    roles = [ROLE_FILES.format(folder.name) for folder in (tree.root / "roles").iterdir()]
    for pattern in (*PLAYBOOKS, *roles):
        tree.read_programs(tree.read(pattern))


class _File(NamedTuple):
    """An Ansible file. `parsed` is None unless it is YAML. `content` is what the digest covers, with its path."""

    path: Path
    parsed: Any
    content: bytes


class _Tree:
    """A directory of playbooks and roles. It reads each file once, because every run needs their digests."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.read = cache(self._read)
        self._read_program = cache(lambda name: json.dumps(programs.collect_sources(name)).encode())

    def select(self, role: str, variables: Collection[str]) -> list[_File]:
        """Return the files that configure a VM with this role and these variables, sorted by path."""
        files = [file for pattern in PLAYBOOKS for file in self.read(pattern)] + self._read_role(role)
        known = {OWN_ROLE, CUSTOM_ROLE, role}
        for file in files:  # grows during the iteration
            for name in {*_included(file.parsed, variables)} - known:
                known.add(name)
                files += self._read_role(name)
        return sorted(files, key=lambda file: file.path.parts)

    def read_programs(self, files: Collection[_File]) -> list[bytes]:
        """Return the sources of the programs that these files install, sorted by name."""
        names = {name for file in files if file.parsed for name in programs.INSTALLED.findall(file.content.decode())}
        return [self._read_program(name) for name in sorted(names)]

    def _read_role(self, role: str) -> list[_File]:
        """Return a role's files. Raise ValueError if it has none, because the digest would be incomplete."""
        if found := self.read(ROLE_FILES.format(role)):
            return found
        folder = self.root / "roles"
        raise ValueError(f"an Ansible file includes the role {role!r}, which is not in {folder}, or not in git")

    def _read(self, pattern: str) -> list[_File]:
        """Return the files that match. YAML comments and layout are ignored, because they do not affect a VM."""
        found = []
        for path in resources.find_shipped_files(self.root, pattern):
            parsed = _read_yaml(path) if path.suffix == ".yml" else None
            content = json.dumps(parsed, default=str).encode() if path.suffix == ".yml" else path.read_bytes()
            found.append(_File(path, parsed, str(path.relative_to(self.root)).encode() + b"\0" + content))
        return found


@cache
def _open_bundled() -> _Tree:
    return _Tree(resources.find_resource("ansible"))


def _read_yaml(path: Path) -> Any:
    """Return a parsed Ansible file. Raise UsageError if it is invalid."""
    try:
        return _parsed(path.read_bytes())
    except yaml.YAMLError as error:
        found = " ".join(str(error).replace('in "<byte string>", ', "at ").split())
        problems = [f"it is not valid YAML: {found}."]
        raise UsageError("config-invalid", str(path), problems, "Correct or remove the file.") from error


@cache
def _parsed(content: bytes) -> Any:
    return yaml.load(content, yaml.CSafeLoader)  # seven times as fast as safe_load, and as safe


def _included(part: Any, variables: Collection[str]) -> Iterator[str]:
    """Yield the names of the roles that a parsed Ansible file includes when these variables are defined."""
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
