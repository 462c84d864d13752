"""jobs-sync against a fake Jenkins: drift, errors of every kind, and killed runs."""

import base64
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as Xml

import pytest
import trustme

from tests.support.fake_jenkins import MULTIBRANCH, TOKEN, USER, Fault, JenkinsServer, read, serving
from tests.support.jenkins_controller import Controller
from tests.support.sampling import sample
from tests.support.waiting import eventually
from thems_jobs import cli, resources
from thems_jobs.clients.jenkins import FILE_CREDENTIAL
from thems_jobs.clients.job_builder import read_defaults, read_definitions
from thems_jobs.config.jenkins_files import list_secret_files
from thems_jobs.config.platform_file import read_platform
from thems_jobs.config.site_file import locate_secret, read_secret
from thems_jobs.core.jenkins import job_xml
from thems_jobs.jobs.jenkins_setup import build_fork_setup

pytestmark = pytest.mark.timeout(120)
JOBS = tuple(sorted(path.stem for path in resources.find_jobs_dir().glob("*.Jenkinsfile")))
BEFORE = JOBS.index("provision") + 2  # what is created before that job: the folder, the routine, and the others
Sync = Callable[..., tuple[int, dict[str, Any], str]]


@pytest.fixture
def definitions(tmp_path: Path) -> Path:
    """Return a copy of the shipped job definitions, with a repository URL filled in."""
    folder = tmp_path / "jobs"
    shutil.copytree(resources.find_jobs_dir(), folder)
    common = folder / "defaults.yaml"
    common.write_text(common.read_text().replace("git.example.com", "git.shop.test"))
    return folder


@pytest.fixture
def jenkins() -> Iterator[JenkinsServer]:
    with serving(JenkinsServer()) as server:
        yield server


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    token = tmp_path / "jenkins-token"
    token.write_text(f"{TOKEN}\n")
    token.chmod(0o600)
    kept = {name: value for name, value in os.environ.items() if "JENKINS" not in name}
    return kept | {"THEMS_JENKINS_USER": USER, "THEMS_JENKINS_TOKEN_FILE": str(token), "COLUMNS": "200"}


def command(jenkins: JenkinsServer, definitions: Path, *arguments: str) -> list[str]:
    program = [str(Path(sys.executable).parent / "thems-jobs"), "jobs-sync", arguments[0]]
    return [*program, "--jenkins-url", jenkins.url, "--definitions", str(definitions), *arguments[1:]]


@pytest.fixture
def sync(
    jenkins: JenkinsServer, definitions: Path, environment: dict[str, str], tmp_path: Path,
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Sync]:  # fmt: skip
    """Return a function that runs the command in-process and returns exit code, report.json (or {}) and output.

    The controller is restarted before each run.
    """
    signals = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    for name in ("THEMS_JENKINS_URL", "JENKINS_URL", "THEMS_JENKINS_CA_FILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)  # each run would load the system's CAs

    def run(*arguments: str, **changed: str) -> tuple[int, dict[str, Any], str]:
        folder = tmp_path / "report"
        shutil.rmtree(folder, ignore_errors=True)
        jenkins.restart()
        line = command(jenkins, definitions, *arguments, "--report-dir", str(folder))
        monkeypatch.setattr(sys, "argv", line)
        for name, value in (environment | changed).items():
            monkeypatch.setenv(name, value)
        capsys.readouterr()
        with pytest.raises(SystemExit) as ended:
            cli.main()
        output = capsys.readouterr()
        printed = output.err + output.out
        written = "".join(path.read_text() for path in folder.glob("*"))
        assert TOKEN not in printed + written, "the token is shown"
        report = folder / "report.json"
        return int(ended.value.code or 0), json.loads(report.read_text()) if report.exists() else {}, printed

    yield run
    for number, handler in signals.items():
        signal.signal(number, handler)


def synced(sync: Sync) -> None:
    assert sync("apply", "--yes")[0] == 0


IN_ORDER = dict[str, str]()


@pytest.fixture
def in_order(sync: Sync, jenkins: JenkinsServer) -> JenkinsServer:
    """The controller with all jobs in sync with git. They are created once for all tests."""
    if not IN_ORDER:
        synced(sync)
        IN_ORDER.update(jenkins.items)
        jenkins.requests.clear()
    jenkins.items.update(IN_ORDER)
    return jenkins


# An empty controller, and one that is in sync


def test_an_empty_controller_gets_the_folder_and_every_job(sync: Sync, jenkins: JenkinsServer) -> None:
    code, report, printed = sync("apply", "--yes")
    assert code == 0, printed
    assert set(jenkins.items) == {"shop", *(f"shop/{job}" for job in JOBS)}
    assert [step["outcome"] for step in report["steps"]] == ["ok"] * (len(JOBS) + 1)
    assert report["steps"][0]["key"] == "make-folder shop"
    assert printed.splitlines()[-1].startswith(f"Done: 1 folder created, {len(JOBS)} created.")


@pytest.mark.usefixtures("in_order")
def test_what_jenkins_rewrites_when_it_saves_is_no_drift(sync: Sync, jenkins: JenkinsServer) -> None:
    assert "workflow-job@" in jenkins.items["shop/provision"]
    before = len(jenkins.writes)
    assert sync("plan", "--detailed-exitcode")[0] == 0
    code, _, printed = sync("apply")  # without a change, no approval is needed
    assert (code, len(jenkins.writes)) == (0, before)
    assert "Nothing to do: all jobs match git." in printed


def test_a_plan_changes_nothing_and_gives_the_next_command(sync: Sync, jenkins: JenkinsServer) -> None:
    code, report, printed = sync("plan")
    assert (code, jenkins.writes, jenkins.items) == (0, [], {})
    assert report["next"].startswith("thems-jobs jobs-sync apply ")
    assert report["next"].endswith(f"--expect-plan {report['plan']['digest']}")
    assert f"Drift: 1 to create the folder, {len(JOBS)} to create. Nothing was changed." in printed
    assert sync("plan", "--detailed-exitcode")[0] == 3


# A controller of the version in which each frequent job had its own timer


@pytest.fixture
def earlier(in_order: JenkinsServer) -> JenkinsServer:
    """Galera health has the definition of that version, and there is no Routine."""
    del in_order.items["shop/routine"]
    in_order.save("shop/galera-health", (Path(__file__).parents[2] / "data" / "galera-health-job.xml").read_text())
    return in_order


def test_a_job_keeps_its_timer_until_the_routine_exists(sync: Sync, earlier: JenkinsServer) -> None:
    earlier.faults.append(Fault("POST .*name=routine", 1, 500, "disk full"))
    assert sync("apply", "--yes")[0] == 6
    assert "H/5" in earlier.items["shop/galera-health"]
    synced(sync)
    assert "<hudson.triggers.TimerTrigger" not in earlier.items["shop/galera-health"]
    assert "<hudson.triggers.TimerTrigger" in earlier.items["shop/routine"]


def test_the_routine_does_not_start_a_job_that_was_disabled(sync: Sync, earlier: JenkinsServer, tmp_path: Path) -> None:
    earlier.edit("shop/galera-health", "<disabled>false", "<disabled>true")
    code, _, printed = sync("apply", "--yes")
    assert (code, "shop/routine" in earlier.items) == (4, False)
    assert "jenkins: {skip: [galera-health]}" in printed
    lab = resources.find_resource("platforms", "lab.yaml").read_text()
    (tmp_path / "platform.yaml").write_text(lab + "jenkins: {skip: [galera-health]}\n")
    assert sync("apply", "--yes", "--platform", str(tmp_path / "platform.yaml"))[0] == 0


# The directory that `init` writes


def git(directory: Path, *words: str) -> None:
    line = ["git", "-c", "user.name=Anna", "-c", "user.email=anna@shop.test", *words]
    subprocess.run(line, cwd=directory, check=True, capture_output=True)


@pytest.fixture
def directory(tmp_path: Path, jenkins: JenkinsServer, definitions: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory: a platform's, with its secrets, and pushed. The definitions are the shipped ones."""
    shutil.copy(resources.find_jobs_dir() / "defaults.yaml", definitions)
    here = tmp_path / "repository" / "live"
    (here / "secrets").mkdir(parents=True)
    package = "package_repository: https://git.shop.test/thems-jobs.git, package_version: v1"
    section = f"jenkins: {{url: '{jenkins.url}', user: {USER}, folder_name: mine, {package}}}\n"
    lab = resources.find_resource("platforms", "lab.yaml").read_text().replace("folder: backups", "folder: /mnt/share")
    (here / "platform.yaml").write_text(f"{lab}audit_folder: /mnt/share\n{section}")
    for variable, path in list_secret_files(read_platform(here / "platform.yaml", {})).items():
        Path(path).write_text(f"s3cr3t of {variable}\n")
    (here / "secrets" / "jenkins-token").write_text(TOKEN)
    (here / "secrets" / "jenkins-token").chmod(0o600)
    git(tmp_path, "init", "--bare", "origin.git")
    git(here.parent, "init", "--initial-branch", "trunk")
    git(here, "add", "platform.yaml")
    git(here, "commit", "--message", "First")
    git(here, "remote", "add", "origin", str(tmp_path / "origin.git"))
    git(here, "push", "origin", "HEAD")
    monkeypatch.chdir(here)
    return here


NO_LOGIN = {"THEMS_JENKINS_USER": "", "THEMS_JENKINS_TOKEN_FILE": ""}


def test_one_command_makes_the_jobs_and_uploads_the_secrets(
    sync: Sync, jenkins: JenkinsServer, directory: Path, tmp_path: Path
) -> None:
    code, report, printed = sync("apply", "--yes", "--jenkins-url", "", **NO_LOGIN)
    assert code == 0, printed
    assert "s3cr3t" not in printed + json.dumps(report) + "".join(jenkins.items.values())
    assert "FolderLibraries" not in jenkins.items["mine"]
    script = read(jenkins.items["mine/routine"]).findtext("definition/script", "")
    variables = dict(re.findall(r"^    '(THEMS_\w+)=(.*)',$", script, re.MULTILINE))
    assert variables["THEMS_PLATFORM_REPOSITORY"] == str(tmp_path / "origin.git")
    assert (variables["THEMS_PLATFORM_BRANCH"], variables["THEMS_PLATFORM_DIRECTORY"]) == ("trunk", "live/")
    bound = dict(pair.split("=") for pair in variables["THEMS_SECRETS"].split())
    wanted = {("mine", name): f"s3cr3t of {variable}\n".encode() for variable, name in bound.items()}
    stored = {key: content for key, (_, content) in jenkins.credentials.items()}
    assert stored == wanted | {("mine", "thems-jenkins-token"): TOKEN.encode()}

    key = Path(read_platform(directory / "platform.yaml", {}).ssh.key_file)
    key.write_text("rotated")
    jenkins.requests.clear()
    assert sync("apply", "--yes", **NO_LOGIN)[0] == 0
    assert (len(jenkins.writes), jenkins.credentials["mine", "thems-ssh-key"][1]) == (1, b"rotated")

    key.unlink()  # and no remote, as in the agent's copy
    git(directory, "remote", "remove", "origin")
    code, _, printed = sync("plan", "--detailed-exitcode", **variables, **NO_LOGIN)
    assert code == 0, printed


def test_a_secret_that_only_the_site_manifest_names_reaches_the_builds(
    sync: Sync, jenkins: JenkinsServer, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop, secret = read_platform(directory / "platform.yaml", {}).shop, directory / "secrets" / "smtp.txt"
    assert shop
    secret.write_text("s3cr3t\n")
    Path(shop.manifest).parent.mkdir(exist_ok=True)
    Path(shop.manifest).write_text(
        f"title: Shop\ntheme: plain\nthemes: {{plain: }}\nconstants: {{SMTP_PASS: {{file: {secret}}}}}\n"
    )
    code, _, printed = sync("apply", "--yes", **NO_LOGIN)
    assert code == 0, printed
    ((variable, name),) = re.findall(r"(THEMS_CONSTANT_\w+)=([\w-]+)", jenkins.items["mine/routine"])
    secret.unlink()  # as on the agent
    (directory / "bound").write_bytes(jenkins.credentials["mine", name][1])
    monkeypatch.setenv(variable, str(directory / "bound"))
    assert read_secret(locate_secret(str(secret), shop.key_file)) == "s3cr3t"


def test_approvers_come_from_the_platform_file(sync: Sync, jenkins: JenkinsServer, directory: Path) -> None:
    path = directory / "platform.yaml"
    text = path.read_text()
    code, report, printed = sync("apply", "--yes")
    assert (code, len(report["warnings"]), "jenkins.approvers is not set" in printed) == (0, 1, True)
    assert "THEMS_APPROVERS=" not in jenkins.items["mine/restore"], "an empty value would unset the controller's"
    for wrong in ("' '", "'anna,ben'"):
        path.write_text(text.replace("jenkins: {", f"jenkins: {{approvers: [{wrong}], "))
        assert sync("apply", "--yes")[0] == 2
    path.write_text(text.replace("jenkins: {", "jenkins: {approvers: [anna, Shop Leads], "))
    code, report, _ = sync("apply", "--yes")
    assert (code, report["warnings"]) == (0, [])
    script = read(jenkins.items["mine/restore"]).findtext("definition/script", "")
    assert "'THEMS_APPROVERS=anna,Shop Leads'," in script.split("]) {")[0]


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [("{folder: /mnt/share", "{folder: ../backups", "database backups"), ("audit_folder: /mnt/share", "", "audit log")],
)
def test_what_would_exist_only_on_the_agent_is_objected_to_every_time(
    sync: Sync, jenkins: JenkinsServer, directory: Path, old: str, new: str, named: str
) -> None:
    path = directory / "platform.yaml"
    path.write_text(path.read_text().replace(old, new))
    for arguments in (("apply", "--yes"), ("plan", "--detailed-exitcode")):
        code, report, _ = sync(*arguments)
        assert (code, f"lost with it: {named}." in report["message"]) == (5, True)
    assert "mine/backup" in jenkins.items, "backups on the agent are better than none"


def test_another_platform_cannot_take_over_the_folder_but_this_one_may_move(
    sync: Sync, jenkins: JenkinsServer, directory: Path, tmp_path: Path
) -> None:
    assert sync("apply", "--yes")[0] == 0
    git(directory, "remote", "set-url", "origin", "https://git.shop.test/moved.git")
    assert sync("plan")[0] == 0
    (directory / "ssh_key").write_text("the key of another platform")
    jenkins.requests.clear()
    code, _, printed = sync("apply", "--yes")
    assert (code, jenkins.writes) == (4, []), printed
    assert f"{tmp_path}/origin.git/live/" in "".join(printed.split())


@pytest.mark.parametrize(
    ("command", "code", "sentence"),
    [
        ("git remote remove origin", 2, "it has no remote"),
        ("git update-ref -d refs/remotes/origin/trunk", 2, "platform.yaml is not on the branch trunk of origin"),
        ("git remote set-url origin https://anna:s3cr3t@git.shop.test/x", 2, "on git.shop.test contains a login"),
        ("sed -i s/mine/a\\/b/ platform.yaml", 2, "jenkins.folder_name: found 'a/b'"),
        ("rm shop-key", 4, "shop-key: missing or empty, and not in Jenkins either"),
    ],
)
@pytest.mark.usefixtures("directory")
def test_jobs_that_could_not_run_are_not_made(
    sync: Sync, jenkins: JenkinsServer, command: str, code: int, sentence: str
) -> None:
    subprocess.run(command.split(), check=True)
    ended, _, printed = sync("apply", "--yes")
    assert (ended, jenkins.writes) == (code, []), printed
    assert sentence in " ".join(printed.split())
    assert "s3cr3t" not in printed


@pytest.mark.usefixtures("directory")
def test_a_secret_that_jenkins_rejects_is_not_shown_and_no_job_is_made(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.missing_plugins.add(FILE_CREDENTIAL)
    code, report, printed = sync("apply", "--yes")
    assert (code, list(jenkins.items)) == (6, ["mine"])
    assert base64.b64encode(b"s3cr3t").decode() not in printed + json.dumps(report)
    jenkins.denied.add("credentials")
    code, _, printed = sync("apply", "--yes")
    assert (code, "Credentials/View" in printed) == (4, True)


# Drift


@pytest.mark.usefixtures("in_order")
@pytest.mark.parametrize(
    ("job", "old", "new", "shown"),
    [
        ("routine", "<spec>H/10 * * * *</spec>", "<spec>0 4 * * *</spec>", "+          <spec>H/10 * * * *</spec>"),
        ("provision", "BRANCH=main", "BRANCH=größer", "-    'THEMS_PLATFORM_BRANCH=größer',"),
        ("provision", "<name>TIERS</name>", "<name>LEVELS</name>", "+          <name>TIERS</name>"),
        ("provision", "MAX_SURVIVABILITY", "PERFORMANCE_OPTIMIZED", "+      <hint>MAX_SURVIVABILITY</hint>"),
    ],
)
def test_a_manual_change_is_shown_and_reverted(
    sync: Sync, jenkins: JenkinsServer, job: str, old: str, new: str, shown: str
) -> None:
    jenkins.edit(f"shop/{job}", old, new)
    code, report, printed = sync("plan", "--detailed-exitcode")
    assert code == 3
    assert list(report["differences"]) == [f"shop/{job}"]
    assert shown in report["differences"][f"shop/{job}"]
    assert shown.strip() in printed
    before = len(jenkins.writes)
    synced(sync)
    assert jenkins.writes[before:] == [f"POST /job/shop/job/{job}/config.xml"]
    assert sync("plan", "--detailed-exitcode")[0] == 0


@pytest.mark.usefixtures("in_order")
def test_a_jobs_own_permissions_are_kept(sync: Sync, jenkins: JenkinsServer) -> None:
    job, tag = "shop/restore", "hudson.security.AuthorizationMatrixProperty"
    permissions = f"<{tag}><permission>GROUP:hudson.model.Item.Build:dba</permission></{tag}>"
    jenkins.edit(job, "<properties>", f"<properties>{permissions}")
    assert sync("plan", "--detailed-exitcode")[0] == 0
    jenkins.edit(job, "Restore database", "Restore it")
    assert sync("apply", "--yes")[1]["message"] == "Done: 1 updated."
    assert "hudson.model.Item.Build:dba" in jenkins.items[job]


@pytest.mark.usefixtures("in_order")
def test_a_manually_disabled_job_stays_disabled_and_is_reported(sync: Sync, jenkins: JenkinsServer) -> None:
    job, off = "shop/routine", "shop/routine was disabled in Jenkins and stays disabled."
    jenkins.edit(job, "<disabled>false</disabled>", "<disabled>true</disabled>")
    code, report, _ = sync("plan", "--detailed-exitcode")
    assert (code, report["message"]) == (0, f"No drift: all jobs match git. {off}")
    assert report["warnings"] == [off]
    jenkins.edit(job, "H/10", "H/20")  # it was also edited
    assert sync("plan", "--detailed-exitcode")[0] == 3
    code, report, _ = sync("apply", "--yes")
    assert (code, report["message"]) == (0, f"Done: 1 updated. {off}")
    assert "H/10" in jenkins.items[job]
    assert "<disabled>true</disabled>" in jenkins.items[job]


def test_every_run_reports_an_api_token_that_expires_soon(sync: Sync, jenkins: JenkinsServer) -> None:
    today = datetime.now(UTC).date()
    jenkins.tokens = {
        "of a person": None,
        "next year": today + timedelta(300),
        "jobs &amp; more": today + timedelta(10),
    }
    assert sync("apply", "--yes")[0] == 5
    code, report, _ = sync("plan", "--detailed-exitcode")
    assert code == 5
    assert f"The API token 'jobs & more' in Jenkins expires on {today + timedelta(10)}" in report["message"]
    assert report["message"].count("The API token") == 1
    jenkins.tokens["jobs &amp; more"] = None
    assert sync("plan", "--detailed-exitcode")[0] == 0


@pytest.mark.usefixtures("in_order")
def test_reordered_parameters_are_drift(sync: Sync, jenkins: JenkinsServer) -> None:
    text = jenkins.items["shop/scale-for-event"]
    root = read(text)
    (parameters,) = root.iter("parameterDefinitions")
    parameters[0], parameters[1] = parameters[1], parameters[0]
    jenkins.items["shop/scale-for-event"] = Xml.tostring(root, encoding="unicode")
    assert sync("plan", "--detailed-exitcode")[0] == 3


@pytest.mark.usefixtures("in_order")
def test_secrets_in_a_job_are_masked(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.edit(
        "shop/provision", "<disabled>false</disabled>", "<disabled>false</disabled><authToken>s3cr3t</authToken>"
    )
    code, report, printed = sync("plan", "--detailed-exitcode")
    assert code == 3
    assert "s3cr3t" not in printed + json.dumps(report)
    assert "<authToken>********</authToken>" in report["differences"]["shop/provision"]


# Orphaned and unmanaged jobs


@pytest.mark.usefixtures("in_order")
def test_an_orphaned_job_is_reported_and_disabled_only_on_request(
    sync: Sync, jenkins: JenkinsServer, definitions: Path
) -> None:
    (definitions / "redeploy-machine.yaml").unlink()
    code, report, _ = sync("plan", "--detailed-exitcode")
    assert (code, report["warnings"]) == (
        3,
        ["shop/redeploy-machine is no longer in git, but still enabled; --disable-orphans disables it."],
    )
    code, report, _ = sync("apply", "--yes")
    assert code == 5
    assert "shop/redeploy-machine is no longer in git, but still enabled." in report["message"]
    assert "<disabled>false" in jenkins.items["shop/redeploy-machine"]
    assert sync("apply", "--yes", "--disable-orphans")[0] == 0
    assert "<disabled>true" in jenkins.items["shop/redeploy-machine"]
    assert sync("plan", "--detailed-exitcode")[0] == 0, "a disabled orphan is not drift"
    assert not [request for request in jenkins.requests if "oDelete" in request]


@pytest.mark.usefixtures("in_order")
def test_an_unmanaged_job_in_the_folder_is_left_alone(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.save("shop/theirs", "<project><description>mine</description><disabled>false</disabled></project>")
    theirs = jenkins.items["shop/theirs"]
    code, report, _ = sync("apply", "--yes", "--disable-orphans")
    assert (code, jenkins.items["shop/theirs"]) == (0, theirs)
    assert report["warnings"] == [
        "shop/theirs is in the folder, but is neither in git nor marked as managed: it is left unchanged."
    ]


@pytest.mark.usefixtures("in_order")
def test_a_multibranch_job_in_the_folder_causes_no_warning(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.save("shop/thems-jobs", f"<{MULTIBRANCH}><description>CI</description></{MULTIBRANCH}>")
    code, report, _ = sync("apply", "--yes", "--disable-orphans")
    assert (code, report["warnings"]) == (0, [])


@pytest.mark.usefixtures("in_order")
def test_a_folder_that_was_saved_in_jenkins_is_no_drift(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.save_page("shop")
    code, report, printed = sync("plan", "--detailed-exitcode")
    assert (code, report["warnings"]) == (0, []), printed


@pytest.mark.usefixtures("in_order")
def test_a_folder_with_another_library_is_drift_and_left_alone(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.edit("shop", "<remote>https://git.shop.test/", "<remote>https://old.shop.test/")
    code, report, printed = sync("plan", "--detailed-exitcode")
    assert code == 3
    assert "No drift" not in printed
    assert "<remote>https://old.shop.test/" in report["differences"]["shop"]
    code, report, _ = sync("apply", "--yes")
    assert (code, len(report["warnings"])) == (5, 1)
    assert report["warnings"][0].startswith("shop: its shared library differs from jobs/folder.yaml")
    assert "<remote>https://old.shop.test/" in jenkins.items["shop"]


@pytest.mark.usefixtures("in_order")
def test_without_credentials_for_git_none_are_named(jenkins: JenkinsServer) -> None:
    """Jenkins would look up an empty credential id, and warn in every build log."""
    assert [name for name, text in jenkins.items.items() if "<credentialsId" in text] == []


# Invalid definitions


def test_a_broken_definition_stops_no_other_and_is_named(sync: Sync, jenkins: JenkinsServer, definitions: Path) -> None:
    broken = definitions / "provision.yaml"
    whole = broken.read_text()
    broken.write_text(whole.replace("- dry-run", "- dry-runn"))
    code, report, printed = sync("apply", "--yes")
    assert code == 5, printed
    assert set(jenkins.items) == {"shop", *(f"shop/{job}" for job in JOBS if job != "provision")}
    assert [refusal["reference"] for refusal in report["refusals"]] == ["job-definition-invalid"]
    assert {gate["reference"]: gate["state"] for gate in report["gates"]} == {
        "job-definition-invalid": "closed", "job-unreadable": "open", "job-type-conflict": "open",
        "job-changed-concurrently": "open",
    }  # fmt: skip
    assert "jobs/provision.yaml was skipped:" in report["message"]
    assert "dry-runn" in report["message"]
    broken.write_text(whole)
    synced(sync)
    broken.write_text("- job: [")
    assert sync("apply", "--yes", "--disable-orphans")[0] == 5
    assert "<disabled>false" in jenkins.items["shop/provision"], "an invalid job is not an orphan"


def test_without_valid_defaults_jenkins_is_not_contacted(sync: Sync, jenkins: JenkinsServer, definitions: Path) -> None:
    (definitions / "defaults.yaml").write_text("- defaults: {name: global}\n")
    assert sync("apply", "--yes")[0] == 2
    (definitions / "defaults.yaml").unlink()
    code, _, printed = sync("apply", "--yes")
    assert (code, jenkins.requests) == (2, [])
    assert "defaults.yaml is missing" in printed


def test_a_job_of_another_type_is_skipped(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.save("shop", "<com.cloudbees.hudson.plugins.folder.Folder/>")
    jenkins.save("shop/provision", "<project><description>old</description></project>")
    code, report, _ = sync("apply", "--yes")
    assert code == 5
    assert [refusal["reference"] for refusal in report["refusals"]] == ["job-type-conflict"]
    assert len(jenkins.items) == len(JOBS) + 1


def test_settings_that_jenkins_drops_are_reported(sync: Sync, jenkins: JenkinsServer) -> None:
    hint = "org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty"
    jenkins.missing_plugins.add(hint)
    code, report, _ = sync("apply", "--yes")
    assert code == 5
    assert "shop/provision differs from what was sent: Jenkins dropped some settings." in report["message"]
    assert f"+    <{hint}>" in report["differences"]["shop/provision (dropped by Jenkins)"]


# Jenkins errors


@pytest.mark.parametrize(
    ("fault", "code", "sentence"),
    [
        (Fault("GET /me", 9, 503, "<h1>Jenkins is getting ready to work</h1>"), 4, "Jenkins is getting ready to work"),
        (Fault("GET /me", 9, 502, "Bad Gateway", {"X-Jenkins": ""}), 4, "returned 502: Bad Gateway"),
        (Fault("GET /me", 9, 200, "<html>Sign in</html>", {"X-Jenkins": ""}), 4, "200 and no X-Jenkins header"),
        (Fault("GET /me", 9, 200, "<html>Sign in</html>"), 4, "with malformed data"),
        (Fault("GET /me", 9, 404, "nginx", {"X-Jenkins": ""}), 4, "404 and no X-Jenkins header"),
        (Fault("GET /me", 9, 302, "", {"Location": "https://sso.test/login"}), 4, "a redirect to https://sso.test"),
        (Fault("GET /me", 9, cut="before"), 4, "dropped the connection"),
        (Fault("GET /job/shop/api", 9, 200, "<html>"), 4, "a web page instead of data"),
        (Fault("GET /job/shop/api", 9, 403, "jobs is missing the Overall/Read permission"), 4, "Overall/Read"),
    ],
    ids=lambda value: value.match + str(value.status) if isinstance(value, Fault) else None,
)  # fmt: skip
def test_an_unusable_response_from_jenkins_is_a_refusal(
    sync: Sync, jenkins: JenkinsServer, fault: Fault, code: int, sentence: str
) -> None:
    jenkins.faults.append(fault)
    ended, report, printed = sync("apply", "--yes")
    assert (ended, jenkins.writes) == (code, []), printed
    assert sentence in report["message"], printed
    assert "nothing was changed" in printed


def test_a_jenkins_that_is_down_is_a_refusal(sync: Sync) -> None:
    code, report, _ = sync("plan", "--jenkins-url", "http://127.0.0.1:9/")
    assert code == 4
    assert "it cannot be reached" in report["message"]


def test_a_wrong_token_is_a_refusal_that_says_so(sync: Sync, environment: dict[str, str]) -> None:
    Path(environment["THEMS_JENKINS_TOKEN_FILE"]).write_text("another")
    code, report, _ = sync("apply", "--yes")
    assert code == 4
    assert report["refusals"][0]["reference"] == "jenkins-token-refused"


@pytest.mark.parametrize(
    ("changed", "sentence"),
    [
        ({"THEMS_JENKINS_USER": ""}, "THEMS_JENKINS_USER is missing"),
        ({"THEMS_JENKINS_TOKEN_FILE": "/nowhere"}, "it cannot be read"),
        ({"THEMS_JENKINS_CA_FILE": "/etc/hostname"}, "no CA certificate can be read"),
    ],
)
def test_missing_credentials_are_a_usage_error(
    sync: Sync, jenkins: JenkinsServer, changed: dict[str, str], sentence: str
) -> None:
    code, _, printed = sync("apply", "--yes", **changed)
    assert (code, jenkins.requests) == (2, [])
    assert sentence in printed


@pytest.mark.parametrize(
    "url", ["jenkins", "ftp://jenkins/", "http://jobs:secret@jenkins/", "http://[::1/", "https://"]
)
def test_an_invalid_url_is_a_usage_error(sync: Sync, url: str) -> None:
    assert sync("plan", "--jenkins-url", url)[0] == 2


def test_an_unencrypted_token_causes_a_warning(sync: Sync) -> None:
    code, _, printed = sync("plan", "--jenkins-url", "http://127.0.0.2:9/")
    assert code == 4
    assert "the API token is sent unencrypted" in " ".join(printed.split())


def test_one_permission_missing_is_named(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.denied.add("create")
    code, report, _ = sync("apply", "--yes")
    assert (code, jenkins.items) == (4, {})
    assert "jobs is missing the Job/Create permission" in report["message"]
    assert report["refusals"][0]["reference"] == "jenkins-permission-missing"


@pytest.mark.usefixtures("in_order")
def test_a_hidden_job_is_not_created_twice(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.hidden.add("shop/provision")
    code, report, _ = sync("apply", "--yes")
    assert code == 6
    assert "It may exist but be hidden from this user: grant Job/Read." in report["message"]


@pytest.mark.usefixtures("in_order")
def test_one_job_that_jenkins_cannot_read_stops_no_other(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.edit("shop/routine", "H/10", "H/7")
    jenkins.faults.append(Fault("GET /job/shop/job/provision/config.xml", 9, 500, "<h2>Oops!</h2>"))
    code, report, _ = sync("apply", "--yes")
    assert code == 5
    assert [refusal["reference"] for refusal in report["refusals"]] == ["job-unreadable"]
    assert "H/10" in jenkins.items["shop/routine"]


def test_one_job_that_jenkins_rejects_stops_no_other(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.faults.append(Fault("POST .*name=provision", 9, 500, "<h2>Oops!</h2> java.io.IOException: disk full"))
    code, report, printed = sync("apply", "--yes")
    assert code == 6
    assert len(jenkins.items) == len(JOBS)
    assert report["message"].startswith(
        f"Halted, {len(JOBS)} of {len(JOBS) + 1} done: shop/provision: Jenkins returned 500: Oops! java.io.IO"
    )
    assert "To continue, run:" in printed
    jenkins.faults.clear()
    synced(sync)


# Slow and lost responses, crumbs, concurrent changes


@pytest.mark.parametrize("cut", ["before", "after"])
def test_a_write_whose_response_is_lost_is_verified(sync: Sync, jenkins: JenkinsServer, cut: str) -> None:
    jenkins.faults += [Fault("POST .*createItem", 2, cut=cut)]
    synced(sync)
    assert len(jenkins.items) == len(JOBS) + 1
    jenkins.edit("shop/provision", "MAX_S", "MIN_S")
    jenkins.faults += [Fault("POST .*config.xml", 1, cut=cut)]
    synced(sync)


def test_a_slow_response_is_waited_for(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.faults += [Fault("GET /me", 1, slow_s=1.5), Fault("POST .*createItem", 1, slow_s=1.5)]
    synced(sync)


@pytest.mark.python313
def test_reads_are_retried(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.faults += [Fault("GET /me", 1, cut="before"), Fault("GET .*config.xml", 1, 503), Fault("GET .*api", 1, 504)]
    synced(sync)


@pytest.mark.python313
def test_a_crumb_is_sent_and_an_old_one_replaced(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.crumbs_required = True

    def restart() -> None:
        jenkins.crumb = "of another session"

    jenkins.faults.append(Fault("GET /job/shop/api", 1, act=restart))
    synced(sync)


@pytest.mark.usefixtures("in_order")
def test_a_job_that_is_saved_concurrently_is_left_unchanged(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.edit("shop/routine", "H/10", "H/7")
    jenkins.edit("shop/provision", "MAX_S", "MIN_S")

    def save() -> None:
        jenkins.edit("shop/provision", "MIN_S", "SOME_S")

    jenkins.faults.append(Fault("POST .*routine/config.xml", 1, act=save))
    code, report, _ = sync("apply", "--yes")
    assert code == 6
    assert report["refusals"][0]["reference"] == "job-changed-concurrently"
    assert "SOME_SURVIVABILITY" in jenkins.items["shop/provision"]


def test_a_restart_is_waited_for(
    sync: Sync, jenkins: JenkinsServer, environment: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The restart redirects to a page that returns 503 by then. The helper of tests/jenkins must tolerate that."""
    for name in ("THEMS_JENKINS_USER", "THEMS_JENKINS_TOKEN_FILE"):
        monkeypatch.setenv(name, environment[name])
    Controller(jenkins.url).restart()
    assert sync("plan")[0] == 0


# Approval


def test_without_a_yes_nothing_is_done(sync: Sync, jenkins: JenkinsServer) -> None:
    code, report, _ = sync("apply")
    assert (code, jenkins.writes) == (4, [])
    assert "--expect-plan" in report["next"]


@pytest.mark.usefixtures("in_order")
def test_an_approval_is_for_what_was_shown(sync: Sync, jenkins: JenkinsServer) -> None:
    jenkins.edit("shop/provision", "MAX_S", "MIN_S")
    digest = sync("plan")[1]["plan"]["digest"]
    jenkins.edit("shop/provision", "MIN_S", "SOME_S")  # an edit that the approval does not cover
    before = len(jenkins.writes)
    code, report, _ = sync("apply", "--expect-plan", digest)
    assert (code, len(jenkins.writes)) == (4, before)
    assert report["refusals"][0]["reference"] == "plan-changed"
    assert report["next"] == "", "the new plan has not been reviewed"
    digest = sync("plan")[1]["plan"]["digest"]
    assert sync("apply", "--expect-plan", digest)[0] == 0


def test_options_come_as_a_file_from_jenkins(sync: Sync, jenkins: JenkinsServer, tmp_path: Path) -> None:
    asked = tmp_path / "asked.json"
    asked.write_text(json.dumps({"detailed-exitcode": True, "started-by": "anna"}))
    code, report, _ = sync("plan", "--parameters", str(asked))
    assert (code, report["started_by"]) == (3, "anna")
    asked.write_text(json.dumps({"yes": True, "disable-orphans": True}))
    assert sync("apply", "--parameters", str(asked), THEMS_JENKINS_URL=jenkins.url)[0] == 0


# TLS


@pytest.mark.python313
def test_the_certificate_is_verified(definitions: Path, environment: dict[str, str], tmp_path: Path) -> None:
    authority, stranger = trustme.CA(), trustme.CA()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    stranger.cert_pem.write_to_path(tmp_path / "other.pem")
    for arguments, code in (
        (("--ca-file", str(tmp_path / "ca.pem")), 0),
        (("--ca-file", str(tmp_path / "other.pem")), 4),
        ((), 4),
    ):
        with serving(JenkinsServer(), tls) as server:
            ended = subprocess.run(
                command(server, definitions, "plan", *arguments),
                env=environment | {"PYTHONHTTPSVERIFY": "0"}, capture_output=True, text=True, timeout=60,
            )  # fmt: skip
            assert ended.returncode == code, ended.stdout + ended.stderr
            assert code == 0 or "certificate is not valid" in ended.stdout
            assert code == 0 or not server.requests


# Killed runs


@pytest.mark.parametrize(
    ("index", "moment"), sample([(0, "before"), *((index, "after") for index in range(len(JOBS)))], 4)
)
def test_killed_at_any_write_the_next_run_finishes(
    sync: Sync, jenkins: JenkinsServer, definitions: Path, environment: dict[str, str], index: int, moment: str
) -> None:
    running: list[subprocess.Popen[bytes]] = []

    def kill() -> None:
        eventually(lambda: running, "the run is known", 10)
        running[0].kill()

    jenkins.faults += [Fault("POST", index), Fault("POST", 1, cut=moment, act=kill)]
    running.append(subprocess.Popen(
        command(jenkins, definitions, "apply", "--yes"), env=environment,
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    ))  # fmt: skip
    assert running[0].wait(60) == -signal.SIGKILL
    jenkins.faults.clear()
    synced(sync)
    assert len(jenkins.items) == len(JOBS) + 1
    wanted = read_definitions(definitions, build_fork_setup(read_defaults(definitions)))
    assert all(job_xml.normalize(jenkins.items[job.name]) == job_xml.normalize(job.xml) for job in wanted.jobs)


def test_a_killed_run_leaves_a_partial_report(
    jenkins: JenkinsServer, definitions: Path, environment: dict[str, str], tmp_path: Path
) -> None:
    jenkins.faults.append(Fault("POST .*name=provision", 1, slow_s=60))
    folder = tmp_path / "lost"
    line = command(jenkins, definitions, "apply", "--yes", "--report-dir", str(folder))
    run = subprocess.Popen(line, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def told() -> dict[str, str]:
        steps = json.loads((folder / "report.json").read_text())["steps"]
        return {step["target"]: step["outcome"] for step in steps}

    message = folder / "message.txt"  # written last
    eventually(
        lambda: f"{BEFORE} of {len(JOBS) + 1} steps done" in message.read_text(), "the report shows no progress", 60
    )
    run.kill()
    run.wait()
    report = json.loads((folder / "report.json").read_text())
    assert (report["outcome"], report["exit"]) == ("running", None)
    assert (told()["shop"], told()["shop/provision"]) == ("ok", "running")
    assert "If it has stopped, run it again" in message.read_text()
    page = (folder / "report.html").read_text()
    assert "nothing was changed" not in page.lower()
    assert message.read_text().strip() in page


def test_sigterm_stops_the_run_promptly_and_leaves_a_report(
    sync: Sync, jenkins: JenkinsServer, definitions: Path, environment: dict[str, str], tmp_path: Path
) -> None:
    jenkins.faults.append(Fault("POST .*name=provision", 1, slow_s=60))
    line = command(jenkins, definitions, "apply", "--yes", "--report-dir", str(tmp_path / "stopped"))
    run = subprocess.Popen(line, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    eventually(lambda: any("name=provision" in write for write in jenkins.writes), "the write does not start", 30)
    run.terminate()
    printed, _ = run.communicate(timeout=15)
    assert run.returncode == 143, printed
    report = json.loads((tmp_path / "stopped" / "report.json").read_text())
    assert report["message"].startswith(f"Aborted on request, {BEFORE} of {len(JOBS) + 1} done.")
    jenkins.faults.clear()
    synced(sync)


@pytest.mark.usefixtures("in_order")
def test_an_invalid_platform_file_does_not_fail_the_run(sync: Sync, tmp_path: Path) -> None:
    """jobs-sync uses the platform only to log its run."""
    (tmp_path / "platform.yaml").write_text("name: shop\n")
    for platform, said in {"platform.yaml": True, "nowhere.yaml": False}.items():
        code, _, printed = sync("plan", "--detailed-exitcode", THEMS_PLATFORM=str(tmp_path / platform))
        assert (code, "This run was not recorded" in printed) == (0, said), printed
