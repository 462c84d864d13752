"""Configuration digests: a VM is outdated by changes to its own tier's inputs, and by nothing else."""

import re
import shutil
from collections.abc import Callable
from dataclasses import is_dataclass, replace
from pathlib import Path

import pytest

from tests.support.platform_files import whole_example, with_proxysql
from thems_jobs import programs, resources
from thems_jobs.config.platform_file import list_required_files, read_platform
from thems_jobs.core.config_digest import get_roles_digest
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.rules import RoleRules
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables, compute_config_digest, compute_tier_digest
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles.registry import EFFECTS

ALL = {"balancer", "db", "monitor", "proxy", "store", "web"}


@pytest.fixture(scope="module")
def platform(tmp_path_factory: pytest.TempPathFactory) -> Platform:
    path = tmp_path_factory.mktemp("platform") / "platform.yaml"
    path.write_text(with_proxysql(whole_example()))
    return read_platform(path, {})


@pytest.fixture
def changed_by(tmp_path: Path, platform: Platform) -> Callable[[str, Callable[[str], str]], set[str]]:
    """Return a function that edits a file in a copy of resources/ansible and returns the outdated tiers."""
    ansible = tmp_path / "ansible"
    shutil.copytree(resources.find_resource("ansible"), ansible)

    def edit(name: str, change: Callable[[str], str]) -> set[str]:
        before = digests(platform, ansible)
        (ansible / name).write_text(change((ansible / name).read_text()))
        after = digests(platform, ansible)
        return {tier for tier in before if before[tier] != after[tier]}

    return edit


def digests(platform: Platform, ansible: Path) -> dict[str, str]:
    found = {name: compute_tier_digest(platform, name, ansible) for name in platform.tiers}
    assert found.keys() == ALL
    return found


@pytest.mark.parametrize(
    "name", ["converge.yml", "roles/base/tasks/main.yml", "roles/web/defaults/main.yml", "roles/store/meta/main.yml"]
)
def test_a_comment_or_a_blank_line_makes_nothing_out_of_date(
    changed_by: Callable[[str, Callable[[str], str]], set[str]], name: str
) -> None:
    assert changed_by(name, lambda text: f"# Why it is so.\n\n{text}\n# The end.\n") == set()


@pytest.mark.parametrize(
    ("name", "tiers"),
    [
        ("roles/store/tasks/main.yml", {"store"}),
        ("roles/web/templates/shop.conf.j2", {"web"}),
        ("roles/haproxy/templates/settings.json.j2", {"balancer", "proxy"}),
        ("roles/vrrp/defaults/main.yml", {"balancer", "monitor", "proxy"}),
        ("roles/log_shipper/files/lines.conf", ALL),
        ("roles/base/files/apt.conf", ALL),
        ("tasks/start.yml", ALL),
    ],
)
def test_a_role_affects_its_tier_and_those_that_include_it(
    changed_by: Callable[[str, Callable[[str], str]], set[str]], name: str, tiers: set[str]
) -> None:
    def changed(text: str) -> str:
        if name.endswith("defaults/main.yml"):
            return f"{text}\nanother: 1\n"
        return f"{text}\n- name: Another\n  ansible.builtin.command: true\n" if name.endswith(".yml") else f"{text}\n"

    assert changed_by(name, changed) == tiers


@pytest.mark.parametrize(
    ("name", "tiers"),
    [
        ("store/seaweedfs/daemons.py", {"store"}),
        ("database/results.py", {"db"}),
        ("web/release/deploy.py", {"web"}),
        ("balancer/purge.py", {"balancer"}),
        ("balancer/backends/runtime.py", {"balancer", "proxy"}),
        ("web/errors.py", set()),  # it is sent over SSH
        ("common/process.py", ALL),
    ],
)
def test_a_module_of_the_vm_programs_affects_only_the_tiers_that_run_it(
    platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, tiers: set[str]
) -> None:
    ansible = resources.find_resource("ansible")
    before = digests(platform, ansible)
    package = shutil.copytree(programs.ROOT / "thems_vm", tmp_path / "thems_vm")
    monkeypatch.setattr(programs, "ROOT", tmp_path)
    (package / name).write_text(f"{(package / name).read_text()}ANOTHER = 1\n")
    assert {tier for tier, digest in digests(platform, ansible).items() if digest != before[tier]} == tiers


def test_a_role_that_others_depend_on_counts(
    changed_by: Callable[[str, Callable[[str], str]], set[str]],
) -> None:
    """A dependency in `meta` is one of Ansible's three ways to include a role."""
    meta = "dependencies:\n  - role: vrrp\n"
    assert changed_by("roles/store/meta/main.yml", lambda _: meta) == {"store"}
    assert changed_by("roles/vrrp/tasks/converge.yml", lambda _: "[]") == {"balancer", "monitor", "proxy", "store"}


def test_the_log_shipper_role_affects_no_platform_without_logs(
    changed_by: Callable[[str, Callable[[str], str]], set[str]], platform: Platform, tmp_path: Path
) -> None:
    ansible, tiers = tmp_path / "ansible", {name: t for name, t in platform.tiers.items() if name != "monitor"}
    without = replace(platform, logs=None, tiers=tiers)
    before = {tier: compute_tier_digest(without, tier, ansible) for tier in tiers}
    assert changed_by("roles/log_shipper/tasks/converge.yml", lambda _: "[]") == ALL
    assert {tier: compute_tier_digest(without, tier, ansible) for tier in tiers} == before


def test_a_role_can_pass_variables_to_all_vms(platform: Platform, monkeypatch: pytest.MonkeyPatch) -> None:
    """A log collector needs this for its address. If that changes, all VMs are outdated."""

    def told(address: str, authority: str) -> Effects:
        return Effects(
            variables_for_all=lambda _platform, tier: {"logs_go_to": f"{tier} at {address}"},
            secrets_for_all=lambda _platform, _tier: {"log_shipper_secrets": {"ca_file": authority}},
        )

    monkeypatch.setitem(EFFECTS, "logs", told("192.0.2.9", "/ca.pem"))
    monkeypatch.setitem(RULES, "logs", RoleRules())
    collector = replace(platform.tiers["web"], role="logs")  # type: ignore[arg-type]
    platform = replace(platform, tiers={**platform.tiers, "collector": collector})
    for tier in platform.tiers:
        assert collect_variables(platform, tier)["logs_go_to"] == "collector at 192.0.2.9"
        assert collect_secrets(platform, tier)["log_shipper_secrets"] == {"ca_file": "/ca.pem"}
    assert collect_variables(platform, "web")["thems_role"] == "web"
    before = {tier: compute_tier_digest(platform, tier) for tier in ALL}
    monkeypatch.setitem(EFFECTS, "logs", told("192.0.2.9", "/elsewhere/ca.pem"))
    assert {tier: compute_tier_digest(platform, tier) for tier in ALL} == before
    monkeypatch.setitem(EFFECTS, "logs", told("192.0.2.10", "/ca.pem"))
    assert not {tier for tier in ALL if compute_tier_digest(platform, tier) == before[tier]}


def test_a_changed_secret_outdates_only_the_vms_that_have_it(tmp_path: Path) -> None:
    """Templates hold no secrets and stay current. The stamp, which others may read, does not reveal the secret."""
    path = tmp_path / "platform.yaml"
    path.write_text(re.sub(r"(?<= )/(etc|opt|srv|var)/", rf"{tmp_path}/\1/", with_proxysql(whole_example())))
    platform = read_platform(path, {})

    def write(section: object) -> None:
        for name, file in (list_required_files(section) if is_dataclass(section) else {}).items():
            Path(file).parent.mkdir(parents=True, exist_ok=True)
            Path(file).write_text(f"the {name} of {type(section).__name__}\n")
        for value in vars(section).values() if is_dataclass(section) else ():
            write(value)

    def marks() -> dict[str, str]:
        return {tier: compute_config_digest(platform, tier) for tier in ALL}

    write(platform)
    assert platform.database
    assert platform.database.cluster
    assert platform.store
    assert platform.logs
    before = marks()
    for file, tiers in {
        platform.database.cluster.application.password_file: {"db", "proxy", "web"},  # it is ProxySQL
        platform.database.cluster.ca_key_file: {"db", "proxy"},
        platform.store.key_file: {"store"},
        platform.logs.ca_key_file: ALL,
    }.items():
        Path(file).write_text("changed\n")
        after = marks()
        assert {tier for tier in ALL if after[tier] != before[tier]} == tiers
        assert {tier: get_roles_digest(mark) for tier, mark in after.items()} == {
            t: compute_tier_digest(platform, t) for t in ALL
        }
        before = after


def test_the_secrets_digest_matches_existing_stamps(tmp_path: Path) -> None:
    """Renaming a variable or a key must not make running VMs look as if their secrets were outdated."""
    path = tmp_path / "platform.yaml"
    path.write_text(re.sub(r"(?<= )/(etc|opt|srv|var)/", rf"{tmp_path}/\1/", whole_example()))
    platform = read_platform(path, {})
    secrets = [paths for name, paths in collect_secrets(platform, "monitor").items() if name.endswith("_secrets")]
    for file in map(Path, [platform.ssh.key_file, *(file for paths in secrets for file in paths.values())]):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("secret")
    assert compute_config_digest(platform, "monitor").endswith("+b0998496d207")
