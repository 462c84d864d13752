"""The SSH queries to an edge, with the local host as an unconfigured edge."""

import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.clients import edge_machines
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.core.edges.edges import EdgeFacts
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.schema.edges import EDGE, Dns, Edges, Host
from thems_jobs.core.schema.platform import Https
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.ops import edges
from thems_jobs.ops.ansible_vars import compute_role_digest
from thems_jobs.ops.clients import Clients

HERE = "127.0.0.1"
PROGRAMS = {
    "ssh": '#!/bin/sh\nfor last; do :; done\nexec sh -c "$last"\n',
    "sudo": '#!/bin/sh\n[ "$1" != -n ] || shift\nexec "$@"\n',
}


@pytest.fixture
def ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Ssh:
    """An SSH client that runs commands locally, without a server."""
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    ssh = Ssh("thems", tmp_path / "key", tmp_path)
    ssh.trust_host_keys({HERE: "ssh-ed25519 AAAA"})
    return ssh


def test_a_new_host_reports_its_state(ssh: Ssh) -> None:
    edge = edge_machines.fetch_state(ssh, "edge-us", HERE)
    assert (edge.role, edge.configured, edge.home_s, edge.certificate) == ("", "", None, None)
    assert edge.system.startswith("debian ")
    assert edge_machines.resolve_names(ssh, HERE, ["localhost"]) == {HERE}


def test_a_full_refresh_includes_the_edges(ssh: Ssh) -> None:
    unused: Any = None
    clients = Clients(unused, ssh, unused, unused, unused, unused, SystemClock(), {})
    platform = replace(make_platform(), edges=Edges({"edge-us": Host(HERE, "ssh-ed25519 AAAA")}))
    facts = edges.observe_edges(platform, clients, sound_facts(platform), RefreshScope(full=True))
    assert facts.get(EdgeFacts).machines.keys() == {"edge-us"}
    without_edges = RefreshScope(frozenset({"shop-web-1"}))
    assert edges.observe_edges(platform, clients, facts, without_edges) is facts, "no edge is in the scope"
    assert edges.observe_edges(platform, clients, facts, RefreshScope(frozenset({"edge-us"}))) is not facts


def test_adding_or_removing_an_edge_changes_the_configuration_of_the_others(tmp_path: Path) -> None:
    host, made = Host("203.0.113.1", "ssh-ed25519 AAAA", ("US",)), make_platform()
    balancing = replace(made.balancing, https=Https(certificate_file="certificate"))
    shop = ShopConfig(
        "https://shop.example.com", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "folder"
    )

    def wanted(*names: str) -> str:
        hosts = {name: replace(host, address=f"203.0.113.{number}") for number, name in enumerate(names)}
        with_edges = Edges(hosts, dns=Dns("example.com", str(tmp_path / "countries")))
        return compute_role_digest(
            EDGE, edges.build_variables(replace(made, shop=shop, balancing=balancing, edges=with_edges))
        )

    assert wanted("us", "br") == wanted("us", "br") != wanted("us", "br", "in")
    before = wanted("us", "br")
    (tmp_path / "countries").write_text("of another year")
    assert wanted("us", "br") != before


def test_the_status_output_of_an_edge_is_parsed() -> None:
    output = "system debian 13\nlistens 0.0.0.0:443\nbaked edge c0ffee\nserves\nhome 0.081 204\n"
    edge = edge_machines.read(output)
    assert (edge.role, edge.configured, edge.serves, edge.home_s, edge.known) == ("edge", "c0ffee", True, 0.081, True)
    assert edge.others == ("0.0.0.0:443",)
    assert not edge_machines.read(output.replace("204", "404")).known
    assert [edge_machines.read(text).needs_reboot for text in (output, f"{output}reboot\n")] == [False, True]
