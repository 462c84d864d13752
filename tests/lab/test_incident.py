"""A hacked plugin on the platform with everything on: its alerts, and two incident responses while customers buy."""

import gzip
import io
import re
import tarfile
import time
from pathlib import Path

import pyrage
import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import run_lab
from tests.lab.wordpress_shop import Browser, edit, run_php, shopping
from tests.support.tampering import ADD_TO_CHECKOUT, CAROL, CHANGES, ORDINARY_WORK, build_hack
from tests.support.waiting import eventually
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs.clients.backups.bucket import read_identities
from thems_jobs.lab import telegram

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.woocommerce, pytest.mark.timeout(2400)]
ALERT = "The shop may be hacked"
ROTATED = ("shop-key", "shop-database-password", "store-key")
CREATE_PASSWORD = "WP_Application_Passwords::create_new_application_password(get_current_user_id(), ['name' => '{}']);"
COUNT_PASSWORDS = "echo count(WP_Application_Passwords::get_user_application_passwords(get_current_user_id()));"


@pytest.fixture(scope="module")
def shop(full_shop: DatabaseShop) -> DatabaseShop:
    """The platform with WooCommerce, whose first settings are accepted."""
    assert run_lab("site", "--dir", full_shop.layout.directory, "--parts", WOOCOMMERCE).returncode == 0
    full_shop.start("wordpress-update", "--accept-visual-changes", "--yes").wait()
    print(found := full_shop.start("tamper").wait())
    assert not re.search(r"role|checkout script", found.said), "the deployment has brought them"
    for ids in re.findall(r"--accept (\S+)", found.said):
        full_shop.run("tamper", "--accept", ids)
    return full_shop


def list_alerts(shop: DatabaseShop, since: float) -> list[str]:
    texts = [message.text for message in telegram.read_messages(shop.layout) if message.at > since and message.rings]
    return [alert for text in texts for alert in text.split("\n\n") if ALERT in alert]


def test_ordinary_work_and_an_update_raise_nothing(shop: DatabaseShop) -> None:
    run_php(shop, CAROL + ORDINARY_WORK)
    edit(shop, "1.1.0", "add_action('wp_footer', fn() => print '<script>var deployed = 1</script>');")
    shop.run("wordpress-update", "--yes")
    run_php(shop, ORDINARY_WORK)
    assert [shop.run("tamper").report["message"] for _ in range(2)] == ["No suspicious change."] * 2


def test_a_deployment_does_not_excuse_a_script_in_the_database(shop: DatabaseShop) -> None:
    run_php(shop, f"{ADD_TO_CHECKOUT} add_to_checkout('<script src=https://stored.example.net/a.js></script>');")
    edit(shop, "1.2.0", "add_action('wp_footer', fn() => print '<script>var released = 1</script>');")
    shop.run("wordpress-update", "--yes")
    (change,) = shop.run("tamper", exit_code=5).report["refusals"]
    assert "stored.example.net" in change["measured"]
    shop.run("tamper", "--accept", change["subject"])


def test_twelve_changes_raise_twelve_alerts(shop: DatabaseShop) -> None:
    began = time.time()
    run_php(shop, build_hack())
    shop.run("zabbix-sync")
    changes = shop.run("tamper", exit_code=5).report["refusals"]
    assert [sum(words in change["measured"] for change in changes) for words in CHANGES] == [1] * len(CHANGES), changes

    def are_sent() -> bool:
        alerts = list_alerts(shop, began)
        assert "SECRET" not in str(alerts)
        return [sum(change["subject"] in alert for alert in alerts) for change in changes] == [1] * len(CHANGES)

    eventually(are_sent, "an alert is missing", 120)
    print(*list_alerts(shop, began), sep="\n\n")
    shop.run("tamper", "--accept", "0" * 8, exit_code=2)
    assert "11 changes are left" in shop.run("tamper", "--accept", changes[0]["subject"]).said
    left = ",".join(change["subject"] for change in changes[1:])
    assert f"thems-jobs tamper --accept {left}\n" in shop.run("tamper", exit_code=5).said, "one line, to be copied"


@pytest.mark.parametrize("number", [1, 2])
def test_an_incident_locks_the_attacker_out_while_customers_buy(shop: DatabaseShop, number: int) -> None:
    secrets, intruder, web = shop.layout.directory / "secrets", Browser(shop), shop.tier("web")
    before = {name: (secrets / name).read_text() for name in ROTATED}
    intruder.log_in(shop)
    assert run_php(shop, CHANGES["application password of"] + COUNT_PASSWORDS) != "0"
    shop.ssh(web[0], f"sudo -u shop truncate --size=200G /var/tmp/left-behind-{number}")
    began = time.time()
    with shopping(shop, changes_key=True, visitors=1, shoppers=1):  # more saturate two cores, and time out
        run = shop.start("incident", "--evidence", str(shop.folder / f"evidence-{number}"), "--yes")
        run.until_step("end-sessions", within_s=600)
        assert "already running" in shop.run("incident", "--yes", exit_code=4).said
        run_php(shop, CREATE_PASSWORD.format(name := f"Back again {number}"))
        print(run.wait(1800))
    slow = [one for one in run.report["warnings"] if one.startswith("Customers wait: one page")]  # 15 VMs on two cores
    assert (run.code, run.report["warnings"]) == (5 if slow else 0, slow)
    shop.expect_no_ringing_alert(began, but=f"{ALERT}|shop-overloaded")
    assert intruder.visit("GET", "/wp-admin/").status_code == 302
    assert run_php(shop, COUNT_PASSWORDS) == "0"
    assert not [vm for vm in shop.tier("web") if "left-behind" in shop.ssh(vm, "ls /var/tmp")]
    assert [name for name in ROTATED if (secrets / name).read_text() == before[name]] == []
    assert "as declared" in shop.run("provision", "--dry-run").said
    assert re.search(r"restore --to 20\S+", run.said)
    assert all(one in str(run.report["advice"]) for one in ("sync", name)), "both are revoked, and show the attacker"

    (folder,) = (shop.folder / f"evidence-{number}").iterdir()
    with tarfile.open(fileobj=io.BytesIO(decrypt(folder / f"{web[0].name}.tar.gz.age", secrets))) as archive:
        assert {f"var/tmp/left-behind-{number}", "./processes.txt"} <= {*archive.getnames()}
    assert b"session_tokens" in gzip.decompress(decrypt(folder / "database.sql.gz.age", secrets))


def decrypt(file: Path, secrets: Path) -> bytes:
    return pyrage.decrypt(file.read_bytes(), read_identities(secrets / "backup-key"))
