"""The simulated lab, for hosts that cannot start VMs: the same commands, with only state files behind the API."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.support.custom_examples import write_custom
from tests.support.lab_suggestions import copy_all
from thems_jobs.config.platform_file import read_platform
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.first_day import ANSWERS
from thems_jobs.lab.layout import LabLayout

pytestmark = pytest.mark.timeout(600)

# Like an unprivileged container: even root can neither mount nor create namespaces.
POWERLESS = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
SCALE = ["scale", "--tier", "web=4", "--event", "show", "--until", "3 hours", "--yes"]


def run(folder: Path, *arguments: str, exit_code: int = 0) -> str:
    """Run thems-jobs on the lab in this directory; return its stdout."""
    command = [*POWERLESS, sys.executable, "-c", "from thems_jobs.cli import main; main()", *arguments]
    environment = {**os.environ, "THEMS_LAB_DIR": str(folder), "THEMS_PLATFORM": str(folder / "platform.yaml")}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "lab"
    run(folder, "lab", "up", "--simulated")
    yield folder
    run(folder, "lab", "down")
    assert not folder.exists()


def test_an_event_is_planned_applied_and_reported_without_real_vms(lab: Path, tmp_path: Path) -> None:
    run(lab, "template", "build", "--yes")
    run(lab, "provision", "--yes")
    run(lab, *SCALE, "--report-dir", str(tmp_path))
    report = json.loads((tmp_path / "report.json").read_text())
    assert report["message"] == "Done: web 2 → 4 serving."
    assert {row["name"] for row in report["after"] if row["phase"] == "serving"} == {
        "pretend-balancer-1", "pretend-balancer-2", *(f"pretend-web-{number}" for number in range(1, 5)),
    }  # fmt: skip
    assert "These VMs are simulated." in (tmp_path / "report.html").read_text()
    copy_all(run(lab, "lab"), POWERLESS)
    assert "everything is as declared" in " ".join(run(lab, "status").split())
    replace_an_administrator_s_vm(lab)


def replace_an_administrator_s_vm(lab: Path) -> None:
    """Add a VM to HA and to a backup job, and declare the NICs' firewall flag. Then replace the VM."""
    root = RootClient(LabLayout(lab), read_platform(lab / "platform.yaml", {}).proxmox.endpoints[0])
    (vm,) = (row for row in root.call("GET", "/cluster/resources") if row.get("name") == "pretend-web-1")
    root.call("POST", "/cluster/ha/resources", sid=f"vm:{vm['vmid']}")
    root.call("POST", "/cluster/backup", id="nightly", schedule="21:00", vmid=f"100,{vm['vmid']}")
    lost = "loses its place in the backup job nightly, HA resource"
    assert f"pretend-web-1 {lost}" in json.dumps(json.loads(run(lab, "doctor", "--json")))
    platform = yaml.safe_load((lab / "platform.yaml").read_text())
    platform["tiers"]["web"]["network"]["firewall"] = True
    (lab / "platform.yaml").write_text(yaml.safe_dump(platform))
    report = json.loads(run(lab, "provision", "--replace", "pretend-web-1", "--yes", "--json"))
    assert lost in json.dumps(report["plan"]["changes"])
    assert "pretend-web-2 has a NIC with firewall=0 instead of 1" in report["message"]
    assert "pretend-web-5" not in report["message"]
    assert [job["vmid"] for job in root.call("GET", "/cluster/backup")] == ["100"]


@pytest.mark.nightly
@pytest.mark.parametrize(("storage", "templates"), [("local", 3), ("lvm", 2)])
def test_three_nodes_work_with_an_image_without_a_guest_agent(tmp_path: Path, storage: str, templates: int) -> None:
    lab = tmp_path / "lab"
    run(lab, "lab", "up", "--simulated", "--nodes", "3", "--storage", storage)
    try:
        text = (lab / "platform.yaml").read_text().replace("debian.qcow2", "debian-genericcloud.qcow2")
        (lab / "platform.yaml").write_text(text.replace("role: web\n", "role: web\n    placement: strict-spread\n"))
        run(lab, "template", "build", "--yes", "--report-dir", str(tmp_path))
        assert "install-agent" in (tmp_path / "report.json").read_text()
        run(lab, "provision", "--yes")
        run(lab, "scale", "--tier", "web=3", *SCALE[3:])
        run(lab, "provision", "--replace", "pretend-web-2", "--yes")
        vms = {file: json.loads(file.read_text())["values"] for file in (lab / "state/nodes").glob("*/*.json")}
        web = [file.parent.name for file, vm in vms.items() if vm["name"].startswith("pretend-web-")]
        assert sorted(web) == ["pve1", "pve2", "pve3"]
        assert sum(vm["name"] == "pretend-web" for vm in vms.values()) == templates
    finally:
        run(lab, "lab", "down")


@pytest.mark.nightly
def test_up_builds_what_init_has_set_up_and_continues_after_a_kill(tmp_path: Path) -> None:
    lab = tmp_path / "lab"
    run(lab, "lab", "up", "--simulated", "--empty", "--nodes", "3", "--storage", "local")
    try:
        run(lab, "init", "--parameters", str(lab / "init.json"), *ANSWERS.split(), "--yes")
        assert run(lab, "status").split()[-2:] == ["thems-jobs", "up"]
        plan = json.loads(run(lab, "up", "--dry-run", "--json"))
        nodes = {change["machine"]: change["node"] for change in plan["plan"]["changes"]}
        assert (bool(nodes["shop-web"]), nodes["shop-web-1"]) == (True, ""), "VMs are placed later"
        command = [sys.executable, "-c", "from thems_jobs.cli import main; main()", *plan["next"].split()[1:]]
        with subprocess.Popen(command, cwd=lab, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as killed:
            assert any(" await-clone ok" in line for line in killed.stderr or ())
            killed.kill()
        report = json.loads(run(lab, *command[3:]))  # the same approval covers the rest
        assert "serve" in {step["action"] for step in report["steps"]}
        assert (report["message"], report["advice"][0]) == ("The platform is up.", "4 VMs serve.")
        assert {row["name"] for row in report["before"]} <= {row["name"] for row in report["after"]}
        assert json.loads(run(lab, "up", "--json"))["steps"] == []
        assert "approved" not in next(lab.glob("state/nodes/*/9000.json")).read_text()
        path = lab / "platform.yaml"
        path.write_text(path.read_text().replace("proxmox:", "proxmox:\n  record_vmid: 8999"))
        assert "record-unreadable" in run(lab, "up", "--dry-run", "--json", exit_code=4)
        assert "as VM 9000" in run(lab, "doctor", "--json", exit_code=4)
        run(lab, "init", "--password-file", str(lab / "root-password"), "--yes", exit_code=2)
        assert not list(lab.glob("state/nodes/*/8999.json"))
    finally:
        run(lab, "lab", "down")
    assert not lab.exists()


@pytest.mark.nightly
def test_up_reports_the_serving_vms_when_it_halts_at_a_template(tmp_path: Path) -> None:
    lab = tmp_path / "lab"
    run(lab, "lab", "up", "--simulated", "--empty")
    try:
        run(lab, "init", "--parameters", str(lab / "init.json"), *ANSWERS.split(), "--yes")
        serving = {row["name"] for row in json.loads(run(lab, "up", "--yes", "--json"))["after"]}
        with (lab / "platform.yaml").open("a") as platform:
            platform.write("timeouts: {boot_s: 5}\n")
        write_custom(lab, {"php/a.ini": "memory_limit = 512M"})  # the web template is outdated now
        run(lab, "lab", "fault", "never-boots")
        report = json.loads(run(lab, "up", "--yes", "--json", exit_code=6))
        assert len(serving) == 4
        assert [{row["name"] for row in report[side]} for side in ("before", "after")] == [serving, serving]
    finally:
        run(lab, "lab", "down")
