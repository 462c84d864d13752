"""What `init` derives from its answers."""

import pytest

from thems_jobs.core import init_choices as choices
from thems_jobs.core.facts import Storage
from thems_jobs.core.init_choices import Bridge
from thems_jobs.core.schema.platform import Network

VMBR0 = Bridge("vmbr0", "192.0.2.201/24", "192.0.2.1", "")
NODES = ("pve1", "pve2")


@pytest.mark.parametrize(
    ("text", "addresses", "prefix", "gateway", "vlan"),
    [
        ("192.0.2.64/26", "192.0.2.64-192.0.2.127", 24, "192.0.2.1", None),
        ("192.0.2.100 - 192.0.2.150", "192.0.2.100-192.0.2.150", 24, "192.0.2.1", None),
        ("192.0.2.0/26", "192.0.2.2-192.0.2.63", 24, "192.0.2.1", None),
        ("192.0.2.192/26 via 192.0.2.254", "192.0.2.192-192.0.2.253", 24, "192.0.2.254", None),
        ("10.20.0.0/26 via 10.20.0.1 VLAN 20", "10.20.0.2-10.20.0.62", 26, "10.20.0.1", 20),
        ("10.20.0.50-10.20.0.99/24 vlan 20 via 10.20.0.1", "10.20.0.50-10.20.0.99", 24, "10.20.0.1", 20),
        ("10.0.0.0/8 via 10.0.0.1", "10.0.0.2-10.0.0.126", 8, "10.0.0.1", None),
    ],
)
def test_a_block_becomes_a_network(text: str, addresses: str, prefix: int, gateway: str, vlan: int | None) -> None:
    found = choices.choose_network(choices.parse_block(text), [VMBR0])
    assert found == Network("vmbr0", addresses, prefix, gateway, vlan=vlan)


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("192.0.2.64/28", "the block has 16 usable IP addresses, expected at least 32"),
        ("192.0.2.0/27", "the block has 30 usable"),
        ("192.0.2.150-192.0.2.100", "before its first address"),
        ("192.0.2.70/26", "a /26 starts at 192.0.2.64"),
        ("192.0.2.200-192.0.3.40", "outside the subnet 192.0.2.0/24"),
        ("192.0.3.64/26", r"192.0.3.64 is in no subnet of a node \(192.0.2.0/24 on vmbr0\)"),
        ("192.0.2.64/26 vlan 7", "VLAN 7 is unknown"),
        ("10.20.0.0/24 via 10.30.0.1", "the VMs need a gateway in 10.20.0.0/24"),
        *((text, "expected a free block such as") for text in ("192.0.2.64", "fd00::/64", "1.2/99")),
    ],
)
def test_a_wrong_block_is_explained(text: str, sentence: str) -> None:
    with pytest.raises(ValueError, match=sentence):
        choices.choose_network(choices.parse_block(text), [VMBR0])


def test_the_bridge_follows_from_the_block_or_must_be_named() -> None:
    bridges = [Bridge("vmbr1", "198.51.100.1/24", "", ""), VMBR0, Bridge("shopnet", "", "", "shops")]
    assert choices.choose_network(choices.parse_block("192.0.2.64/26"), bridges).bridge == "vmbr0"
    block = choices.parse_block("10.20.0.0/24 via 10.20.0.1")
    with pytest.raises(ValueError, match="any of vmbr1, vmbr0, shopnet: choose with --bridge"):
        choices.choose_network(block, bridges)
    assert choices.choose_network(block, choices.select_bridges(bridges, "shopnet")).zone == "shops"
    with pytest.raises(ValueError, match="vmbr9 is not on all nodes"):
        choices.select_bridges(bridges, "vmbr9")


def test_shared_storage_comes_first_and_must_be_on_all_nodes() -> None:
    def row(name: str, node: str, gib: int, content: str = "images", *, shared: bool = False) -> Storage:
        return Storage(name, node, shared, True, gib * 1024, frozenset(content.split(",")))

    rows = [row("fast", "pve1", 9000)]
    for node in NODES:
        rows += [row("local", node, 50, "iso"), row("local-lvm", node, 900), row("ceph", node, 500, shared=True)]
    assert [one.name for one in choices.list_storages(rows, NODES)] == ["ceph", "local-lvm"]
    assert choices.choose_image_storage(rows, NODES) == "local"


def test_vmids_avoid_other_peoples() -> None:
    assert choices.choose_first_vmid([100, 9700, 9999]) == 9000
    assert choices.choose_first_vmid([9699, 10000]) == 11000


def test_vms_do_not_get_a_dns_server_that_is_local_to_the_node() -> None:
    assert choices.choose_dns_servers((), ("127.0.0.53", "192.0.2.53", "fd00::53")) == ("192.0.2.53",)
    with pytest.raises(ValueError, match=r"the nodes use 127\.0\.0\.1"):
        choices.choose_dns_servers((), ("127.0.0.1",))


def test_a_domain_may_be_a_url() -> None:
    assert choices.parse_domain("Shop.Example.com") == choices.parse_domain("https://shop.example.com/")
    for text in ("shop", "192.0.2.1", "shop.example.com/en", "shop example.com"):
        with pytest.raises(ValueError, match="expected a domain"):
            choices.parse_domain(text)
