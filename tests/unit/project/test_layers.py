"""The layering rules, enforced by reading every import of the package."""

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
    "abc", "collections", "contextlib", "dataclasses", "datetime", "decimal", "difflib", "enum", "functools",
    "hashlib", "heapq", "html", "ipaddress", "itertools", "json", "math", "operator", "re", "statistics", "string",
    "typing", "urllib", "xml", "zoneinfo",  # of urllib, only parse
}  # fmt: skip


def modules() -> list[Path]:
    return sorted(SOURCE.rglob("*.py"))


def layer(module: str) -> str:
    """Return a module's layer: `clients` for `thems_jobs.clients.ssh`, or a top-level module's own name."""
    return module.split(".")[1] if "." in module else ""


@cache
def imports(path: Path, for_types: bool = False) -> set[str]:
    """Return the full names of all modules that a file imports, at any level of nesting.

    Imports under TYPE_CHECKING do not happen at run time, and count only with `for_types`.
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
            assert node.level == 0, f"{path}: use absolute imports"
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
        assert layers <= {"core", "errors"}, "core imports only core and errors"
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
        assert layers <= {"config", "core", "errors", "resources"}
    if mine in ("run", "output"):
        assert not layers & {"clients", "jobs", "ops"}
    if mine == "run":
        assert "output" not in layers, "run does not import output"
    if mine in ("jobs", "ops"):
        assert not layers & {"run", "output"}
    if mine == "ops":
        assert "jobs" not in layers, "shared side effects use no job"
    if mine == "lab":
        assert layers <= {"lab"}, "the lab imports nothing else, so that it cannot share a client's bugs"
    if "lab" in layers and mine != "lab":
        assert mine == "cli", "only the command line mounts the lab"
    if mine != "cli":
        assert "cli" not in layers, "nothing uses the command line"


def test_core_has_no_import_cycle() -> None:
    """Imports for type checking count too."""
    core = {name_of(path): path for path in (SOURCE / "core").rglob("*.py")}
    needs = {name: {other for other in imports(path, for_types=True) if other in core} for name, path in core.items()}
    assert needs["thems_jobs.core.facts"], "this test finds no imports"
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
    """There are two: the main one and the lab's. `lab/supervisor.py` is a separate process that may exit too."""
    command_lines = (SOURCE / "cli", SOURCE / "lab" / "cli", SOURCE / "lab" / "supervisor.py")
    found = set()
    for path in modules():
        if {"print", "sys.exit", "typer.Exit"} & called(path):
            found.add(path)
    assert SOURCE / "cli" / "execute.py" in found, "this test finds no calls"
    assert not [path for path in found if not any(path.is_relative_to(place) for place in command_lines)]


def called(path: Path) -> set[str]:
    """Return the source text of every function that a file calls."""
    return {ast.unparse(node.func) for node in nodes(path) if isinstance(node, ast.Call)}


LOWEST = (
    "errors",
    "event_reports",
    "hooks",
    "run_log",
    "parameters",
    "notes",
    "notify",
    "progress",
    "prompts",
    "signals",
)  # these import no command and nothing that runs one


def test_the_command_line_flows_one_way() -> None:
    """The entry point mounts the commands, which import only shared modules, never each other."""
    shared = {f"thems_jobs.cli.{name}" for name in ("options", "execute", *LOWEST)}
    lowest = {f"thems_jobs.cli.{name}" for name in LOWEST}
    below = [path for path in (SOURCE / "cli").glob("*.py") if path.name != "__init__.py"]
    assert {name_of(path) for path in below} > shared
    for path in below:
        used = {name for name in own_imports(path) if layer(name) == "cli"} - {"thems_jobs.cli"}
        # These build on the shared modules: for commands without a plan, and for those with several stages.
        allowed = shared | {"thems_jobs.cli.audit", "thems_jobs.cli.night", "thems_jobs.cli.stages"}
        assert used <= allowed, f"{name_of(path)} uses {used - allowed}"
        assert name_of(path) not in shared or used <= lowest


def test_no_module_is_too_long() -> None:
    """The limit is 500 lines, and 350 in cli."""
    for path in modules():
        limit = 350 if path.is_relative_to(SOURCE / "cli") else 500
        assert len(path.read_text().splitlines()) <= limit, f"{name_of(path)}: split it by responsibility"


def test_every_function_fits_on_a_screen() -> None:
    """The limit is 60 lines."""
    too_long = [
        f"{name_of(path)}.{node.name}"
        for path in modules()
        for node in nodes(path)
        if isinstance(node, ast.FunctionDef) and (node.end_lineno or 0) - node.lineno >= 60
    ]
    assert too_long == []


def test_jobs_do_not_use_each_other() -> None:
    """A job has parameters, a plan and a `job` function. Code that jobs share belongs in ops."""
    jobs = {name_of(p) for p in (SOURCE / "jobs").glob("*.py") if "\ndef job(" in p.read_text()}
    assert jobs, "this test finds no jobs"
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


# Code that all roles share. Identifiers are split into words, so `web_tier` counts as naming the web role.
GENERAL_PLANNERS = (
    "fleet",
    "predict",
    "gate_registry",
    "undrain",
    "repair",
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
def test_general_code_names_no_role(path: Path) -> None:
    """It uses the interfaces in core/rules.py and ops/effects.py. Role-specific code belongs in the role's modules."""
    rooms = {f"thems_jobs.{layer}.roles.{room}" for layer in ("core", "ops") for room in OF_A_ROLE}
    assert not {used for used in own_imports(path) if any(f"{used}.".startswith(f"{room}.") for room in rooms)}
    words = {word.lower() for name in names_in(path) for word in re.findall(r"[A-Z]?[a-z]+", name)}
    assert not words & OF_A_ROLE


def names_in(path: Path) -> Iterator[str]:
    """Yield every identifier and string in a file, except docstrings and progress texts."""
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
        if id(node) in for_people:  # progress text of a step
            continue
        if isinstance(node, ast.Name):
            yield node.id
        elif isinstance(node, ast.Attribute):
            yield node.attr
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and "\n" not in node.value:
            yield "" if id(node) in docstrings else node.value


def test_every_role_has_rules_effects_and_an_ansible_role() -> None:
    """These must cover exactly the roles that the platform file accepts."""
    declared = set(get_args(get_type_hints(Tier)["role"]))
    assert set(RULES) == set(EFFECTS) == declared
    ansible = SOURCE.parents[1] / "resources" / "ansible" / "roles"
    assert not [role for role in declared if not (ansible / role / "tasks" / "converge.yml").exists()]


def test_every_kind_of_step_has_an_effect() -> None:
    """Every action except the waits is implemented by a job or a role."""
    carried_out = {"Action.COPY_REPLICA"}  # it stands for `store-replicate` in the plan of `failover`
    carried_out |= {"Action.SAVE_EVIDENCE", "Action.END_SESSIONS", "Action.ROTATE_SECRETS"}  # by cli/incident.py
    for path in (*(SOURCE / "jobs").rglob("*.py"), *(SOURCE / "ops").rglob("*.py")):
        for node in nodes(path):
            if isinstance(node, ast.Dict):  # a table of effects
                carried_out |= {ast.unparse(key) for key in node.keys if key}
            elif isinstance(node, ast.Compare) and ast.unparse(node.left).endswith(".action"):
                carried_out |= {ast.unparse(part) for other in node.comparators for part in ast.walk(other)}
    missing = [a.name for a in Action if not a.startswith("await-") and f"Action.{a.name}" not in carried_out]
    assert not missing, "write their effects in src/thems_jobs/jobs/ or ops/"
