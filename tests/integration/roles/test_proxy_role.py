"""What the role of the proxies does for ProxySQL, which cannot be run here, as far as it needs no ProxySQL."""

import socket
import subprocess
import threading

import yaml

from thems_jobs import resources


def test_a_proxy_that_hangs_may_not_hold_the_address() -> None:
    """Its port stays open: the check of keepalived waits for the greeting."""
    defaults = yaml.safe_load(resources.find_resource("ansible", "roles", "proxy", "defaults", "main.yml").read_text())
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        check = ["/bin/sh", "-c", defaults["proxy_vrrp_check"]["proxysql"].replace("{{ proxy_port }}", str(port))]
        assert subprocess.run(check, check=False).returncode != 0

        def greet() -> None:
            for _ in range(2):  # the connection of before waits still
                server.accept()[0].sendall(b"J\0\0\0\n8.0.30\0")

        threading.Thread(target=greet, daemon=True).start()
        assert subprocess.run(check, check=False).returncode == 0
    assert subprocess.run(check, check=False).returncode != 0
