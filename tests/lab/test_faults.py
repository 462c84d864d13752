"""Faults of a real cluster. Each run converges, is refused, or halts and names the cause."""

import datetime
import ipaddress
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.lab.real_lab import run_lab
from tests.lab.shop import PROVISION, RECORD, Run, Shop, later
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600)]

UP = ("scale", "--tier", "web=3", "--event", "test", "--until", later(4), "--yes")
DOWN = ("scale", "--end", "test", "--yes")


def lab_fault(shop: Shop, *arguments: str) -> None:
    """Inject a fault with `thems-jobs lab fault`."""
    done = run_lab("fault", *arguments, "--dir", shop.layout.directory)
    assert done.returncode == 0, done.stderr


def refused(shop: Shop, command: tuple[str, ...], reference: str, platform: Path | None = None) -> Run:
    """Run a command that must be refused with this reference and change nothing."""
    before = {vm.vmid: vm.digest for vm in shop.vms()}
    run = shop.run(*command, platform=platform, exit_code=4)
    found = {refusal["reference"] for refusal in run.report["refusals"]}
    assert reference in found, f"{reference} expected, not {found}\n{run}"
    assert reference in run.said, f"the console does not name it\n{run}"
    assert {vm.vmid: vm.digest for vm in shop.vms()} == before, f"something was changed\n{run}"
    return run


def halted(shop: Shop, command: tuple[str, ...], machine: str, platform: Path | None = None) -> Run:
    """Run a command that must halt, name the VM, and print the next command."""
    run = shop.run(*command, platform=platform, exit_code=6)
    assert machine in run.report["message"], f"{machine} is not named\n{run}"
    assert run.report["next"].startswith("thems-jobs "), run.report["next"]
    assert run.report["next"] in run.output, f"the next command is not shown\n{run}"
    assert "lease" not in shop.record()
    return run


def back_to_two(shop: Shop, platform: Path | None = None) -> None:
    """End the event, whatever state its VMs are in."""
    shop.run(*DOWN, platform=platform)
    shop.expect_settled(web=2)


# Proxmox tasks and responses. Scaling out and in takes half a minute, so each test combines several faults.


def test_clones_that_fail_or_are_lost_are_made_again(shop: Shop) -> None:
    lab_fault(shop, "fail-clone")
    lab_fault(shop, "lost-task")
    shop.fault(do="latencies", dead_lock_s=20)  # two minutes on a real cluster
    run = shop.run(*UP, exit_code=5)  # it serves, but the lost task needs manual cleanup
    assert [action for action, _ in run.steps].count("clone") >= 3, run
    left = next(vm for vm in shop.vms() if vm.config.get("lock") == "clone")
    assert f"qm unlock {left.vmid} && qm destroy {left.vmid}" in " ".join(run.output.split()), run
    again = shop.run(*PROVISION, exit_code=5)  # a new run finds the leftover VM by itself
    assert f"qm unlock {left.vmid}" in " ".join(again.said.split()), again
    shop.unlock_and_destroy(left)
    shop.expect_settled(web=3)
    shop.fault(do="storage-lock", storage="shared", seconds=4)
    for method, path in (("PUT", "/qemu/91../config$"), ("POST", "/status/shutdown$"), ("DELETE", "/qemu/91..$")):
        lab_fault(shop, "lost-answer", path, "--method", method)
    back_to_two(shop)


def test_a_clone_that_keeps_failing_halts_and_names_the_vm(shop: Shop) -> None:
    lab_fault(shop, "fail-clone", "--times", "20", "--text", "clone failed: copy failed: got signal 9")
    run = halted(shop, UP, "shop-web-3")
    assert "got signal 9" in " ".join(run.output.split()), run
    lab_fault(shop, "clear")
    back_to_two(shop)


def test_a_vmid_and_an_ip_address_that_are_in_use_are_skipped(shop: Shop) -> None:
    """The VMID is taken between observation and clone, the IP address is set by hand, and responses are lost."""
    for method, path in (("PUT", "/qemu/91../config$"), ("POST", "/status/start$"), ("PUT", f"/qemu/{RECORD}/config$")):
        lab_fault(shop, "lost-answer", path, "--method", method)
    shop.fault(do="answer", path="/clone", method="POST", status=0, delay_s=8)  # the race, in slow motion
    shop.fault(do="flock", vm=RECORD, seconds=3)
    web, taken = shop.tier("web")[0], [0]
    shop.ssh(web, "sudo", "ip", "address", "add", "10.77.0.37/16", "dev", "eth0")

    def take(run: Run) -> None:
        if run.steps[-1][0] == "reserve-vmid" and not taken[0]:
            taken[0] = next(iter(shop.record()["intents"].values()))[0]
            shop.plant(taken[0], "unmanaged", pool="theirs")

    run = shop.start(*UP, on_step=take).wait()
    try:
        assert run.code == 0, run
        assert taken[0] > 0
        made = shop.tier("web")[-1]
        assert (made.name, made.address) == ("shop-web-4", "10.77.0.38"), made
        assert made.vmid != taken[0]
        shop.expect_settled(web=3)
    finally:
        shop.uproot(taken[0])
        shop.ssh(web, "sudo", "ip", "address", "del", "10.77.0.37/16", "dev", "eth0")
    back_to_two(shop)


# VMs


def test_a_vm_under_proxmox_backup_keeps_serving_and_another_is_removed(shop: Shop) -> None:
    shop.run(*UP)
    newest = shop.tier("web")[-1]
    lab_fault(shop, "backup", newest.name)
    try:
        shop.run(*PROVISION)  # nothing is to be repaired
        shop.run(*DOWN)
        assert shop.vm(newest.name) is not None, "it had to wait for its backup"
    finally:
        lab_fault(shop, "backup", newest.name, "--off")
    shop.expect_settled(web=2)


def test_vms_that_do_not_boot_halt_the_run_and_are_finished_or_removed_later(shop: Shop) -> None:
    """One VM's guest agent is silent; the other never boots."""
    quick = shop.platform_with(boot_s=10, stop_s=10)
    four = (*UP[:2], "web=4", *UP[3:])
    lab_fault(shop, "agent-silent", "shop-web-3")
    lab_fault(shop, "never-boots", "shop-web-4")
    run = halted(shop, four, "shop-web-", platform=quick)
    assert "shop-web-3" in run.output, run
    assert "shop-web-4" in run.output, run
    lab_fault(shop, "agent-silent", "shop-web-3", "--off")
    halted(shop, four, "shop-web-4", platform=quick)
    serving = {vm.name for vm in shop.tier("web") if "phase-serving" in vm.tags}
    assert len(serving) == 3, serving
    assert "shop-web-4" not in serving
    back_to_two(shop, platform=quick)


# The cluster


def test_a_full_storage_is_refused(shop: Shop) -> None:
    lab_fault(shop, "full-storage", "shared")
    refused(shop, UP, "storage-full")
    lab_fault(shop, "full-storage", "shared", "--off")
    shop.expect_settled(web=2)


def test_a_cluster_that_does_not_answer_is_refused(shop: Shop) -> None:
    lab_fault(shop, "api-down")
    run = shop.run(*UP, exit_code=4)
    assert run.report["refusals"][0]["reference"] == "unreachable", run
    assert "10.77.0.1:8006" in run.output, run
    lab_fault(shop, "clear")
    shop.expect_settled(web=2)


def test_a_refused_token_is_named(shop: Shop) -> None:
    shop.fault(do="token", token="thems-shop@pve!jobs", refused=True)
    run = shop.run(*UP, exit_code=4)
    assert run.report["refusals"][0]["reference"] == "token-refused", run
    assert "thems-shop@pve!jobs" in run.output, run
    assert shop.layout.token.read_text().strip() not in run.said, "the secret was printed"
    shop.fault(do="token", token="thems-shop@pve!jobs", refused=False)
    shop.expect_settled(web=2)


def test_an_expired_certificate_is_named(shop: Shop) -> None:
    files = (shop.layout.certificate, shop.layout.certificate_key)
    good = {path: path.read_bytes() for path in files}
    old = {files[0]: b"", files[1]: b""}
    old[files[0]], old[files[1]] = expired_certificate()
    authority = shop.folder / "expired.pem"
    authority.write_bytes(old[files[0]])
    try:
        _install(shop, old)
        run = shop.run(*UP, platform=shop.platform_with({"proxmox.ca_file": str(authority)}), exit_code=4)
    finally:
        _install(shop, good)
    assert run.report["refusals"][0]["reference"] == "certificate-invalid", run
    assert "expired" in run.output, run
    shop.expect_settled(web=2)


def _install(shop: Shop, files: dict[Path, bytes]) -> None:
    for path, content in files.items():
        path.write_bytes(content)
    shop.fault(do="certificate")


def expired_certificate() -> tuple[bytes, bytes]:
    """Return a self-signed certificate for the lab's API that expired two days ago, and its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "pve1")])
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("10.77.0.1"))])
    made = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    made = made.not_valid_before(now - 9 * day).not_valid_after(now - 2 * day).add_extension(names, critical=False)
    encoding, plain = serialization.Encoding.PEM, serialization.NoEncryption()
    secret = key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, plain)
    return made.sign(key, hashes.SHA256()).public_bytes(encoding), secret


# Unmanaged VMs


@pytest.mark.parametrize(
    ("vmid", "name"), [(6100, "shop-web-3"), (9102, "their-database")], ids=["our-name", "our-id"]
)  # fmt: skip
def test_an_unmanaged_vm_with_a_needed_name_or_vmid_is_left_alone(shop: Shop, vmid: int, name: str) -> None:
    shop.plant(vmid, name, pool="theirs", tags="thems")
    eventually(lambda: name in [vm.listed_as for vm in shop.vms()], "the list of all VMs lags for ever", within_s=15)
    try:
        run = refused(shop, UP, "unmanaged-vm")
        assert f"VM {vmid}" in " ".join(run.said.split()), run
        shop.expect_foreign_untouched()
    finally:
        shop.uproot(vmid)
