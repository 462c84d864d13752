"""From an empty Proxmox cluster through `init` and `up` to a paid order, with the commands that the lab prints.

The same platform then goes through the days after: key rotation, a power cut, a changed host key and a lost key.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlsplit

import pytest
import requests
import yaml

from tests.lab.real_lab import connect
from tests.lab.shop import Shop
from tests.lab.terminal import Terminal, empty_cluster
from tests.lab.tutorials import read_commands
from tests.payu.fake_payu import PayU, payu_server
from tests.payu.shops import describe_keys
from tests.support.waiting import eventually
from thems_jobs.lab.hypervisor import HOST_KEY_PATH
from thems_jobs.lab.layout import ROUTER_ADDRESS, LabLayout
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2700)]

PAYU_SETTINGS = """<?php define('THEMS_PAYU_URL', '{url}');
add_filter('pre_option_woocommerce_thems_payu_settings', fn() => json_decode('{settings}', true));"""


@contextmanager
def taking_payments(layout: LabLayout) -> Iterator[PayU]:
    """Run a fake PayU that the web servers can reach, and add the gateway with its keys to the site manifest."""
    with ExitStack() as stack:
        with use_network(layout.netns):
            payu = stack.enter_context(payu_server(ROUTER_ADDRESS))
        options = json.loads(layout.init_options.read_text())  # the real PayU has a public IP address
        options["set"].append(f"firewall.php_destinations=['{urlsplit(payu.url).netloc}']")
        layout.init_options.write_text(json.dumps(options))
        payu.notifies = False  # it could not resolve the shop's name
        payu.open("300746", "EUR")
        settings = json.dumps({"enabled": "yes", "mode": "live", "points_of_sale": describe_keys(payu)})
        (layout.site / "keys.php").write_text(PAYU_SETTINGS.format(url=payu.url, settings=settings))
        manifest = yaml.safe_load((layout.site / "site.yaml").read_text()) | {"mu_plugins": {"keys.php": "keys.php"}}
        manifest["plugins"]["thems-payu"] = {"folder": "plugins/thems-payu"}
        (layout.site / "site.yaml").write_text(yaml.safe_dump(manifest, sort_keys=False))
        yield payu


def buy_and_pay(shop: str, payu: PayU) -> None:
    browser, url = requests.Session(), f"http://127.0.0.1:{urlsplit(shop).port}"
    browser.headers["Host"] = urlsplit(shop).netloc
    browser.post(url, {"thems": "add", "product": "dress"}, allow_redirects=False, timeout=60)
    token = browser.get(f"{url}/cart/", timeout=60).text.split('name="token" value="')[1][:32]
    form = {"thems": "order", "payu": "thems_payu", "token": token, "name": "Ada", "email": "ada@example.com"}
    payment_page = browser.post(url, form, allow_redirects=False, timeout=60).headers["Location"]
    assert payment_page.startswith(payu.url)
    (order,) = parse_qs(urlsplit(payment_page).query)["orderId"]
    payu.pay(order)
    body, target = payu.notification(order), payu.orders[order]["notifyUrl"].replace(shop, url)
    status = payu.send(target, body, {**payu.signed("300746", body), "Host": urlsplit(shop).netloc})
    assert status == 202, "PayU resends it until the payment can be in the replica"


@dataclass
class OpenShop:
    """A platform after `init` and `up`, and what they printed."""

    terminal: Terminal
    payu: PayU
    init_said: str
    up_said: str


@pytest.fixture(scope="module", params=["shared", pytest.param("local", marks=pytest.mark.nightly)])
def opened(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[OpenShop]:
    if os.geteuid() != 0:
        pytest.skip("lab VMs need root: mounts, network namespaces, control groups")
    folder = tmp_path_factory.mktemp("first")
    with empty_cluster(folder, request.param) as terminal, taking_payments(terminal.layout) as payu:
        yield OpenShop(terminal, payu, terminal.init(), terminal.run("thems-jobs up --yes"))


def test_two_commands_lead_from_an_empty_cluster_to_a_paid_order(opened: OpenShop) -> None:
    """The third command, `jobs-sync apply`, needs a Jenkins: see tests/integration/jobs/test_jobs_sync.py."""
    terminal, said = opened.terminal, opened.up_said
    assert opened.init_said.endswith("Next step: thems-jobs up\n")
    assert said.count(" in all") == 1, "one plan"
    assert f"  thems-jobs jobs-sync apply\nThe shop is open: {terminal.layout.shop} (" in said
    assert "Run: thems-jobs backup" not in said
    buy_and_pay(terminal.layout.shop, opened.payu)
    eventually(lambda: " is paid" in terminal.run("thems-jobs lab mail"), "no email on the payment", 90)

    lines = len(terminal.layout.platform.read_text().splitlines())
    print(f"{len(terminal.typed)} commands, a platform file of {lines} lines")
    assert (terminal.typed, lines <= 60) == (["init", "up"], True)
    assert terminal.list_nodes("db") == ["pve1", "pve2", "pve3"]
    assert "verified" in terminal.run("thems-jobs restore --list")
    assert "nothing is missing" in terminal.init()
    assert " in all" not in terminal.run("thems-jobs up"), "a second run has no plan, and needs no approval"


def read_host_keys(shop: Shop) -> dict[str, str]:
    return {vm.name: shop.run_in_guest(vm, f"cat {HOST_KEY_PATH}") for vm in shop.vms() if vm.status == "running"}


def list_opened_by(shop: Shop, key: Path) -> list[str]:
    """Return USER@VM for each running VM and account that accepts the private key."""
    login = [
        "nsenter", f"--net={shop.layout.netns}", "ssh", "-F", "none", "-i", str(key), "-o", "IdentitiesOnly=yes",
        "-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null",
    ]  # fmt: skip

    def is_denied(user: str, address: str) -> bool:
        done = subprocess.run([*login, f"{user}@{address}", "true"], capture_output=True, text=True, check=False)
        return "Permission denied" in done.stderr

    running = [vm for vm in shop.vms() if vm.status == "running"]
    return [f"{user}@{vm.name}" for vm in running for user in ("thems", "root") if not is_denied(user, vm.address)]


def cut_power(shop: Shop) -> None:
    """Power all nodes off and on, and wait until their VMs have booted."""
    running = [vm for vm in shop.vms() if vm.status == "running"]
    for offline in (True, False):
        for node in sorted({vm.node for vm in running}):
            shop.fault(do="node", node=node, offline=offline)
    for vm in running:
        eventually(partial(shop.has_booted, vm), f"{vm.name} does not boot", 300)


@pytest.mark.nightly
def test_vms_keep_their_identity_through_a_key_rotation_new_dns_settings_and_a_power_cut(
    opened: OpenShop, tmp_path: Path
) -> None:
    terminal, layout = opened.terminal, opened.terminal.layout
    shop = Shop(layout, connect(layout), tmp_path)
    host_keys, revoked, before = read_host_keys(shop), tmp_path / "revoked", layout.platform.read_text()
    terminal.run_script("cd secrets\n" + read_commands("how-to/rotate-secrets.md", "SSH key")[0])
    layout.platform.write_text(before + "ssh: {old_key_file: secrets/ssh_key.old}\n")
    terminal.run("thems-jobs provision --yes")
    shutil.move(layout.ssh_key.with_suffix(".old"), revoked)
    layout.platform.write_text(before)
    public = layout.ssh_key.with_suffix(".pub").read_text().split()[1]
    assert all(public in unquote(vm.config["sshkeys"]) for vm in shop.vms() if vm.status == "running")

    terminal.run("thems-jobs lab fault search-domain other.example")
    cut_power(shop)
    assert read_host_keys(shop) == host_keys
    advice = eventually(
        lambda: re.search(r"--bootstrap shop-db-\d", terminal.run("thems-jobs galera-recover", 4)),
        "the database nodes do not give up waiting for each other",
        300,
    )
    assert advice
    terminal.run(f"thems-jobs galera-recover {advice[0]} --yes")
    terminal.run("thems-jobs scale --tier web=3 --event gala --until '1 hour' --yes")
    buy_and_pay(layout.shop, opened.payu)
    assert len(shop.tier("web")) == 3
    assert list_opened_by(shop, revoked) == []


@pytest.mark.nightly
def test_the_runbooks_lead_back_in_after_a_changed_host_key_and_a_lost_ssh_key(
    opened: OpenShop, tmp_path: Path
) -> None:
    terminal, layout = opened.terminal, opened.terminal.layout
    shop, lost = Shop(layout, connect(layout), tmp_path), tmp_path / "lost"
    shutil.copy(layout.ssh_key, lost)
    web = shop.tier("web")[0]
    shop.ssh(web, "sudo rm /etc/cloud/cloud-init.disabled")  # as on a platform of an earlier version
    terminal.run("thems-jobs lab fault search-domain third.example")
    shop.client.reboot(f"/nodes/{web.node}/qemu/{web.vmid}", lambda: None)
    eventually(lambda: "host key has changed" in terminal.run("thems-jobs status", None), "status does not say it", 60)
    assert "thems-jobs accept-host-keys" in terminal.run("thems-jobs provision --yes", 4)
    fingerprint = shop.ssh(web, f"ssh-keygen -lf {HOST_KEY_PATH}").split()[1]
    assert fingerprint in terminal.run("thems-jobs accept-host-keys --dry-run")
    terminal.run_script(read_commands("runbooks/host-key-changed.md", "Fix")[0].replace("\n", " --yes\n"))
    assert "Nothing to do" in terminal.run("thems-jobs accept-host-keys")
    shop.ssh(web, "test -e /etc/cloud/cloud-init.disabled")

    new_key, on_each_node = read_commands("runbooks/ssh-key-refused.md", "If the key is lost")
    key = terminal.run_script(new_key).strip()
    assert "explain ssh-key-refused" in terminal.run("thems-jobs provision --yes", 4)
    terminal.run_script(f'qm() {{ thems-jobs lab qm "$@"; }}\nkey={shlex.quote(key)}\n{on_each_node}')
    terminal.run("thems-jobs provision web --yes")
    assert list_opened_by(shop, lost) == []
    buy_and_pay(layout.shop, opened.payu)
