"""The lab's ACME CA: Pebble, the test server of Let's Encrypt, from its Debian package."""

import json
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import BALANCERS, ROUTER_ADDRESS, SHOP_NAME, LabLayout
from thems_jobs.lab.network import enter_namespace
from thems_jobs.lab.process import format_nsenter
from thems_jobs.lab.secrets import make_certificate

PORT, MANAGEMENT = 14000, 15000  # PORT must match lab.yaml
START_S = 20.0
# Validate challenges without a delay, and do not reject nonces at random.
SETTINGS = ("PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0")
DOWNLOAD = "apt-get -q -o APT::Sandbox::User=root download pebble && dpkg-deb -x pebble_*.deb . && rm pebble_*.deb"
# Pebble ends with the lab's PID namespace, not with the terminal. Its private /etc/hosts resolves the shop to the VIP.
RUN = 'mount --bind hosts /etc/hosts && setsid --fork env "$@" usr/bin/pebble -config pebble.json >pebble.log 2>&1'


def get_root_certificate_path(layout: LabLayout) -> Path:
    """Return the path of the root certificate that browsers must trust."""
    return layout.acme_folder / "shop-root.pem"


def start(layout: LabLayout) -> None:
    """Start Pebble and move this process into the lab's network, unless Pebble runs. Raise LabError on failure."""
    folder = layout.acme_folder
    if not get_root_certificate_path(layout).exists():
        folder.mkdir(mode=0o700, exist_ok=True)
        _run(folder, "sh", "-c", DOWNLOAD)
        _write_settings(folder)
        _run_inside(layout)
        enter_namespace(layout.netns)
        get_root_certificate_path(layout).write_bytes(_root(folder))


def resume(layout: LabLayout) -> None:
    """In a lab from a snapshot, start Pebble again if it ran. It has a new root at each start, so both are trusted."""
    if (trusted := get_root_certificate_path(layout)).exists():
        _run_inside(layout)
        enter_namespace(layout.netns)
        trusted.write_bytes(trusted.read_bytes() + _root(layout.acme_folder))


def _write_settings(folder: Path) -> None:
    """Write Pebble's configuration and TLS certificate, and the ACME account key."""
    make_certificate("ACME CA", folder / "ca.key", folder / "ca.pem", f"IP:{ROUTER_ADDRESS}")
    _run(folder, "openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", "account.key")
    (folder / "account.key").chmod(0o600)
    (folder / "hosts").write_text(f"127.0.0.1 localhost\n{BALANCERS[0]} {SHOP_NAME} staging.{SHOP_NAME}\n")
    (folder / "pebble.json").write_text(json.dumps({"pebble": {
        "listenAddress": f"{ROUTER_ADDRESS}:{PORT}", "managementListenAddress": f"{ROUTER_ADDRESS}:{MANAGEMENT}",
        "certificate": "ca.pem", "privateKey": "ca.key", "httpPort": BALANCERS[1], "tlsPort": 9,
    }}))  # fmt: skip


def _run_inside(layout: LabLayout) -> None:
    inside = format_nsenter(layout, "net")
    _run(layout.acme_folder, *inside, "unshare", "--mount", "sh", "-ec", RUN, "sh", *SETTINGS)


def _root(folder: Path) -> bytes:
    """Wait for Pebble to start, and return its root certificate."""
    tls_handler = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=str(folder / "ca.pem")))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls_handler)
    began = time.monotonic()
    while True:
        try:
            with opener.open(f"https://{ROUTER_ADDRESS}:{MANAGEMENT}/roots/0", timeout=5) as response:
                return bytes(response.read())
        except OSError as error:
            if time.monotonic() - began > START_S:
                log = (folder / "pebble.log").read_text()[-500:]
                raise LabError(f"the ACME CA (Pebble) did not start: {error}. Its log ends with: {log}") from error
            time.sleep(0.1)


def _run(folder: Path, *command: str) -> None:
    result = subprocess.run(command, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise LabError(f"cannot start the ACME CA (Pebble): {command[0]}: {result.stderr.strip()[-300:]}")
