"""The command line: input validation, output and exit codes."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import termios
from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from shutil import copytree

import pytest
import typer
from rich.console import Group

from tests.support import sample_outcomes
from tests.support.model_world import ModelWorld
from tests.support.platform_files import without_database
from thems_jobs import __version__, cli, resources
from thems_jobs.cli import errors, execute
from thems_jobs.clock import SystemClock
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.notifications import build_notification
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.plan import Refusal
from thems_jobs.core.record import Lease, Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import UsageError
from thems_jobs.jobs import provision, scale
from thems_jobs.netns import enter_network
from thems_jobs.output.terminal import render_command
from thems_jobs.run.host import identify_user
from thems_jobs.run.invocation import Invocation
from thems_jobs.tempdir import PREFIX

pytestmark = pytest.mark.timeout(60)
LATER = (datetime.now(UTC) + timedelta(days=2)).isoformat(timespec="minutes")
Run = Callable[..., tuple[int, str, str]]


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with an SSH key and a CA certificate."""
    folder = tmp_path_factory.mktemp("keys")
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / "ssh_key")], check=True)
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", os.devnull, "-subj", "/CN=test",
         "-out", str(folder / "ca.pem")],
        check=True, capture_output=True,
    )  # fmt: skip
    return folder


@pytest.fixture
def platform_file(tmp_path: Path, keys: Path) -> Path:
    """Return a platform file with its secrets, whose Proxmox API is unreachable."""
    copytree(keys, tmp_path, dirs_exist_ok=True)
    text = without_database()
    text = text.replace("10.77.0.1:8006", "127.0.0.1:9").replace("reach:\n  netns: netns\n", "")
    path = tmp_path / "platform.yaml"
    path.write_text(text.replace("api_s: 15", "api_s: 1"))
    (tmp_path / "token").write_text("c0ffee00-0000-4000-8000-000000000000\n")
    (tmp_path / "token").chmod(0o600)
    return path


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    """Return a function that runs the command line in this process and returns exit code, stdout and stderr."""
    signals = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    monkeypatch.delenv("THEMS_PLATFORM", raising=False)

    def run_cli(*arguments: object) -> tuple[int, str, str]:
        monkeypatch.setattr(sys, "argv", ["thems-jobs", *map(str, arguments)])
        capsys.readouterr()
        with pytest.raises(SystemExit) as ended:
            cli.main()
        output = capsys.readouterr()
        return int(ended.value.code or 0), output.out, output.err

    yield run_cli
    for number, handler in signals.items():
        signal.signal(number, handler)


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (["provision", "wbe"], r"TIERS: found 'wbe', expected one of the platform's tiers: "),
        (
            ["provision", "--exclude-node", "pve9"],
            r"--exclude-node: found 'pve9', expected a node that the platform uses: pve1, pve2",
        ),
        (["provision", "--replace", "web-1"], r"--replace: found 'web-1', expected a VM name, shop-TIER-NUMBER"),
        (["scale"], r"found nothing to do, expected one of --tier, --extend, --end, --expire, --calendar"),
        (["scale", "--tier", "web=6"], r"--until: found nothing, expected the end of the event"),
        (["scale", "--tier", "web=0", "--until", LATER], r"--tier web: found 0, expected a number from 2 to 12"),
        (["scale", "--tier", "web=13", "--until", LATER], r"--tier web: found 13, expected a number from 2 to 12"),
        (["scale", "--tier", "wbe=6", "--until", LATER], r"--tier wbe: found 6, expected one of the platform's tiers"),
        (["scale", "--tier", "web=six", "--until", LATER], r"--tier web: found 'six', expected a whole number"),
        (["scale", "--tier", "web", "--until", LATER], r"--tier: found 'web', expected TIER=NUMBER"),
        (["scale", "--tier", "web=4", "--tier", "web=5", "--until", LATER], r"found web twice"),
        (
            ["scale", "--tier", "web=6", "--until", "2020-01-01T00:00Z"],
            r"--until: found 2020-01-01 00:00 UTC, expected a time in the future",
        ),
        (
            ["scale", "--tier", "web=6", "--until", "9999-12-31T23:59-12:00"],
            r"--until: found '9999.*expected a time such",
        ),
        (
            ["scale", "--tier", "web=6", "--until", "11"],
            r"--until: found '11', expected a time such as 23:00, tomorrow",
        ),
        (["scale", "--tier", "web=6", "--until", LATER, "--event", "a b"], r"--event: found 'a b'"),
        (["scale", "--tier", "web=6", "--end", "gala", "--until", LATER], r"found --tier and --end, expected one of"),
        (["scale", "--end", "gala", "--until", LATER], r"--until: found it with --end, expected it with --tier"),
        (["scale", "--end", "gala", "--reason", "x"], r"✗ --reason: found it with --end, expected it with --tier"),
        (["scale", "--extend", "gala"], r"--until: found nothing"),
        (["scale", "--tier", "web=6", "--until", LATER, "--reason", "x" * 201], r"found 201 characters"),
        (["scale", "--calendar", "/nowhere.yaml"], r"/nowhere.yaml: the calendar cannot be read"),
        (["scale", "--frobnicate"], r"No such option: --frobnicate"),
        (["template", "build", "wbe"], r"found 'wbe', expected one of"),
    ],
)
def test_bad_input_is_a_clear_sentence_and_exit_2(
    run: Run, platform_file: Path, arguments: list[str], sentence: str
) -> None:
    code, out, err = run(*arguments, "--platform", platform_file)
    assert (code, out) == (2, "")
    assert re.search(sentence, err), err
    assert "Traceback" not in err
    assert err.count("✗") <= 1, err


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["galera-health"], "has no database.cluster"),
        (["backup", "--if-older", "12"], "has no database.cluster"),
        (["restore-test", "--scheduled"], "has no database.cluster"),
        (["wordpress-update", "--scheduled"], "has no section `shop`"),
        (["certificate", "--scheduled"], "has no balancing.https"),
    ],
)
def test_a_scheduled_job_for_an_unconfigured_feature_succeeds(
    run: Run, platform_file: Path, tmp_path: Path, arguments: list[str], why: str
) -> None:
    """No action is needed, and otherwise its Jenkins job would always be red."""
    assert run(*arguments, "--platform", platform_file, "--report-dir", tmp_path / "report")[0] == 0
    message = (tmp_path / "report" / "message.txt").read_text()
    assert why in message
    assert message.endswith("If that is intended, disable this job's schedule.\n")
    person = ["galera-health", "--for", "restart", "shop-db-1"] if arguments == ["galera-health"] else arguments[:1]
    code, _, err = run(*person, "--platform", platform_file)
    assert (code, why in err) == (2, True), "a manual run gets a usage error"


def test_an_empty_credential_is_named_by_its_id(
    run: Run, platform_file: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    empty = tmp_path / "secretFiles" / "6c1d5a34" / "proxmox-token"
    empty.parent.mkdir(parents=True)
    empty.touch(mode=0o600)
    monkeypatch.setenv("THEMS_PROXMOX_TOKEN_FILE", str(empty))
    monkeypatch.setenv("THEMS_SECRETS", "THEMS_SSH_KEY_FILE=thems-ssh-key THEMS_PROXMOX_TOKEN_FILE=thems-proxmox-token")
    code, _, err = run("status", "--platform", platform_file)
    assert code == 2
    assert "credential thems-proxmox-token" in err
    assert str(empty.parent) not in err


def test_a_credential_that_fails_during_a_run_is_named_by_its_id(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """An example is an SSH key with a passphrase, which is only noticed when the first VM needs it."""
    path = "/agent/secretFiles/6c1d5a34/ssh-key"
    monkeypatch.setenv("THEMS_SSH_KEY_FILE", path)
    monkeypatch.setenv("THEMS_SECRETS", "THEMS_SSH_KEY_FILE=thems-ssh-key")
    why = f"{path}: this is not a usable private key."
    halted = sample_outcomes.halted()
    steps = tuple(replace(step, detail=why) for step in halted.steps)
    refusals = (Refusal("ssh-key-unreadable", path, why, "a private key", f"Replace {path}."),)
    outcome = replace(halted, message=f"Halted: {why}", steps=steps, refusals=refusals)
    invocation = Invocation(("provision",), False, True, "", False, False, tmp_path, "anna")
    execute.report_outcome(outcome, invocation)
    report = "".join(file.read_text() for file in tmp_path.iterdir() if file.is_file())
    for text in (report, capsys.readouterr().out):
        assert "credential thems-ssh-key: this is not a usable private key" in " ".join(text.split())
        assert "6c1d5a34" not in text


def test_several_errors_are_reported_at_once(run: Run, platform_file: Path) -> None:
    code, _, err = run("scale", "--platform", platform_file, "--tier", "web=0", "--tier", "x", "--until", "never")
    assert code == 2
    assert err.count("✗") == 3


@pytest.mark.parametrize("command", ["scale", "warm-pool"])
def test_a_malformed_calendar_reports_each_error(run: Run, platform_file: Path, command: str) -> None:
    calendar = platform_file.with_name("events.yaml")
    calendar.write_text("- {name: a b, start: soon, end: 2036-01-01T00:00Z, tiers: {web: 6}}\n")
    code, _, err = run(command, "--platform", platform_file, "--calendar", calendar)
    assert code == 2
    assert "[0].name: found 'a b'" in err
    assert "[0].start: found 'soon'" in err


def test_an_event_that_is_over_breaks_no_calendar(run: Run, platform_file: Path) -> None:
    calendar = platform_file.with_name("events.yaml")
    past = "- {name: old, start: 2020-01-01T00:00Z, end: 2020-01-02T00:00Z, tiers: {gone: 6}}\n"
    calendar.write_text(past + "- {name: gala, start: 2036-01-01T00:00Z, end: 2036-01-02T00:00Z, tiers: {web: 6}}\n")
    assert run("scale", "--platform", platform_file, "--calendar", calendar, "--dry-run")[0] == 4  # valid, but no API
    calendar.write_text(calendar.read_text().replace("web: 6", "web: 99"))
    code, _, err = run("scale", "--platform", platform_file, "--calendar", calendar, "--dry-run")
    assert (code, err.count("✗")) == (2, 1)
    assert "event gala, web: found 99, expected a number from 2 to 12" in err


def test_missing_platform_and_secrets_are_usage(run: Run, platform_file: Path) -> None:
    assert run("status")[0] == 2
    assert "THEMS_PLATFORM" in run("status")[2]
    (platform_file.parent / "token").unlink()
    code, _, err = run("status", "--platform", platform_file)
    assert code == 2
    assert "token: the API token cannot be read (No such file or directory)" in err


def test_an_unreachable_endpoint_is_a_refusal(run: Run, platform_file: Path) -> None:
    for arguments in (["status"], ["provision", "--yes"], ["provision", "--dry-run"]):
        code, out, err = run(*arguments, "--platform", platform_file)
        assert code == 4, err
        assert "127.0.0.1:9" in out + err
        assert "c0ffee00" not in out + err


def test_every_run_removes_stale_temporary_directories(
    run: Run, platform_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(platform_file.parent))
    left = platform_file.parent / f"{PREFIX}left"
    left.mkdir()
    assert run("status", "--platform", platform_file)[0] == 4
    assert list(platform_file.parent.glob(f"{PREFIX}*")) == []


def test_refusals_reach_the_report_and_json(run: Run, platform_file: Path, tmp_path: Path) -> None:
    code, out, _ = run("provision", "--yes", "--json", "--report-dir", tmp_path / "r", "--platform", platform_file)
    assert code == 4
    assert json.loads(out)["outcome"] == "refused"
    assert json.loads((tmp_path / "r" / "report.json").read_text()) == json.loads(out)
    assert (tmp_path / "r" / "gates.xml").exists()
    assert (tmp_path / "r" / "report.html").exists()


def test_parameters_come_from_a_file_and_the_command_line_wins(run: Run, platform_file: Path) -> None:
    parameters = platform_file.with_name("parameters.json")
    parameters.write_text(
        json.dumps({"tier": {"web": 99, "db": ""}, "until": LATER, "platform": str(platform_file), "end": ""})
    )
    assert "web: found 99" in run("scale", "--parameters", parameters)[2]
    assert "web: found 0" in run("scale", "--parameters", parameters, "--tier", "web=0")[2]
    parameters.write_text(json.dumps({"tiers": ["web=6"], "until": {"a": 1}}))
    code, _, err = run("scale", "--parameters", parameters, "--platform", platform_file)
    assert code == 2
    assert "did you mean tier?" in err
    assert "until: found" in err
    parameters.write_text("{")
    assert "is not JSON" in run("scale", "--parameters", parameters, "--platform", platform_file)[2]


def test_errors_name_the_fields_of_the_form(run: Run, platform_file: Path, tmp_path: Path) -> None:
    """Called as the step scaleForEvent calls it. Each error is a line on the build page."""
    form = {"tier web": "WEB", "until": "UNTIL", "event": "EVENT"}
    filled_in = {"tier": {"web": "six"}, "until": "11", "event": "Our gala!"}
    parameters = tmp_path / "parameters.json"
    parameters.write_text(json.dumps({**filled_in, "form": form, "report-dir": str(tmp_path / "report")}))
    code, _, err = run("scale", "--platform", platform_file, "--parameters", parameters)
    web, until, event = (tmp_path / "report" / "message.txt").read_text().splitlines()
    assert code == 2
    assert web == "WEB: found 'six', expected a whole number, for example 6."
    assert until.startswith("UNTIL: found '11', expected a time such as 23:00, tomorrow 2:00")
    assert event.startswith("EVENT: found 'Our gala!', expected at most 40 letters")
    assert event.endswith(" Nothing was changed. Runbook: thems-jobs explain usage")
    assert "--" not in err


def test_the_suggested_command_has_an_absolute_time(
    run: Run, platform_file: Path, platform: Platform, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """`6 hours` would mean a different time when the command is run again."""
    world = ModelWorld(platform, provision.Parameters())
    monkeypatch.setattr(execute, "connect", lambda *_: nullcontext((None, SystemClock())))
    monkeypatch.setattr(scale, "job", lambda *_: world.job())
    monkeypatch.setenv("THEMS_ASKED_AT_MS", str(int(datetime(2036, 1, 1, 12, tzinfo=UTC).timestamp() * 1000)))
    asked = ("scale", "--tier", "web=6", "--until", "6 hours", "--dry-run", "--platform", platform_file)
    assert run(*asked, "--report-dir", tmp_path)[0] == 0
    again = json.loads((tmp_path / "report.json").read_text())["next"]
    assert "6 hours" not in again
    assert "--until 2036-01-01T18:00+00:00 --expect-plan " in again


def test_a_calendar_in_the_parameters_is_relative_to_the_working_directory(
    run: Run, platform_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Called as the step eventCalendar calls it: with a parameters file, in the checkout."""
    monkeypatch.chdir(platform_file.parent)
    wanted = {"calendar": "events.yaml", "yes": True, "report-dir": "report", "started-by": "Started by timer"}
    Path("parameters.json").write_text(json.dumps(wanted))
    gala = "- {name: gala, start: 2035-12-31T00:00Z, end: 2036-01-01T00:00Z, tiers: {web: 6}}"
    for text, code, sentence in (
        (None, 2, "events.yaml: the calendar cannot be read (No such file or directory). Nothing was changed."),
        ("", 2, "events.yaml: the calendar is empty. Nothing was changed."),
        (gala.replace("2035-12-31", "soon"), 2, "events.yaml: line 1, [0].start: found 'soonT00:00Z'"),
        ("[]", 4, "127.0.0.1:9"),  # valid, but the API is unreachable
        (gala, 4, "127.0.0.1:9"),
    ):
        if text is not None:
            Path("events.yaml").write_text(text)
        assert run("scale", "--platform", platform_file, "--parameters", "parameters.json")[0] == code
        assert sentence in Path("report", "message.txt").read_text()
    report = json.loads(Path("report", "report.json").read_text())
    assert report["started_by"] == "Started by timer"
    # The parameters file is deleted after the build, so the reported command contains its values.
    assert report["command"] == f"thems-jobs scale --platform {platform_file} --calendar events.yaml --yes"


def test_a_parameters_file_is_inlined_in_the_displayed_command() -> None:
    said = {
        "": ["web", "db"],
        "--replace": ["shop-web-1", "shop-web-2"],
        "--dry-run": True,
        "--yes": False,
        "--until": "23:00",
    }
    invocation = invoked("--parameters", "p.json", "--until=22:00").inline_parameters(said)
    assert (
        invocation.command
        == "thems-jobs provision --until=22:00 web db --replace shop-web-1 --replace shop-web-2 --dry-run"
    )


def test_an_early_error_reaches_the_build_page(run: Run, platform_file: Path, tmp_path: Path) -> None:
    folder = tmp_path / "r"
    code, _, err = run("scale", "--tier", "web=lots", "--report-dir", folder, "--platform", platform_file)
    assert code == 2
    message = (folder / "message.txt").read_text()
    assert "--tier web: found 'lots', expected a whole number" in message
    assert "Nothing was changed." in message
    assert message.count("\n") == 2, "one line per error"
    assert "'lots'" in err
    assert (folder / "plan.txt").read_text() == ""


def test_a_bug_is_one_line_and_a_log_file(
    run: Run, platform_file: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr("hashlib.sha256", lambda *_: 1 / 0)
    code, out, err = run("status", "--platform", platform_file)
    assert (code, out) == (1, "")
    assert len(err.strip().splitlines()) == 1, err
    assert "ZeroDivisionError" in err
    log = next((tmp_path / "state" / "thems-jobs").glob("crash-*.log"))
    assert str(log) in err
    assert "Traceback" in log.read_text()


def test_help_needs_nothing_heavy() -> None:
    code = "import sys; import thems_jobs.cli; print(*sorted({m.split('.')[0] for m in sys.modules}))"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert not {"rich", "pydantic", "yaml", "jinja2", "requests", "proxmoxer", "ansible_runner"} & set(loaded)


def test_help_lists_every_command_in_full_within_80_columns(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    code, out, _ = run("--help")
    assert code == 0
    assert max(map(len, out.splitlines())) <= 80
    commands = typer.main.get_group(cli.app).commands
    assert sorted(entry.split()[0] for entries in cli.SECTIONS.values() for entry in entries) == sorted(commands)
    for name, command in commands.items():
        summary = " ".join((command.help or "").split("\n\n")[0].split()).removesuffix(".")
        assert summary
        assert re.search(rf"^  {name} .*{re.escape(summary)}$", out, re.MULTILINE), name
    assert all(f"\n{title}:\n" in out for title in cli.SECTIONS)
    assert "..." not in run("template", "--help")[1].partition("Commands:")[2]
    assert "..." not in run("jobs-sync", "--help")[1].partition("Commands:")[2]


def test_version_flag_and_command_agree(run: Run) -> None:
    assert run("--version") == run("version") == (0, f"thems-jobs {__version__}\n", "")


def test_reports_show_parameters_as_flags_and_synonyms_do_not_warn(
    run: Run, platform_file: Path, tmp_path: Path
) -> None:
    (tmp_path / "p.json").write_text(json.dumps({"exclude-node": "pve1", "yes": True}))
    _, out, _ = run("provision", "--platform", platform_file, "--json", "--parameters", tmp_path / "p.json")
    assert json.loads(out)["command"].endswith("--json --exclude-node pve1 --yes")
    (tmp_path / "p.json").write_text(json.dumps({"plan": True}))
    for dry_run in (["--plan"], ["--parameters", tmp_path / "p.json"]):
        code, _, err = run("provision", "--platform", platform_file, *dry_run)
        assert (code, "Warning" in err) == (4, False)
    assert invoked("--plan").format_approved_command("new") == "thems-jobs provision --expect-plan new"


def test_explain_prints_a_runbook_or_the_index_or_close_matches(run: Run) -> None:
    runbooks = Path(__file__).parents[3] / "docs" / "runbooks"
    assert run("explain", "no-quorum") == (0, (runbooks / "no-quorum.md").read_text(), "")
    assert run("explain") == (0, (runbooks / "README.md").read_text(), "")
    code, out, err = run("explain", "no-qorum")
    assert (code, out) == (2, "")
    assert "did you mean no-quorum" in err
    assert run("explain", "../index")[0] == 2


def test_explain_accepts_upper_case_and_file_names(run: Run) -> None:
    assert run("explain", "NO-QUORUM.md") == run("explain", "no-quorum")


def test_a_long_command_is_not_cropped(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    command = "thems-jobs provision" + " --replace shop-web-1" * 5
    errors.create_console(sys.stdout).print(Group(render_command(command)))
    assert command in capsys.readouterr().out


@pytest.mark.parametrize(
    ("command", "example"),
    [
        ("lab store", "lab store && thems-jobs template build store && thems-jobs provision"),
        ("lab fault agent-silent", "lab fault agent-silent shop-web-1"),
        ("jobs-sync plan", "jobs-sync plan --jenkins-url https://jenkins.example.com/"),
    ],
)
def test_examples_are_not_wrapped(run: Run, monkeypatch: pytest.MonkeyPatch, command: str, example: str) -> None:
    monkeypatch.setenv("COLUMNS", "60")
    assert f"\n\n  Example: thems-jobs {example}\n" in run(*command.split(), "--help")[1]


def test_help_starts_with_the_first_day(run: Run) -> None:
    assert "thems-jobs init\n    thems-jobs up\n" in run("--help")[1]


def test_alert_accepts_test_and_shows_no_default(run: Run) -> None:
    code, out, _ = run("alert", "--test", "--help")
    assert (code, "--test" in out, "default: True" in out) == (0, True, False)


def test_validate_with_a_file_argument_points_to_the_option(run: Run) -> None:
    code, _, err = run("validate", "ok.yaml")
    assert code == 2
    assert "pass it with --platform." in err


def test_validate_finds_a_missing_component_directory(run: Run, platform_file: Path, tmp_path: Path) -> None:
    manifest = tmp_path / "site.yaml"
    manifest.write_text("{title: Hats, theme: felt, themes: {felt: {folder: felt}}}")
    code, _, err = run("validate", "--platform", platform_file, "--manifest", manifest)
    assert code == 2
    assert "themes.felt.folder: found 'felt', expected a directory" in err
    (tmp_path / "felt").mkdir()
    assert run("validate", "--platform", platform_file, "--manifest", manifest)[0] == 0


def test_errors_and_refusals_point_to_their_runbook(run: Run, platform_file: Path, tmp_path: Path) -> None:
    assert "thems-jobs explain unreachable" in run("status", "--platform", platform_file)[2]
    out = run("provision", "-y", "--platform", platform_file, "--report-dir", tmp_path)[1]
    for text in (out, (tmp_path / "report.html").read_text(), (tmp_path / "gates.xml").read_text()):
        assert "thems-jobs explain unreachable" in text
    refused = replace(sample_outcomes.halted(), refusals=(Refusal("no-quorum", "cluster", "1 of 3", "2", ""),))
    assert "\nRunbook: thems-jobs explain no-quorum\n" in build_notification(refused).text


def test_a_notification_names_a_failed_step_once() -> None:
    done, error = sample_outcomes.done(), "shop-web-5: it does not boot."
    step = replace(done.steps[0], target="shop-web-5", outcome="failed", detail=error)
    halted = replace(done, exit=ExitCode.HALTED, message=f"Halted: {error}", steps=(step,))
    assert build_notification(halted).text.count("shop-web-5") == 1


def test_validate_needs_no_secrets_and_lists_every_error(
    run: Run, platform_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(platform_file.parent)
    monkeypatch.delenv("THEMS_CALENDAR", raising=False)
    monkeypatch.setattr(socket, "socket", None)
    Path("token").unlink()
    code, out, _ = run("validate", "--platform", platform_file)
    assert (code, out.count("✓"), out.count("not checked:")) == (0, 2, 5)
    Path("site.yaml").write_text("pluginz: {}")
    Path("site.lock.json").write_text("{")
    Path("events.yaml").write_text(f"- {{name: gala, start: 2020-01-01T00:00Z, end: '{LATER}', tiers: {{web: 99}}}}")
    code, out, err = run("validate", "--platform", platform_file, "--manifest", "site.yaml")
    assert (code, out.count("✓")) == (2, 2)
    assert set(re.findall(r"✗ ([\w.]+):", err)) == {"site.yaml", "site.lock.json", "events.yaml"}
    assert err.endswith("thems-jobs explain config-invalid\n")


@pytest.mark.parametrize(("arguments", "key"), [([], "tiers"), (["platform"], "tiers"), (["site"], "plugins")])
def test_validate_prints_the_json_schemas(run: Run, arguments: list[str], key: str) -> None:
    code, out, _ = run("validate", "--schema", *arguments)
    assert code == 0
    assert key in json.loads(out)["properties"]


def test_restore_list_prints_the_backups(run: Run, platform_file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(platform_file.parent)
    text = resources.find_resource("platforms", "lab.yaml").read_text()
    platform_file.write_text(re.sub(r"(?m)^reach:.*\n(  .*\n)+", "", text))
    for secret in (
        "database-ca.key",
        "database-password",
        "shop-database-password",
        "shop-key",
        "administrator-password",
    ):
        Path(secret).touch(mode=0o600)
        Path(secret).write_text("x" * 64)
    Path("database-ca.pem").write_text(Path("ca.pem").read_text())
    assert run("restore", "--list", "--platform", platform_file) == (0, "There are no backups.\n", "")
    [sample] = (Path(__file__).parents[2] / "data" / "stored").glob("shop-db-*.json")
    Path("backups").mkdir()
    Path("backups", sample.name).write_text(sample.read_text())
    Path("backups", f"{sample.stem}.tar.gz").write_text("data")
    code, out, _ = run("restore", "--list", "--platform", platform_file)
    assert (code, out.split()) == (0, [sample.stem, "0.0", "MiB", "verified"])
    [row] = json.loads(run("restore", "--list", "--json", "--platform", platform_file)[1])
    assert (row["name"], row["bytes"], row["verified"]) == (sample.stem, 4, True)


def test_help_of_commands_shows_the_shared_options(run: Run) -> None:
    for command in ("provision", "scale"):
        code, out, _ = run(command, "--help")
        assert code == 0
        for option in ("--dry-run", "--yes", "--expect-plan", "--detailed-exitcode", "--report-dir", "--parameters"):
            assert option in out
    code, out, _ = run("lab", "--help")
    assert code == 0
    assert "down" in out


# Complete runs on the model world


def invoked(*arguments: str, **changes: object) -> Invocation:
    values: dict[str, object] = {
        "arguments": ("provision", *arguments), "plan_only": False, "yes": False, "expect_plan": "", "detailed": False,
        "as_json": False, "report_dir": None, "started_by": "test@here",
    }  # fmt: skip
    return Invocation(**(values | changes))  # type: ignore[arg-type]


@pytest.fixture
def platform(platform_file: Path) -> Platform:
    return read_platform(platform_file, {})


def test_plan_approval_and_the_run_agree(platform: Platform, capsys: pytest.CaptureFixture[str]) -> None:
    world, clock = ModelWorld(platform, provision.Parameters()), SystemClock()
    shown = execute.preview(world.job(), invoked("--dry-run", plan_only=True, detailed=True), clock)
    assert shown.exit is ExitCode.CHANGES
    assert shown.next == f"thems-jobs provision --expect-plan {shown.plan.digest}"
    out = capsys.readouterr().out
    for text in ("shop-balancer-1", "shop-web-2", "create", "✓ the template exists", shown.plan.digest, "estimated"):
        assert text in out
    assert out.strip().splitlines()[-1].startswith(f"Plan {shown.plan.digest}")

    asked = execute.run(world.job(), invoked(), clock, scheduled=False)
    assert asked.exit is ExitCode.REFUSED
    assert asked.next == shown.next
    assert asked.next in capsys.readouterr().out

    other = execute.run(world.job(), invoked(expect_plan="0123456789ab"), clock, scheduled=False)
    assert other.exit is ExitCode.REFUSED
    assert [refusal.reference for refusal in other.refusals] == ["plan-changed"]
    assert other.next == shown.next, "the command that approves the current plan"

    done = execute.run(world.job(), invoked(expect_plan=shown.plan.digest), clock, scheduled=False)
    assert done.exit is ExitCode.OK, done.message
    output = capsys.readouterr()
    assert output.out.strip().splitlines()[-1].startswith("Done:")
    assert re.search(r"^\d\d:\d\d:\d\d shop-web-1 await-boot ok, ", output.err, re.MULTILINE)

    again = execute.preview(world.job(), invoked("--dry-run", plan_only=True, detailed=True), clock)
    assert (again.exit, again.plan.steps) == (ExitCode.OK, ())


def test_a_misspelled_name_is_reported_by_the_plan_and_by_the_run(
    platform: Platform, capsys: pytest.CaptureFixture[str]
) -> None:
    clock = SystemClock()
    world = ModelWorld(platform, provision.Parameters())
    assert execute.run(world.job(), invoked(yes=True), clock, scheduled=False).exit is ExitCode.OK
    world.parameters = provision.Parameters(replace=("shop-web-9",))
    for how in (execute.preview(world.job(), invoked("--dry-run", plan_only=True), clock),
                execute.run(world.job(), invoked(yes=True), clock, scheduled=False)):  # fmt: skip
        assert how.exit is ExitCode.OK
        assert how.message.startswith("Nothing to do: shop-web-9 does not exist")
    assert capsys.readouterr().out.count("Nothing to do: shop-web-9 does not exist") == 2


@pytest.mark.parametrize(
    ("asked", "code", "message"),
    [
        ({"calendar": "events.yaml"}, 0, "Skipped: the platform is held by anna@there"),
        ({"expire": True}, 0, "Skipped: the platform is held by anna@there"),
        ({"end": "gala"}, 4, "Refused, nothing was changed: the platform is held by anna@there"),
    ],
    ids=["calendar", "expire", "end"],
)
def test_a_scheduled_run_is_skipped_while_another_run_holds_the_lock(
    run: Run, platform_file: Path, platform: Platform, monkeypatch: pytest.MonkeyPatch,
    asked: dict[str, object], code: int, message: str,
) -> None:  # fmt: skip
    world = ModelWorld(replace(platform, timeouts=replace(platform.timeouts, lock_wait_s=0.1)), provision.Parameters())
    world.facts = replace(world.facts, record=Record(Lease("theirs", "anna@there", world.facts.at + 60)))
    monkeypatch.setattr(execute, "connect", lambda *_: nullcontext((None, SystemClock())))
    monkeypatch.setattr(scale, "job", lambda *_: world.job())
    monkeypatch.chdir(platform_file.parent)
    Path("events.yaml").write_text("[]")
    Path("parameters.json").write_text(json.dumps(asked | {"yes": True, "report-dir": "report"}))
    assert run("scale", "--platform", platform_file, "--parameters", "parameters.json")[0] == code
    assert Path("report", "message.txt").read_text().startswith(message)


def test_a_dry_run_during_another_run_names_the_lock_holder(
    platform: Platform, capsys: pytest.CaptureFixture[str]
) -> None:
    """A held lock is no reason to refuse, nor are gates that the other run may be keeping closed."""
    world, clock = ModelWorld(platform, provision.Parameters()), SystemClock()
    theirs = Lease("theirs", "anna@there", world.facts.at + 60, world.facts.at, "provision")
    world.facts = replace(world.facts, record=Record(theirs), quorate=False)
    shown = execute.preview(world.job(), invoked("--dry-run", plan_only=True, detailed=True), clock)
    assert shown.exit is ExitCode.CHANGES
    assert shown.next.endswith(f"--expect-plan {shown.plan.digest}")
    assert "While anna@there is running, 1 gate is closed." in shown.message
    assert "anna@there comes first (provision since " in capsys.readouterr().out
    world.facts = replace(world.facts, record=Record())
    assert execute.preview(world.job(), invoked("--dry-run", plan_only=True), clock).exit is ExitCode.REFUSED


def test_an_outdated_approval_prompts_for_the_new_plan(
    run: Run, platform_file: Path, platform: Platform, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """As in a pipeline, each run passes only its prompt and its digest on to the next."""
    world = ModelWorld(platform, provision.Parameters())
    monkeypatch.setattr(execute, "connect", lambda *_: nullcontext((None, SystemClock())))
    monkeypatch.setattr(provision, "job", lambda *_: world.job())

    def told(*arguments: str) -> tuple[int, str, str]:
        code = run("provision", "--platform", platform_file, "--report-dir", tmp_path, *arguments)[0]
        return code, (tmp_path / "digest.txt").read_text().strip(), (tmp_path / "question.txt").read_text().strip()

    code, digest, question = told("--dry-run", "--detailed-exitcode", "--started-by", "Anna")
    assert (code, question.partition("?")[0]) == (3, "No downtime is planned. Apply this plan for Anna")
    balancers = provision.Parameters((platform.balancing.balancer_tier,))
    world.parameters, everything = balancers, world.parameters
    assert execute.run(world.job(), invoked(yes=True), SystemClock(), scheduled=False).exit is ExitCode.OK
    world.parameters = everything
    code, new_digest, question = told("--expect-plan", digest)
    assert (code, question.split(". ")[1]) == (
        4,
        "The platform has changed, so the approved plan is out of date",
    )
    assert new_digest != digest
    assert told("--expect-plan", new_digest) == (0, new_digest, "")


def test_only_our_own_logs_are_removed_from_the_report_directory(tmp_path: Path) -> None:
    """A user may name a directory that holds other files, such as /var/log."""
    for name in ("ansible-converge-12.log", "ansible-nightly.log"):
        (tmp_path / name).touch()
    execute.make_report_dir(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["ansible-nightly.log"]


def test_sigterm_ends_a_run_with_143_and_a_report(platform: Platform, tmp_path: Path) -> None:
    """The signal arrives during the first steps. The same command then finishes the work."""
    world, clock = ModelWorld(platform, provision.Parameters(), step_s=0.05), SystemClock()
    handler = signal.getsignal(signal.SIGTERM)
    kill = [lambda: os.kill(os.getpid(), signal.SIGTERM)]

    def submit(call: Callable[[], object]) -> object:
        if kill:
            kill.pop()()
        return SystemClock.submit(clock, call)

    clock.submit = submit  # type: ignore[assignment, method-assign]
    outcome = execute.run(world.job(), invoked(yes=True, report_dir=tmp_path), clock, scheduled=False)
    assert signal.getsignal(signal.SIGTERM) is handler
    assert outcome.exit is ExitCode.ABORTED
    assert outcome.next
    assert json.loads((tmp_path / "report.json").read_text())["exit"] == 143
    resumed = execute.run(world.job(), invoked(yes=True), SystemClock(), scheduled=False)
    assert resumed.exit is ExitCode.OK, resumed.message


HANGING_RUN = """
import socket, sys, threading
from thems_jobs.cli import app, main

@app.command()
def broken():
    raise ZeroDivisionError

@app.command()
def full():
    open("/dev/full", "wb", 0).write(b"a")

asked = socket.create_connection(("127.0.0.1", int(sys.argv.pop(1))))
threading.Thread(target=asked.recv, args=(1,)).start()
main()
"""


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
    [
        (["version"], 0, "thems-jobs "),
        (["status", "--platform", "/nowhere"], 2, "/nowhere"),
        (["broken"], 1, "thems-jobs has a bug: ZeroDivisionError"),
        (["full"], 4, "a disk is full"),
    ],
)
def test_a_hanging_request_does_not_keep_a_command_from_exiting(
    arguments: list[str], code: int, said: str, tmp_path: Path
) -> None:
    """However the command ends, a thread is still waiting for a server that never responds."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        done = subprocess.run(
            [sys.executable, "-c", HANGING_RUN, str(silent.getsockname()[1]), *arguments],
            env={**os.environ, "XDG_STATE_HOME": str(tmp_path)}, capture_output=True, text=True, timeout=120,
            check=False,
        )  # fmt: skip
    assert done.returncode == code, done.stderr
    assert said in done.stdout + done.stderr


def test_the_follow_up_command_carries_the_approved_digest() -> None:
    invocation = invoked(
        "web", "--dry-run", "--expect-plan", "old", "--detailed-exitcode", "--expect-plan=old", "--yes"
    )
    assert invocation.format_approved_command("new") == "thems-jobs provision web --yes --expect-plan new"
    assert invoked("--started-by", "a b").command == "thems-jobs provision --started-by 'a b'"


def test_a_run_is_attributed_to_the_real_user_if_known() -> None:
    assert identify_user({"BUILD_USER": "Anna", "SUDO_USER": "bob", "USER": "root"}).startswith("Anna@")
    assert identify_user({"SUDO_USER": "bob", "USER": "root"}).startswith("bob@")
    assert "@" in identify_user({})


def test_a_network_namespace_that_cannot_be_entered_is_a_usage_error(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="cannot be opened"):
        enter_network(str(tmp_path / "missing"))
    (tmp_path / "file").write_text("")
    with pytest.raises(UsageError, match=r"not a network namespace|only root"):
        enter_network(str(tmp_path / "file"))


def test_only_root_may_enter_a_network() -> None:
    """A test that runs as root switches to another user. The error says what to do."""
    program = (
        "import os; from thems_jobs.netns import enter_network\n"  # before: another user may not read this checkout
        "os.geteuid() == 0 and os.setuid(65534)\n"
        "try: enter_network('/proc/self/ns/net')\nexcept Exception as error: print(error)"
    )
    answer = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert "run it as root (sudo)" in answer.stdout, answer.stderr


TERMINAL_RUN = """
import fcntl, sys, termios
fcntl.ioctl(0, termios.TIOCSCTTY, 0)  # Ctrl-C comes from here
from pathlib import Path
from tests.support.model_world import ModelWorld
from thems_jobs.cli import errors, execute
from thems_jobs.clock import SystemClock
from thems_jobs.jobs import provision
from thems_jobs.config.platform_file import read_platform
from thems_jobs.run.invocation import Invocation
world = ModelWorld(read_platform(Path(sys.argv[1]), {}), provision.Parameters(), step_s=0.05)
invocation = Invocation(("provision",), False, False, "", False, False, None, "test@here")
sys.exit(int(execute.run(world.job(), invocation, SystemClock(), False).exit))
"""


@pytest.mark.parametrize(("answer", "code"), [("yes\n", 0), ("no\n", 4), ("\x04", 4), ("\x03", 143)])
def test_a_terminal_shows_the_plan_and_prompts_for_approval(platform_file: Path, answer: str, code: int) -> None:
    """On a real pseudo-terminal, the prompt follows the plan and the progress display ends in its final state."""
    controller, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (40, 80))
    environment = {**os.environ, "TERM": "xterm", "COLUMNS": "80"}
    process = subprocess.Popen(
        [sys.executable, "-c", TERMINAL_RUN, str(platform_file)],
        stdin=terminal, stdout=terminal, stderr=terminal, env=environment, start_new_session=True,
    )  # fmt: skip
    os.close(terminal)
    shown = b""
    try:
        with suppress(OSError):  # the other end is closed when the run has ended
            while chunk := os.read(controller, 4096):
                shown += chunk
                if b"Type yes:" in shown and answer:
                    os.write(controller, answer.encode())
                    answer = ""
        assert process.wait() == code, shown.decode()
    finally:
        process.kill()
        os.close(controller)
    text = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", shown.decode())
    assert text.index("shop-web-1") < text.index("Plan ") < text.index("Apply this plan? Type yes:")
    if code == 0:
        assert "✓ serves" in text
        assert text.strip().splitlines()[-1].startswith("Done:")
    else:
        assert text.strip().splitlines()[-1].startswith("Not approved" if code == 4 else "Aborted")
        assert ("--expect-plan" in text) is (code == 4)


def test_a_refused_command_is_audited_without_its_values(
    run: Run, platform_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("THEMS_PLATFORM", str(platform_file))
    assert run("wp", "--started-by", "ann", "--quiet", "config", "set", "KEY", "secret")[0] == 2
    code, output, _ = run("logs", "--machine", "jobs")
    assert code == 0
    assert re.fullmatch(r".* thems-jobs wp --quiet config set … … \(by ann\) ended .* refused: .*\n", output)
    assert "secret" not in (tmp_path / "thems-jobs" / "audit-shop.jsonl").read_text()
    assert "expected either PATH or --all" in run("purge")[2]


def test_the_audit_log_outlives_the_control_node(
    run: Run, platform_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (share := tmp_path / "share").mkdir()
    platform_file.write_text(f"{platform_file.read_text()}audit_folder: {share}\n")
    monkeypatch.setenv("THEMS_PLATFORM", str(platform_file))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "old agent"))
    run("wp", "--started-by", "ann", "config", "set", "KEY", "value")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "new agent"))
    assert run("logs", "--machine", "jobs")[1].count("(by ann) ended") == 1
