"""Log shipping on lab VMs: every entry arrives despite outages, and the platform keeps working."""

import json
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from tests.lab.real_lab import run_lab
from tests.lab.shop import Run, Shop, Vm, later
from tests.lab.stages import restore
from tests.support.fake_jenkins import TOKEN, USER, JenkinsServer, serving
from tests.support.waiting import eventually
from thems_jobs import resources

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1500)]
BURST = 3000
ARRIVE_S = 120  # for a burst, while the lab's two cores do other work
TIERS = ("balancer", "web", "monitor")


@pytest.fixture(scope="module")
def platform(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Two load balancers, two web servers and a log server."""
    with restore("logs", tmp_path_factory.mktemp("shop")) as shop:
        yield shop


@pytest.fixture
def shop(platform: Shop) -> Iterator[Shop]:
    yield platform
    platform.end_runs()


@pytest.fixture
def monitor(shop: Shop) -> Vm:
    return shop.tier("monitor")[0]


@pytest.fixture
def web(shop: Shop) -> Vm:
    return shop.tier("web")[0]


def write(shop: Shop, vm: Vm, word: str, count: int = BURST) -> None:
    """Log `count` entries with this word on a VM, in one burst."""
    shop.ssh(vm, f"seq -f '{word} line %.0f' {count} | systemd-cat --identifier={word}")


def found(shop: Shop, *asked: str) -> list[dict[str, str]]:
    """Return the lines that `thems-jobs logs` finds."""
    run = shop.run("logs", "--json", "--limit", "100000", *asked)
    return [json.loads(line) for line in run.output.splitlines()]


def expect(shop: Shop, machine: str, *words: str, count: int = BURST) -> None:
    """Wait until all lines with each of these words have arrived, each counted once."""

    def all_there() -> bool:
        for word in words:
            texts = [line["_msg"] for line in found(shop, "--machine", machine, word) if line["app"] == word]
            assert len({*texts}) == len(texts) == count, f"{word}: {len(texts)}, {len({*texts})} different, not {count}"
        return True

    eventually(all_there, f"not all lines {words} of {machine} arrived once", ARRIVE_S)


def on(shop: Shop, vm: Vm, command: str) -> None:
    shop.ssh(vm, f"sudo sh -c '{command}'")


def expect_an_answer(shop: Shop) -> None:
    eventually(lambda: found(shop, "--since", "1m") is not None, "the log server is not back", ARRIVE_S)


def with_a_third(shop: Shop) -> Vm:
    """Scale the web tier for an event, and return the new VM."""
    shop.run("scale", "--tier", "web=3", "--event", "sale", "--until", later(2), "--yes")
    return shop.tier("web")[2]


def is_there(shop: Shop, vm: Vm) -> bool:
    return vm.vmid in {each.vmid for each in shop.vms()}


def test_a_vm_ships_the_logs_of_its_first_boot(shop: Shop, web: Vm) -> None:
    """Lab VMs have no kernel of their own, so there are no kernel messages."""
    eventually(  # the VM booted before the log server, so its shipper retries
        lambda: "systemd" in {line["app"] for line in found(shop, "--since", "1d", "--machine", web.name)},
        "the entries of the first boot did not arrive", ARRIVE_S,
    )  # fmt: skip


def test_logs_are_buffered_while_the_log_server_is_down_and_delay_a_scale_in(shop: Shop, monitor: Vm, web: Vm) -> None:
    on(shop, monitor, "systemctl stop thems.target victoria-logs")
    write(shop, web, "away")
    on(shop, web, "systemctl restart thems-ship thems-logs")
    write(shop, web, "still-away")
    assert "request to VictoriaLogs failed" in " ".join(shop.run("status").said.split())
    third = with_a_third(shop)
    write(shop, third, "last")
    shop.run("scale", "--end", "sale", "--yes")
    assert "phase-sending" in {tag for vm in shop.vms() if vm.vmid == third.vmid for tag in vm.tags}
    on(shop, monitor, "systemctl start thems.target")
    expect_an_answer(shop)
    shop.run("scale", "--expire", "--yes")
    assert not is_there(shop, third)
    expect(shop, third.name, "last")
    expect(shop, web.name, "away", "still-away")


def test_entries_lost_in_a_crash_are_sent_again(shop: Shop, monitor: Vm, web: Vm) -> None:
    write(shop, web, "killed-1")
    on(shop, monitor, "systemctl kill --signal=KILL victoria-logs")
    write(shop, web, "killed-2")
    expect_an_answer(shop)
    on(shop, web, "systemctl start thems-logs-rotate")
    expect(shop, web.name, "killed-1", "killed-2")


def test_files_may_be_rotated_twice_while_nothing_is_sent(shop: Shop, web: Vm) -> None:
    on(shop, web, "systemctl stop thems.target thems-ship")
    words = ("one", "two", "three")
    for word in words:
        write(shop, web, word)
        on(shop, web, "logrotate --force --state /tmp/rotated /etc/thems-logs/rotate.conf || true")
    on(shop, web, "systemctl start thems.target")
    expect(shop, web.name, *words)


def test_logs_are_buffered_while_the_log_servers_disk_is_full(shop: Shop, monitor: Vm, web: Vm) -> None:
    full = "/run/systemd/system/victoria-logs.service.d"
    on(shop, monitor, f"mkdir -p {full}; systemctl cat victoria-logs | grep -A4 ^ExecStart= > /tmp/start; "
       f"(echo [Service]; echo ExecStart=; sed s/FreeDiskSpaceBytes=[0-9]*MiB/FreeDiskSpaceBytes=9000GiB/ /tmp/start) "
       f"> {full}/full.conf; systemctl daemon-reload; systemctl restart victoria-logs")  # fmt: skip
    write(shop, web, "full")
    time.sleep(5)  # so that it has been refused
    on(shop, monitor, f"rm {full}/full.conf; systemctl daemon-reload; systemctl restart victoria-logs")
    expect(shop, web.name, "full")


def test_the_log_server_is_upgraded_in_place_without_loss(shop: Shop, monitor: Vm, web: Vm) -> None:
    """It restarts with new packages while the other VMs keep logging."""
    assert run_lab("updates", "--dir", shop.layout.directory).returncode == 0
    words = list[str]()

    def write_more(run: Run) -> None:
        if run.steps[-1][1] == monitor.name:
            words.append(f"upgraded-{len(words)}")
            write(shop, web, words[-1], 100)

    run = shop.start("os-upgrade", "monitor", "--yes", on_step=write_more).wait()
    assert run.code == 0, run
    assert ("upgrade", monitor.name) in run.steps
    assert shop.tier("monitor")[0].vmid == monitor.vmid
    expect(shop, web.name, *words, count=100)


def test_a_new_log_server_gets_the_resent_logs_and_the_rest_from_a_backup(shop: Shop, monitor: Vm, web: Vm) -> None:
    """Entries about runs exist only on the log server."""

    def runs() -> set[str]:
        return {line["_msg"] for line in found(shop, "--since", "1d", "--machine", "jobs")}

    write(shop, web, "kept")
    expect(shop, web.name, "kept")
    before = runs()
    shop.run("backup", "--yes")
    (copy,) = shop.layout.backups.glob("*.tar.gz")
    shop.run("provision", "--replace", monitor.name, "--yes")
    (new,) = shop.tier("monitor")
    assert new.vmid != monitor.vmid
    assert before
    assert not before & runs()
    on(shop, web, "systemctl start thems-logs-rotate")
    expect(shop, web.name, "kept")
    shop.ssh(new, "sudo thems-logs load", given=copy)
    assert before < runs()


def test_after_a_ca_rotation_only_the_new_ca_is_trusted(shop: Shop, web: Vm) -> None:
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 7300 -subj /CN=logs"
    files = ["-keyout", shop.layout.logs_ca_key, "-out", shop.layout.logs_ca]
    subprocess.run([*new.split(), *files], check=True, capture_output=True)
    write(shop, web, "old-authority")
    shop.run("provision", *TIERS, "--yes")
    for vm in (vm for tier in TIERS for vm in shop.tier(tier)):
        place = "/etc/thems-monitor" if vm.name == shop.tier("monitor")[0].name else "/etc/thems-logs"
        assert shop.ssh(vm, f"sudo cat {place}/ca.pem") == shop.layout.logs_ca.read_text(), vm.name
    write(shop, web, "new-authority")
    expect(shop, web.name, "old-authority", "new-authority")


def test_a_run_that_halts_shows_why(shop: Shop, web: Vm) -> None:
    broken = "/etc/apache2/conf-enabled/broken.conf"
    on(shop, web, f"echo ShopDemo on > {broken}; systemctl stop apache2")

    def is_down() -> bool:
        return all(shop.table(vm)["servers"][web.name]["state"] == "down" for vm in shop.tier("balancer"))

    eventually(is_down, "the health checks do not notice", 60)
    run = shop.run("provision", "web", "--yes", exit_code=6)
    on(shop, web, f"rm {broken}")
    assert "Invalid command" in "\n".join(run.report["lines"]), run
    shop.run("provision", "web", "--yes")


def test_a_run_that_needs_no_platform_leaves_a_line_too(
    shop: Shop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Jenkins is not in the VMs' network."""
    definitions, token = shutil.copytree(resources.find_jobs_dir(), tmp_path / "jobs"), tmp_path / "token"
    common = definitions / "defaults.yaml"
    common.write_text(common.read_text().replace("git.example.com", "git.shop.test"))
    token.write_text(f"{TOKEN}\n")
    token.chmod(0o600)
    monkeypatch.setenv("THEMS_JENKINS_USER", USER)
    monkeypatch.setenv("THEMS_JENKINS_TOKEN_FILE", str(token))
    with serving(JenkinsServer()) as jenkins:
        where = ("--jenkins-url", jenkins.url, "--definitions", str(definitions))
        shop.run("jobs-sync", "plan", "--detailed-exitcode", *where, exit_code=3)
    eventually(lambda: found(shop, "--machine", "jobs", "jobs-sync"), "the run was not logged", ARRIVE_S)


def test_new_lines_are_followed(shop: Shop, web: Vm) -> None:
    told = shop.start("logs", "--follow", "--machine", web.name)
    time.sleep(10)  # until it has begun to follow
    write(shop, web, "follows", 3)
    expect(shop, web.name, "follows", count=3)
    time.sleep(10)  # some polls
    told.send(signal.SIGINT)
    assert told.wait().output.count("follows line 3") == 1


def test_a_vm_that_leaves_in_the_middle_of_a_burst_loses_no_line(shop: Shop) -> None:
    """The burst is large enough to rotate the journal, while other services log too."""
    third = with_a_third(shop)
    write(shop, third, "burst", 20 * BURST)
    shop.run("scale", "--end", "sale", "--yes")
    assert not is_there(shop, third)
    expect(shop, third.name, "burst", count=20 * BURST)


def test_the_web_ui_opens_on_the_control_node(shop: Shop) -> None:
    command = [Path(sys.executable).with_name("thems-jobs"), "logs", "--web-ui", "--platform", shop.layout.platform]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as run:
        assert run.stdout
        address = run.stdout.readline().split()[0]
        assert "VictoriaLogs" in requests.get(address, timeout=30).text
        run.send_signal(signal.SIGINT)


def test_vms_log_their_load(shop: Shop, web: Vm) -> None:
    """They do so every ten minutes. This test is last, so most of that time has passed."""
    eventually(lambda: found(shop, "--machine", web.name, "busy", "busiest"), "no load was logged", 660)
