"""An ACME CA: Pebble, the test server of Let's Encrypt, with its own DNS server."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import requests
import trustme

from tests.support.go_programs import built
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs.core.schema.platform import AcmeConfig

MODULE, VERSION = "github.com/letsencrypt/pebble/v2/cmd", "v2.10.3"  # MPL-2.0
ELSEWHERE = "elsewhere.example"
PORT, MANAGEMENT, DNS, DNS_MANAGEMENT = (free_port() for _ in range(4))  # two parts of `make test` run Pebble


def account_key(folder: Path) -> Path:
    """Create an ACME account key, as described in docs/how-to/tls.md."""
    path = folder / "authority-key"
    subprocess.run(["openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", path], check=True)
    path.chmod(0o600)
    return path


def programs() -> list[str]:
    """Return Pebble and its DNS server: Debian's, or compiled on first use, which takes a minute and a network."""
    names = ("pebble", "pebble-challtestsrv")
    return [shutil.which(name) or str(built(f"{MODULE}/{name}@{VERSION}")) for name in names]


@contextmanager
def pebble(folder: Path, key_file: Path, address: str, shop: str, http_port: int) -> Iterator[AcmeConfig]:
    """Run Pebble on a local address. It resolves all names except ELSEWHERE to the shop's address."""
    ca = trustme.CA()
    served = ca.issue_cert(address)
    served.private_key_pem.write_to_path(folder / "pebble.key")
    served.cert_chain_pems[0].write_to_path(folder / "pebble.pem")
    ca.cert_pem.write_to_path(folder / "pebble-ca.pem")
    (folder / "pebble.json").write_text(json.dumps({"pebble": {
        "listenAddress": f"{address}:{PORT}", "managementListenAddress": f"{address}:{MANAGEMENT}",
        "certificate": str(folder / "pebble.pem"), "privateKey": str(folder / "pebble.key"),
        "httpPort": http_port, "tlsPort": 9,
    }}))  # fmt: skip
    program, dns = programs()
    known = subprocess.run([dns, "-help"], capture_output=True, text=True, check=False).stderr  # differs by version
    names = [
        dns, "-defaultIPv4", shop, "-defaultIPv6", "",
        "-dnsserver" if "-dnsserver" in known else "-dns01", f"{address}:{DNS}",
        "-management", f"{address}:{DNS_MANAGEMENT}",
        "-http01", "", "-https01", "", "-tlsalpn01", "", *(["-doh", ""] if "-doh" in known else []),
    ]  # fmt: skip
    authority = [program, "-config", folder / "pebble.json", "-dnsserver", f"{address}:{DNS}"]
    # Validate at once, and reject no nonces at random: the client retries only once.
    settings = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    with ExitStack() as stack:
        for command in (names, authority):
            process = stack.enter_context(subprocess.Popen(command, env={**os.environ, **settings}))
            stack.callback(process.terminate)
        url = f"https://{address}:{PORT}/dir"
        eventually(lambda: _answers(url, folder / "pebble-ca.pem"), "Pebble does not start", 20)
        elsewhere = {"host": ELSEWHERE, "addresses": ["127.0.0.9"]}
        requests.post(f"http://{address}:{DNS_MANAGEMENT}/add-a", json=elsewhere, timeout=5).raise_for_status()
        yield AcmeConfig(str(key_file), url, str(folder / "pebble-ca.pem"))


def _answers(url: str, ca: Path) -> bool:
    try:
        return requests.get(url, verify=str(ca), timeout=5).ok
    except requests.ConnectionError:
        return False
