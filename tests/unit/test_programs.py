"""The zipapps of the programs that run on the VMs."""

import ast
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.support.sources import nodes
from thems_jobs import programs, resources

FROM_DEBIAN = {"thems-uploads": {"fusepy"}, "thems-proxysql": {"pymysql"}}
PACKAGE = programs.ROOT / "thems_vm"


def list_imports(module: str) -> set[str]:
    found = nodes(programs.ROOT / f"{module.replace('.', '/')}.py")
    plain = {alias.name for node in found if isinstance(node, ast.Import) for alias in node.names}
    return plain | {str(node.module) for node in found if isinstance(node, ast.ImportFrom)}


@pytest.mark.parametrize("program", programs.PROGRAMS)
def test_a_program_needs_only_its_own_modules_and_the_standard_library(program: str) -> None:
    modules = programs.collect_sources(program)
    outside = {name.partition(".")[0] for module in modules for name in list_imports(module) - modules.keys()}
    assert outside - sys.stdlib_module_names == FROM_DEBIAN.get(program, set())


def test_every_module_is_part_of_a_program() -> None:
    packed = {module for program in programs.PROGRAMS for module in programs.collect_sources(program)}
    files = [path.relative_to(programs.ROOT) for path in PACKAGE.rglob("*.py") if path.stem != "__init__"]
    assert {".".join(path.with_suffix("").parts) for path in files} == packed


def test_the_roles_install_only_known_programs() -> None:
    tasks = "".join(path.read_text() for path in resources.find_resource("ansible").rglob("*.yml"))
    sent = {"thems-demand", "thems-errors", "thems-local-uploads", "thems-php-log"}
    assert set(programs.INSTALLED.findall(tasks)) == programs.PROGRAMS.keys() - sent


def test_a_zipapp_does_not_depend_on_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    sources = programs.collect_sources("thems-galera")
    first = programs.build_zipapp(sources)
    monkeypatch.setattr(time, "time", lambda: 10**9)
    assert programs.build_zipapp(sources) == first


def test_a_program_runs_without_the_package_in_each_of_its_forms(tmp_path: Path) -> None:
    zipapp, bare = programs.write_zipapps(tmp_path / "all") / "thems-galera", [sys.executable, "-I", "-S"]
    for command, given in (
        ([*bare, str(zipapp)], ""),
        ([*bare, "-"], programs.build_script("thems-galera")),
        (programs.build_command("thems-galera"), ""),
    ):
        assert subprocess.check_output([*command, "--help"], input=given, text=True).startswith("usage: thems-galera")
