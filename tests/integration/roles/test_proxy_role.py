"""The parts of the proxy role that can be tested without ProxySQL."""

import socket
import subprocess
import threading

import yaml

from thems_jobs import resources


def test_a_hung_proxy_cannot_hold_the_vip() -> None:
    """Its port stays open, so keepalived's check waits for the MySQL greeting."""
    defaults = yaml.safe_load(resources.find_resource("ansible", "roles", "proxy", "defaults", "main.yml").read_text())
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        check = ["/bin/sh", "-c", defaults["proxy_vrrp_check"]["proxysql"].replace("{{ proxy_port }}", str(port))]
        assert subprocess.run(check, check=False).returncode != 0

        def greet() -> None:
            for _ in range(2):  # the first check's connection is still in the backlog
                server.accept()[0].sendall(b"J\0\0\0\n8.0.30\0")

        threading.Thread(target=greet, daemon=True).start()
        assert subprocess.run(check, check=False).returncode == 0
    assert subprocess.run(check, check=False).returncode != 0
