"""The upstream binaries of a platform's tiers: for Ansible, and for `doctor`."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from thems_jobs.clients.binaries import Binaries, describe_defect
from thems_jobs.config.platform_file import LOG_BINARIES
from thems_jobs.core.binaries import Binary
from thems_jobs.core.checks import Check
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.roles.registry import get_effects

EXECUTABLE = "a Linux executable for x86-64"

Hosts = Mapping[str, tuple[str, str]]  # IP address and SSH host key, by VM name
Converge = Callable[[Hosts, Mapping[str, Any], bool], dict[str, str]]  # Ansible.converge


def collect_binaries(platform: Platform, tier: str) -> dict[str, Binary]:
    """Return the binaries that a tier's VMs run, by the Ansible variable that holds their directory."""
    found = dict[str, Binary]()
    for other in platform.tiers:
        found |= get_effects(platform, other).binaries_for_all(platform)
    return found | get_effects(platform, tier).binaries(platform)


def list_binaries(platform: Platform) -> list[Binary]:
    """Return each binary that the platform needs, once."""
    return list(dict.fromkeys(one for tier in platform.tiers for one in collect_binaries(platform, tier).values()))


def provide_binaries(platform: Platform, tier: str, cache: Binaries | None, baking: bool) -> dict[str, str]:
    """Return the Ansible variables with the directories of a tier's binaries; {} without a cache.

    Only `baking` installs them, so only then are they downloaded or built. Raise BinaryUnavailable if that fails.
    """
    if cache is None:
        return {}
    locate = cache.fetch if baking else cache.get_path
    return {variable: str(locate(binary).parent) for variable, binary in collect_binaries(platform, tier).items()}


def converge_with_binaries(
    platform: Platform, tier: str, cache: Binaries | None, converge: Converge, hosts: Hosts,
    variables: Mapping[str, Any], rebake: bool,
) -> dict[str, str]:  # fmt: skip
    """Configure VMs of a tier and return the errors by name. Raise BinaryUnavailable if a needed binary cannot be had.

    The playbook may bake a VM although `rebake` is False, such as one whose service fails to start. If it then misses
    a binary, that is fetched and the VM is configured again.
    """
    folders = provide_binaries(platform, tier, cache, baking=rebake)
    errors = converge(hosts, {**variables, **folders}, rebake)
    again = {name: hosts[name] for name, error in errors.items() if any(path in error for path in folders.values())}
    if rebake or not again:
        return errors
    others = {name: error for name, error in errors.items() if name not in again}
    return others | converge_with_binaries(platform, tier, cache, converge, again, variables, rebake=True)


def check_binaries(platform: Platform) -> list[Check]:
    """Check that each binary is an executable for the VMs, or that its source is there. Download and build nothing."""
    folder = platform.logs.binaries_folder if platform.logs else ""
    found = [_check_file(Path(folder, name)) for name in LOG_BINARIES if folder]
    return found + [_check_cached(binary) for binary in ([] if platform.reach.simulated else list_binaries(platform))]


def _check_file(path: Path) -> Check:
    try:
        defect = describe_defect(path, str(path))
    except OSError as error:
        defect = f"{path}: {error.strerror}."
    remedy = "Replace it, or remove logs.binaries_folder: see docs/how-to/binaries.md."
    return Check(f"binary {path.name}", not defect, defect or f"{path} is an executable.", EXECUTABLE, remedy)


def _check_cached(binary: Binary) -> Check:
    name, cache = f"binary {binary.name}", Binaries()
    try:
        state, defect = cache.probe(binary), cache.find_defect(binary)
    except ThemsError as error:
        return Check(name, False, error.detail, "a cached binary, an upstream release or Go", error.remedy)
    remedy = f"Check binaries.{binary.key} in the platform file, and delete {cache.get_path(binary)} if it exists."
    return Check(name, not defect, defect or f"It is {state}.", EXECUTABLE, remedy)
