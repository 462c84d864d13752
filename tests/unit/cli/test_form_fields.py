"""The fields of Jenkins' forms are untrusted: each is validated before any system is contacted or any file is run."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.platform_files import whole_example
from tests.unit.cli.test_cli import LATER, Run, run  # noqa: F401 - a fixture
from thems_jobs.jobs.load_test import parse_scenario

ROOT = Path(__file__).parents[3]
BAD = "../a b';\u202e"
EVENT = {"tier": {"web": "4"}, "until": LATER}
# By job and field: the command, and the parameter file that its step writes for a bad value.
FIELDS: dict[tuple[str, str], tuple[str, dict[str, Any]]] = {
    ("daily-report", "DAY"): ("daily-report", {"day": BAD}),
    ("daily-report", "EVENT"): ("daily-report", {"event": BAD}),
    ("accept-host-keys", "MACHINES"): ("accept-host-keys", {"names": [BAD]}),
    ("diagnose", "ARGUMENT"): ("diagnose", {"name": "logs", "argument": BAD}),
    ("diagnose", "MACHINE"): ("diagnose", {"name": "logs", "machine": BAD}),
    ("diagnose", "SINCE"): ("diagnose", {"name": "logs", "since": BAD}),
    ("galera-recover", "BOOTSTRAP"): ("galera-recover", {"bootstrap": BAD}),
    ("provision", "EXCLUDE_NODE"): ("provision", {"exclude-node": BAD}),
    ("store-replicate", "MAX_DELETE"): ("store-replicate", {"max-delete": BAD}),
    ("staging", "BRANCH"): ("staging up", {"branch": BAD}),
    ("staging", "UNTIL"): ("staging up", {"until": BAD}),
    ("tamper", "ACCEPT"): ("tamper", {"accept": [BAD]}),
    ("template-build", "TIERS"): ("template build", {"tiers": [BAD]}),
    ("load-test", "MAX_P95"): ("load-test", {"max-p95": BAD}),
    ("load-test", "MAX_ERRORS"): ("load-test", {"max-errors": BAD}),
    ("load-test", "SCENARIO"): ("load-test", {"scenario": BAD}),
    ("os-rollback", "TIERS"): ("os-rollback", {"tiers": [BAD]}),
    ("provision", "TIERS"): ("provision", {"tiers": [BAD]}),
    ("redeploy-machine", "MACHINE"): ("provision", {"replace": [BAD]}),
    ("redeploy-machine", "EXCLUDE_NODE"): ("provision", {"exclude-node": BAD}),
    ("restore", "TO"): ("restore", {"to": BAD}),
    ("restore", "BEFORE"): ("restore", {"before": BAD}),
    ("restore", "BACKUP"): ("restore", {"name": BAD}),
    ("scale-for-event", "SHOPPERS"): ("scale", {"shoppers": BAD, "until": LATER}),
    ("scale-for-event", "WEB"): ("scale", EVENT | {"tier": {"web": BAD}}),
    ("scale-for-event", "DB"): ("scale", EVENT | {"tier": {"db": BAD}}),
    ("scale-for-event", "UNTIL"): ("scale", EVENT | {"until": BAD}),
    ("scale-for-event", "EVENT"): ("scale", EVENT | {"event": BAD}),
    ("scale-for-event", "REASON"): ("scale", EVENT | {"reason": BAD}),
}
LOCUSTFILE = "import locust\nopen(__file__ + '.ran', 'w')\n"


@pytest.fixture
def platform_file(tmp_path: Path) -> Path:
    """A platform file in a repository. Its secrets are missing, so no command gets as far as a connection."""
    files = {
        "repo/shop/platform.yaml": whole_example(), "repo/tests/good.py": LOCUSTFILE, "repo/tests/words.csv": "hat",
        "repo/script.py": "dummyWord123", "repo/broken.py": "import locust\ndummyWord123 (",
        "repo/note.txt": LOCUSTFILE,
    }  # fmt: skip
    untracked = dict.fromkeys(("outside.py", "repo/tests/secrets/key.py", "repo/plugin/other.py"), LOCUSTFILE)
    for name, text in (files | untracked).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    links = {"repo/out.py": "../outside.py", "repo/tests/key.py": "secrets/key.py", "repo/in.py": "tests/good.py"}
    for name, target in links.items():
        (tmp_path / name).symlink_to(target)
    for folder, names in (("repo", [*files, *links]), ("repo/plugin", ["repo/plugin/other.py"])):
        for command in (["init", "--quiet"], ["add", *(str(tmp_path / name) for name in names)]):
            subprocess.run(["git", *command], cwd=tmp_path / folder, check=True)
    return tmp_path / "repo/shop/platform.yaml"


def test_every_text_field_is_listed_here() -> None:
    """Add a new field to FIELDS, and a validator to its command. The golden files are what Jenkins gets from jobs/."""
    pattern = r"<([\w.]+ParameterDefinition)>\s*<name>(\w+)</name>"
    found = {
        (file.stem, name) for file in (ROOT / "tests/golden/jobs").glob("*.xml")
        for kind, name in re.findall(pattern, file.read_text()) if not re.search(r"\.(Boolean|Choice)Param", kind)
    }  # fmt: skip
    defined = {
        (file.stem, parameter["string"]["name"]) for file in (ROOT / "jobs").glob("*.yaml")
        for entry in yaml.safe_load(file.read_text()) for parameter in entry.get("job", {}).get("parameters", [])
        if isinstance(parameter, dict) and "string" in parameter
    }  # fmt: skip
    assert found == defined == FIELDS.keys()


@pytest.mark.parametrize("field", FIELDS, ids=" ".join)
def test_a_bad_value_is_named_and_ends_with_exit_2(
    run: Run,  # noqa: F811
    platform_file: Path,
    field: tuple[str, str],
) -> None:
    (command, values), file = FIELDS[field], platform_file.with_name("parameters.json")
    file.write_text(json.dumps(values))
    code, out, err = run(*command.split(), "--platform", platform_file, "--parameters", file)
    assert (code, out) == (2, "")
    assert re.search(rf"found '?\"?\.\./a b|Invalid value for '--{[*values][-1]}'", " ".join(err.split())), err
    assert "\u202e" not in err


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        *((name, "a .py file that git tracks") for name in ("../outside.py", "../missing.py", "out.py", "note.txt")),
        *((name, "a .py file that git tracks") for name in ("tests/secrets/key.py", "tests/key.py", "plugin/other.py")),
        ("a\0.py", "a .py file that git tracks"),
        ("script.py", "a locustfile"),
        ("broken.py", "valid Python; line 2 is not"),
    ],
)
def test_only_a_tracked_locustfile_is_a_scenario(platform_file: Path, name: str, expected: str) -> None:
    scenario, (problem,) = parse_scenario(platform_file.parents[1] / name, platform_file)
    assert (scenario, f"expected {expected}" in problem, "dummyWord123" in problem) == (None, True, False)


def test_a_scenario_is_accepted_without_running_it(platform_file: Path, tmp_path: Path) -> None:
    tests = platform_file.parents[1] / "tests"
    scenario, problems = parse_scenario(tests / "../in.py", platform_file)
    assert scenario
    assert (scenario.path, scenario.files, problems) == (tests / "good.py", (scenario.path, tests / "words.csv"), [])
    assert [*tmp_path.rglob("*.ran")] == []
