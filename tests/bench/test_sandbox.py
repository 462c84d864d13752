"""PHP's CPU time per WooCommerce page with and without the sandbox, the egress rules and the login protection."""

import shlex
from pathlib import Path
from statistics import median

import pytest

from tests.bench.bench_lab import Tell
from tests.lab.database_shop import DatabaseShop
from tests.lab.stages import restore
from tests.lab.wordpress_shop import install_shop
from tests.support.woocommerce import WOOCOMMERCE

pytestmark = [pytest.mark.woocommerce, pytest.mark.timeout(1800)]

AIM, ROUNDS, PAGES = 1.03, 9, 60
FILES = "/etc/systemd/system/shop-php@.service.d/sandbox.conf /srv/shop/current/wp-content/mu-plugins/thems-logins.php"
SWITCHES = {
    False: f"for file in {FILES}; do mv $file $file.off; done; nft flush chain inet thems output",
    True: f"for file in {FILES}; do mv $file.off $file; done; systemctl reload thems-firewall",
}
# Prints the CPU nanoseconds of the live PHP-FPM instance for PAGES pages, and whether it has a seccomp filter.
MEASURE = """
unit=shop-php@$(readlink /srv/shop/current.sock | tr -dc 12)
systemctl daemon-reload && systemctl restart $unit
load() {{ for _ in $(seq $1); do curl -fsS -o /dev/null -H 'Host: {host}' http://127.0.0.1/shop/; done; }}
used() {{ systemctl show --value -p CPUUsageNSec $unit; }}
load 10; before=$(used); load {pages}; echo $(($(used) - before))
grep -c 'NoNewPrivs:.1' /proc/$(systemctl show --value -p MainPID $unit)/status || true
"""


def measure_ms(shop: DatabaseShop, is_confined: bool) -> float:
    script = SWITCHES[is_confined] + MEASURE.format(host=shop.layout.shop.partition("//")[2], pages=PAGES)
    used_ns, flag = shop.ssh(shop.tier("web")[0], shlex.join(["sudo", "sh", "-ec", script])).split()
    assert bool(int(flag)) == is_confined
    return int(used_ns) / 1e6 / PAGES


def test_confinement_costs_almost_no_cpu(tmp_path: Path, tell: Tell) -> None:
    with restore("database", tmp_path) as shop:
        install_shop(shop, "--parts", WOOCOMMERCE)
        rounds = [(measure_ms(shop, False), measure_ms(shop, True)) for _ in range(ROUNDS)]
    ratio, plain_ms = median(confined / plain for plain, confined in rounds), median(plain for plain, _ in rounds)
    tell(f"PHP's CPU per page, confined: {ratio:.3f} x that without ({plain_ms:.0f} ms); aim: at most {AIM}")
    assert ratio <= AIM * 1.05
