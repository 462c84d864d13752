"""Rotation of all secrets and certificates under traffic, orders and uploads.

The platform must also recover from a power failure during or after a rotation.
"""

import json
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import Run, Vm, kill_when
from tests.lab.stages import restore
from tests.lab.store_shop import store_is_whole
from tests.lab.wordpress_shop import shopping, uploading
from tests.support.waiting import eventually
from thems_jobs.lab.first_day import change_platform

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1800)]

OLD = "its secrets are out of date"
AUTHORITY = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 7300"


@pytest.fixture(scope="module")
def full_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    """A shop that keeps its uploads in object storage."""
    with restore("uploads", tmp_path_factory.mktemp("shop")) as shop:
        yield shop


@contextmanager
def busy(shop: DatabaseShop) -> Iterator[None]:
    """Generate traffic, orders and uploads during the block. None may fail or be lost."""
    with shopping(shop), uploading(shop):
        yield


def behind(shop: DatabaseShop) -> set[str]:
    """Return the tiers in which `status` reports a VM with an old password or key."""
    machines = json.loads(shop.run("status", "--json").output)["machines"]
    return {machine["tier"] for machine in machines if OLD in machine["health"]}


def started(shop: DatabaseShop) -> list[str]:
    """Return the start times of the database and object storage services."""
    asked = ("systemctl", "show", "--property=ExecMainStartTimestampMonotonic")
    units = {"db": ["mariadb"], "store": ["store@volume", "store@filer", "store@s3"]}
    return [shop.ssh(vm, *asked, *names) for tier, names in units.items() for vm in shop.tier(tier)]


def half_way(run: Run) -> bool:
    """Return whether the first VMs have the new secrets."""
    return run.steps[-1][0] == "converge"


def test_all_secrets_are_rotated_at_once_with_zero_downtime(full_shop: DatabaseShop) -> None:
    shop, before = full_shop, started(full_shop)
    with busy(shop):
        with another_ssh_key(shop):
            for path in (*shop.layout.database_passwords, shop.layout.store_key):
                path.write_text(f"{secrets.token_urlsafe(24)}\n")
            assert behind(shop) == {"balancer", "db", "proxy", "store", "web"}
            killed = shop.start("provision", "--yes", on_step=kill_when(half_way)).wait()
            assert killed.code != 0, killed
            run = shop.run("provision", "--yes")
            assert "revoke-password" in [step[0] for step in run.steps], run.said
        assert "logged in to" in " ".join(shop.start("doctor").wait().said.split())
        assert behind(shop) == set()
        assert "Nothing to do" in shop.run("provision", "--yes").said
    assert started(shop) == before, "a database or the store was restarted"
    shop.health()


@contextmanager
def another_ssh_key(shop: DatabaseShop) -> Iterator[None]:
    """Switch to a new SSH key. Within the block, `ssh.old_key_file` names the old one, as the refusal demands."""
    key, platform = shop.layout.ssh_key, shop.layout.platform
    old, text = key.rename(key.with_name("old_key")), platform.read_text()
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    assert "ssh.old_key_file" in shop.run("provision", "--yes", exit_code=4).said
    assert "rejected this SSH key" in " ".join(shop.run("doctor", exit_code=4).said.split())
    change_platform(shop.layout, {"ssh.old_key_file": str(old)})
    yield
    platform.write_text(text)
    old.unlink()


def test_the_cluster_recovers_from_a_power_failure_during_a_password_rotation(full_shop: DatabaseShop) -> None:
    shop = full_shop
    for path in shop.layout.database_passwords:
        path.write_text(f"{secrets.token_urlsafe(24)}\n")
    shop.start("provision", "--yes", on_step=kill_when(half_way)).wait()
    cut_the_power(shop)
    with busy(shop):
        shop.run("provision", "--yes")
    assert behind(shop) == set()


def cut_the_power(shop: DatabaseShop) -> None:
    """Power off all database and storage nodes at once, then bootstrap from the node with the newest data."""
    vms = [*shop.tier("db"), *shop.tier("store")]
    for vm in vms:
        shop.fault(do="kill", vm=vm.vmid)
    for vm in vms:
        shop.client.await_task(shop.client.call("POST", f"/nodes/{vm.node}/qemu/{vm.vmid}/status/start"))

    def newest() -> str:
        found = json.loads(shop.start("galera-recover", "--json").wait().output)
        assert {refusal["reference"] for refusal in found["refusals"]} == {"recovery-not-confirmed"}
        return str(found["plan"]["changes"][0]["machine"])

    shop.run("galera-recover", "--bootstrap", eventually(newest, "the databases cannot be read", 120), "--yes")
    eventually(lambda: store_is_whole(shop), "the store does not come back by itself", 120)


def test_certificates_and_cas_are_renewed_before_they_expire(full_shop: DatabaseShop) -> None:
    shop, before = full_shop, started(full_shop)
    for vm in shop.tier("db"):
        give_short_certificate(shop, vm)
    assert min(certified_days(shop, "db")) < 31
    with busy(shop):
        shop.run("certificate", "--scheduled", "--yes")
        assert min(certified_days(shop, "db", "store")) > 800
        authorities = {
            "database": (shop.layout.database_ca, shop.layout.database_ca_key),
            "store": (shop.layout.store_ca, shop.layout.store_ca_key),
        }
        for name, (authority, key) in authorities.items():
            command = [*AUTHORITY.split(), "-subj", f"/CN={name}", "-keyout", key, "-out", authority]
            subprocess.run(command, check=True, capture_output=True)
        shop.run("provision", "--yes")
    places = {"db": "/etc/mysql/thems/ca.pem", "store": "/etc/thems-store/ca.pem"}
    for (tier, place), (authority, _) in zip(places.items(), authorities.values(), strict=True):
        assert {shop.ssh(vm, "sudo", "cat", place) for vm in shop.tier(tier)} == {authority.read_text()}
    trusted = {shop.ssh(vm, "sudo", "cat", "/etc/thems-site/database-ca.pem") for vm in shop.tier("web")}
    assert trusted == {shop.layout.database_ca.read_text()}
    assert started(shop) == before, "a database or the store was restarted"
    cut_the_power(shop)
    assert "Nothing to do" in shop.run("provision", "--yes").said
    shop.health()


def give_short_certificate(shop: DatabaseShop, vm: Vm) -> None:
    """Install a certificate that expires in 30 days on a member."""
    folder = "cd /etc/mysql/thems"
    request = shop.ssh(vm, f"sudo sh -ec '{folder}; openssl req -new -key key.pem -subj /CN={vm.name}'")
    authority = ["-CA", shop.layout.database_ca, "-CAkey", shop.layout.database_ca_key]
    vip = shop.layout.database_vip
    (names := shop.folder / "names.cnf").write_text(f"subjectAltName=IP:{vm.address},IP:{vip},IP:127.0.0.1\n")
    signed = subprocess.run(
        ["openssl", "x509", "-req", *authority, "-days", "30", "-extfile", names],
        input=request, capture_output=True, text=True, check=True,
    ).stdout  # fmt: skip
    (shop.folder / "short.pem").write_text(signed)
    install = f"{folder}; cat > certificate.pem; thems-galera take-certificate"
    shop.ssh(vm, f"sudo sh -ec '{install}'", given=shop.folder / "short.pem")


def certified_days(shop: DatabaseShop, *tiers: str) -> list[float]:
    """Return the remaining certificate validity in days of each VM in these tiers, according to `status`."""
    machines = json.loads(shop.run("status", "--json").output)["machines"]
    ends = [datetime.fromisoformat(machine["certified_until"]) for machine in machines if machine["tier"] in tiers]
    return [(end - datetime.now(UTC)).total_seconds() / 86400 for end in ends]
