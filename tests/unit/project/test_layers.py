"""The layers of the design, held by reading every import of the package."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from graphlib import CycleError, TopologicalSorter
from itertools import accumulate
from pathlib import Path
from typing import get_args, get_type_hints

import pytest

from tests.support.sources import SOURCE, nodes
from thems_jobs.core.plan import Action
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.schema.platform import Tier
from thems_jobs.ops.roles.registry import EFFECTS

PURE = {
    "abc", "collections", "dataclasses", "datetime", "difflib", "enum", "functools", "hashlib", "heapq", "ipaddress",
    "itertools", "json", "math", "operator", "re", "statistics", "string", "typing", "xml", "zoneinfo",
}  # fmt: skip


def modules() -> list[Path]:
    return sorted(SOURCE.rglob("*.py"))


def layer(module: str) -> str:
    """Given `thems_jobs.clients.ssh`, return `clients`; for a module at the top, its own name."""
    return module.split(".")[1] if "." in module else ""


@cache
def imports(path: Path, for_types: bool = False) -> set[str]:
    """Given a module's file, return the full names of all modules that it imports, wherever in the file.

    What is imported for the type checker alone is not there when the program runs, and counts only if asked for.
    """
    found, not_there = set[str](), set[int]()
    for node in nodes(path):
        if isinstance(node, ast.If) and isinstance(node.test, ast.Name) and node.test.id == "TYPE_CHECKING":
            not_there |= set() if for_types else {id(part) for statement in node.body for part in ast.walk(statement)}
        if id(node) in not_there:
            continue
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: imports are written in full"
            found.add(str(node.module))
            if node.module and node.module.startswith("thems_jobs"):
                found |= {f"{node.module}.{alias.name}" for alias in node.names if is_module(node.module, alias.name)}
    return found


def is_module(package: str, name: str) -> bool:
    folder = SOURCE.joinpath(*package.split(".")[1:])
    return (folder / f"{name}.py").exists() or (folder / name).is_dir()


def own_imports(path: Path) -> set[str]:
    return {name for name in imports(path) if name.startswith("thems_jobs.")}


def name_of(path: Path) -> str:
    parts = path.relative_to(SOURCE.parent).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


@pytest.mark.parametrize("path", modules(), ids=name_of)
def test_a_module_imports_only_what_its_layer_may(path: Path) -> None:
    name = name_of(path)
    mine, used = layer(name), own_imports(path)
    layers = {layer(other) for other in used}
    if mine == "core":
        assert layers <= {"core", "errors"}, "core decides; it knows nothing but itself"
        outside = {other.split(".")[0] for other in imports(path) if not other.startswith("thems_jobs")}
        assert outside <= PURE, "core is pure: no I/O, no clock, no randomness, the standard library alone"
    if mine == "errors":
        assert not layers
    if mine == "clients":
        system = ".".join(name.split(".")[:3])
        others = {o for o in used if layer(o) == "clients" and not f"{o}.".startswith(f"{system}.")}
        assert not others - {"thems_jobs.clients"}, "a client never uses another"
        assert not layers & {"jobs", "ops", "run", "output"}
    if mine == "config":
        assert layers <= {"config", "core", "errors"}
    if mine in ("run", "output"):
        assert not layers & {"clients", "jobs", "ops"}
    if mine == "run":
        assert "output" not in layers, "a run knows nobody who watches it"
    if mine in ("jobs", "ops"):
        assert not layers & {"run", "output"}
    if mine == "ops":
        assert "jobs" not in layers, "shared side effects use no job"
    if mine == "lab":
        assert layers <= {"lab"}, "the lab shares nothing with the rest, so that no misreading is shared"
    if "lab" in layers and mine != "lab":
        assert mine == "cli", "only the command line mounts the lab"
    if mine != "cli":
        assert "cli" not in layers, "nothing uses the command line"


def test_no_module_needs_itself() -> None:
    """Whoever reads a module of the core can read first what it stands on. What types alone need is needed, too."""
    core = {name_of(path): path for path in (SOURCE / "core").rglob("*.py")}
    needs = {name: {other for other in imports(path, for_types=True) if other in core} for name, path in core.items()}
    assert needs["thems_jobs.core.facts"], "nothing was found: this test looks for the wrong thing"
    try:
        tuple(TopologicalSorter(needs).static_order())
    except CycleError as circle:
        pytest.fail(" needs ".join(circle.args[1]))


def test_no_two_packages_import_each_other() -> None:
    """Sibling packages, at any depth, form no import cycle. Imports for type checking count too."""
    packages = {name_of(path) for path in SOURCE.rglob("__init__.py")}
    needs: dict[str, set[str]] = {package: set() for package in packages}
    for path in modules():
        for other in imports(path, for_types=True):
            pairs = zip(
                accumulate(name_of(path).split("."), "{}.{}".format),
                accumulate(other.split("."), "{}.{}".format),
                strict=False,
            )
            mine, theirs = next(((a, b) for a, b in pairs if a != b), ("", ""))
            if {mine, theirs} <= packages:
                needs[mine].add(theirs)
    assert "thems_jobs.core.machines" in needs["thems_jobs.core.planners"], "this test finds no imports"
    try:
        tuple(TopologicalSorter(needs).static_order())
    except CycleError as cycle:
        pytest.fail(" is imported by ".join(cycle.args[1]))


def test_only_the_command_lines_print_and_exit() -> None:
    """Ours is a package, the lab has its own; `lab/supervisor.py` is a process of its own, which ends with its order."""
    command_lines = (SOURCE / "cli", SOURCE / "lab" / "cli", SOURCE / "lab" / "supervisor.py")
    found = set()
    for path in modules():
        if {"print", "sys.exit", "typer.Exit"} & called(path):
            found.add(path)
    assert SOURCE / "cli" / "execute.py" in found, "nothing was found: this test looks for the wrong thing"
    assert not [path for path in found if not any(path.is_relative_to(place) for place in command_lines)]


def called(path: Path) -> set[str]:
    """Given a module's file, return what is called in it, as it is written there."""
    return {ast.unparse(node.func) for node in nodes(path) if isinstance(node, ast.Call)}


LOWEST = ("errors", "run_log", "parameters", "notify")  # they use no command, nor what runs one


def test_the_command_line_flows_one_way() -> None:
    """The face mounts the commands, these use what they share; no command uses another, nothing below the face."""
    shared = {f"thems_jobs.cli.{name}" for name in ("options", "execute", *LOWEST)}
    lowest = {f"thems_jobs.cli.{name}" for name in LOWEST}
    below = [path for path in (SOURCE / "cli").glob("*.py") if path.name != "__init__.py"]
    assert {name_of(path) for path in below} > shared
    for path in below:
        used = {name for name in own_imports(path) if layer(name) == "cli"} - {"thems_jobs.cli"}
        assert used <= shared, f"{name_of(path)} uses {used - shared}"
        assert name_of(path) not in shared or used <= lowest


def test_a_module_is_one_idea() -> None:
    """Nobody reads five hundred lines with pleasure; a command line, three hundred and fifty."""
    for path in modules():
        limit = 350 if path.is_relative_to(SOURCE / "cli") else 500
        assert len(path.read_text().splitlines()) <= limit, f"{name_of(path)}: split it where it has two ideas"


def test_jobs_do_not_use_each_other() -> None:
    """A job has parameters, a plan and a `job` function; what several share is a named module beside them."""
    jobs = {name_of(p) for p in (SOURCE / "jobs").glob("*.py") if "\ndef job(" in p.read_text()}
    assert jobs, "no job was found: this test looks for the wrong thing"
    for path in (SOURCE / "jobs").glob("*.py"):
        others = own_imports(path) & (jobs - {name_of(path)})
        assert not others, f"{name_of(path)} uses {others}"


def test_each_library_is_imported_by_one_client() -> None:
    owners: dict[str, set[str]] = {}
    for path in modules():
        for name in imports(path):
            root = name.split(".")[0]
            if root in ("proxmoxer", "pymysql", "requests", "ansible_runner", "tenacity", "jenkins", "jenkins_jobs"):
                owners.setdefault(root, set()).add(layer(name_of(path)))
    assert owners
    assert all(layers <= {"clients", "lab", "tls"} for layers in owners.values()), owners


# What all kinds of machines share; a name here is what it would be in a sentence: `web_tier` is about web machines.
GENERAL_PLANNERS = (
    "fleet",
    "predict",
    "gate_registry",
    "undrain",
    "warm_pool",
    "node_reboot",
    "temporary_vms",
    "health",
)
GENERAL = (
    *(SOURCE / "core" / "machines").glob("*.py"),
    *(SOURCE / "core" / "planners" / f"{name}.py" for name in GENERAL_PLANNERS),
    *(SOURCE / "core" / name for name in ("facts.py", "plan.py", "record.py", "job.py", "rules.py")),
    *(
        SOURCE / "ops" / name
        for name in ("inventory/observe.py", "inventory/ownership.py", "perform.py", "effects.py", "ansible_vars.py")
    ),
    *(SOURCE / "run").glob("*.py"),
)
OF_A_ROLE = {*RULES, "balancers", "databases", "proxies", "galera", "proxysql"}


@pytest.mark.parametrize("path", GENERAL, ids=name_of)
def test_general_code_names_no_kind_of_machine(path: Path) -> None:
    """It speaks the words of core/rules.py and jobs/effects.py; what is particular about a role is in its room."""
    rooms = {f"thems_jobs.{layer}.roles.{room}" for layer in ("core", "ops") for room in OF_A_ROLE}
    assert not {used for used in own_imports(path) if any(f"{used}.".startswith(f"{room}.") for room in rooms)}
    words = {word.lower() for name in names_in(path) for word in re.findall(r"[A-Z]?[a-z]+", name)}
    assert not words & OF_A_ROLE


def names_in(path: Path) -> Iterator[str]:
    """Given a module's file, return every name and every text in it, but docstrings and what is written for people."""
    told = [node for node in nodes(path) if isinstance(node, ast.Call) and ast.unparse(node.func) == "ActionInfo"]
    for_people = {id(part) for call in told for part in ast.walk(call)}
    docstrings = {
        id(node.body[0].value)
        for node in nodes(path)
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef)
        and node.body
        and isinstance(node.body[0], ast.Expr)
    }
    for node in nodes(path):
        if id(node) in for_people:  # what a machine is doing, as people call it
            continue
        if isinstance(node, ast.Name):
            yield node.id
        elif isinstance(node, ast.Attribute):
            yield node.attr
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and "\n" not in node.value:
            yield "" if id(node) in docstrings else node.value


def test_every_role_has_its_rooms() -> None:
    """A role that the platform file may name has rules, effects and an Ansible role; nothing else names them all."""
    declared = set(get_args(get_type_hints(Tier)["role"]))
    assert set(RULES) == set(EFFECTS) == declared
    ansible = SOURCE.parents[1] / "resources" / "ansible" / "roles"
    assert not [role for role in declared if not (ansible / role / "tasks" / "converge.yml").exists()]


def test_every_kind_of_step_has_an_effect() -> None:
    """Whatever a plan may contain is carried out by some job or role, unless it only waits."""
    carried_out = set[str]()
    for path in (*(SOURCE / "jobs").rglob("*.py"), *(SOURCE / "ops").rglob("*.py")):
        for node in nodes(path):
            if isinstance(node, ast.Dict):  # a table of effects
                carried_out |= {ast.unparse(key) for key in node.keys if key}
            elif isinstance(node, ast.Compare) and ast.unparse(node.left).endswith(".action"):
                carried_out |= {ast.unparse(part) for other in node.comparators for part in ast.walk(other)}
    missing = [a.name for a in Action if not a.startswith("await-") and f"Action.{a.name}" not in carried_out]
    assert not missing, "write their effects in src/thems_jobs/jobs/"
