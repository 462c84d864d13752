"""From an empty Proxmox cluster through `init` and `up` to a paid order, with the commands that the lab prints."""

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
import requests
import yaml

from tests.lab.inside import network_of
from tests.lab.real_lab import CACHE
from tests.payu.fake_payu import PayU, payu_server
from tests.payu.shops import describe_keys
from tests.support.waiting import eventually
from thems_jobs.lab.first_day import ANSWERS
from thems_jobs.lab.layout import ROUTER_ADDRESS, LabLayout

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2700)]

PAYU_SETTINGS = """<?php define('THEMS_PAYU_URL', '{url}');
add_filter('pre_option_woocommerce_thems_payu_settings', fn() => json_decode('{settings}', true));"""


@dataclass
class Terminal:
    """A shell in the lab's directory. `typed` has the commands that a user of a real cluster types too."""

    layout: LabLayout
    typed: list[str] = field(default_factory=list)

    def run(self, line: str, exit_code: int = 0) -> str:
        environment = {**os.environ, "THEMS_LAB_DIR": str(self.layout.directory), "COLUMNS": "200"}
        environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
        done = subprocess.run(
            shlex.split(line), cwd=self.layout.directory, env=environment, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
        )  # fmt: skip
        assert done.returncode == exit_code, done.stdout
        if not (own := line.removeprefix("thems-jobs lab enter ")).startswith("thems-jobs lab "):
            self.typed.append(own.split()[1])
        return done.stdout

    def init(self) -> str:
        return self.run(f"thems-jobs lab enter thems-jobs init --parameters init.json {ANSWERS} --yes")

    def list_nodes(self, tier: str) -> list[str]:
        rows = json.loads(self.run("thems-jobs lab status --json"))["machines"]
        return sorted(row["node"] for row in rows if re.fullmatch(rf"shop-{tier}-\d+", row["name"]))


@contextmanager
def empty_cluster(folder: Path, storage: str) -> Iterator[Terminal]:
    terminal = Terminal(LabLayout(folder / "lab"))
    terminal.layout.directory.mkdir()
    terminal.run(f"thems-jobs lab up --empty --nodes 3 --storage {storage} --cache {CACHE}")
    try:
        terminal.run("thems-jobs lab site")
        yield terminal
    finally:
        terminal.run("thems-jobs lab down")
    left = {path.name for path in terminal.layout.directory.glob("*")} - {"cache"}  # Zabbix' packages are kept
    assert not left, "`lab down` left some of what `init` wrote"


@contextmanager
def taking_payments(layout: LabLayout) -> Iterator[PayU]:
    """Run a fake PayU that the web servers can reach, and add the gateway with its keys to the site manifest."""
    with ExitStack() as stack:
        with network_of(layout.netns):
            payu = stack.enter_context(payu_server(ROUTER_ADDRESS))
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
    assert payu.send(target, body, {**payu.signed("300746", body), "Host": urlsplit(shop).netloc}) == 200


@pytest.mark.parametrize("storage", ["shared", pytest.param("local", marks=pytest.mark.nightly)])
def test_two_commands_lead_from_an_empty_cluster_to_a_paid_order(tmp_path: Path, storage: str) -> None:
    """The third command, `jobs-sync apply`, needs a Jenkins: see tests/integration/jobs/test_jobs_sync.py."""
    with empty_cluster(tmp_path, storage) as terminal, taking_payments(terminal.layout) as payu:
        assert terminal.init().endswith("Next step: thems-jobs up\n")
        said = terminal.run("thems-jobs up --yes")
        assert said.count(" in all") == 1, "one plan"
        assert f"  thems-jobs jobs-sync apply\nThe shop is open: {terminal.layout.shop} (" in said
        buy_and_pay(terminal.layout.shop, payu)
        eventually(lambda: " is paid" in terminal.run("thems-jobs lab mail"), "no email on the payment", 90)

        lines = len(terminal.layout.platform.read_text().splitlines())
        print(f"{storage} storage: {len(terminal.typed)} commands, a platform file of {lines} lines")
        assert (terminal.typed, lines <= 60) == (["init", "up"], True)
        assert terminal.list_nodes("db") == ["pve1", "pve2", "pve3"]
        assert "nothing is missing" in terminal.init()
        assert " in all" not in terminal.run("thems-jobs up"), "a second run has no plan, and needs no approval"


@pytest.mark.nightly
def test_all_parts_work_with_the_secrets_of_init(tmp_path: Path) -> None:
    """With object storage, monitoring and a certificate, as `--size small` has them."""
    with empty_cluster(tmp_path, "shared") as terminal:
        options = json.loads(terminal.layout.init_options.read_text())
        terminal.layout.init_options.write_text(json.dumps({**options, "without": []}))
        terminal.init()
        terminal.run("thems-jobs fetch-binaries")  # a job in the lab's network has no internet access
        terminal.run("thems-jobs lab https")
        terminal.run("thems-jobs lab zabbix")
        assert "The shop is open: https://" in terminal.run("thems-jobs up --yes")
        assert "orders acknowledged" in terminal.run("thems-jobs lab traffic --count 1 --shoppers 1 --seconds 10")
        terminal.run("thems-jobs backup --yes")
        terminal.run("thems-jobs restore-test --yes")
        terminal.run("thems-jobs alert --test")
        assert " checks passed" in terminal.run("thems-jobs doctor")
