"""A platform file with `preset`: what it derives, how a key overrides that, and what its errors say."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml
from jsonschema import Draft202012Validator

from thems_jobs.config.json_schema import build_json_schema
from thems_jobs.config.platform_file import format_expanded, read_platform
from thems_jobs.core.init_choices import describe_size
from thems_jobs.core.preset import SIZES, merge
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import UsageError

SHORT: dict[str, Any] = {
    "name": "shop",
    "preset": {
        "size": "small", "storage": "ceph", "image": "local:import/debian.qcow2", "first_vmid": 9000,
        "network": {"bridge": "vmbr0", "addresses": "192.0.2.64-192.0.2.127", "prefix": 24, "gateway": "192.0.2.1"},
    },
    "proxmox": {"endpoints": ["https://192.0.2.201:8006"], "nodes": ["pve1", "pve2", "pve3"]},
    "shop": {"url": "https://shop.example.com", "administrator": {"email": "anna@example.com"}},
}  # fmt: skip


def load(folder: Path, **given: Any) -> Platform:
    (folder / "platform.yaml").write_text(yaml.safe_dump(merge(SHORT, given), sort_keys=False))
    return read_platform(folder / "platform.yaml", {})


@pytest.mark.parametrize("size", SIZES)
def test_names_ids_and_addresses_never_change(tmp_path: Path, size: str) -> None:
    """Running platforms have them. They are the same in every size, so that a platform can grow."""
    platform = load(tmp_path, preset={"size": size})
    assert {n: (t.template.name, t.template.vmid, t.vmids, t.network.addresses) for n, t in platform.tiers.items()} == {
        "balancer": ("shop-balancer", 9001, "9200-9299", "192.0.2.67-192.0.2.70"),
        "web": ("shop-web", 9002, "9100-9199", "192.0.2.89-192.0.2.127"),
        "db": ("shop-db", 9003, "9400-9499", "192.0.2.77-192.0.2.82"),
        "proxy": ("shop-proxy", 9004, "9300-9399", "192.0.2.71-192.0.2.74"),
        "store": ("shop-store", 9005, "9500-9599", "192.0.2.83-192.0.2.88"),
        "monitor": ("shop-monitor", 9006, "9600-9699", "192.0.2.75-192.0.2.76"),
    }
    assert platform.database
    holders = (platform.balancing, platform.database.cluster, platform.logs)
    assert [(one.vip, one.router_id) for one in holders if one] == [(f"192.0.2.{n}", n - 60) for n in (64, 65, 66)]
    proxmox = platform.proxmox
    assert (proxmox.token_id, proxmox.pool, proxmox.record_vmid) == ("thems-shop@pve!jobs", "shop", 9000)


@pytest.mark.parametrize("size", SIZES)
def test_every_size_can_scale_to_its_maximum(tmp_path: Path, size: str) -> None:
    platform = load(tmp_path, preset={"size": size})
    web, database = platform.tiers["web"], platform.database
    assert database
    assert web.maximum * web.php_workers * 1.5 <= database.max_connections - database.reserved_connections
    assert web.memory_mib >= 470 + 48 * web.php_workers
    assert all(t.maximum <= 3 for t in platform.tiers.values() if t.placement == "strict-spread"), "on three nodes"


@pytest.mark.parametrize("first", [1, 200, 253, 254, 255])
def test_router_ids_are_valid_anywhere_in_a_subnet(tmp_path: Path, first: int) -> None:
    load(tmp_path, preset={"network": {"addresses": f"10.0.0.{first}-10.0.1.60", "prefix": 16}})


def test_the_smallest_block_allows_six_web_servers(tmp_path: Path) -> None:
    assert load(tmp_path, preset={"network": {"addresses": "192.0.2.64-192.0.2.95"}}).tiers["web"].maximum == 6


def test_a_key_overrides_only_its_own_default(tmp_path: Path) -> None:
    before, after = load(tmp_path).tiers, load(tmp_path, tiers={"web": {"baseline": 4}}).tiers
    assert after == {**before, "web": replace(before["web"], baseline=4)}


def test_an_alternative_replaces_the_default_that_it_excludes(tmp_path: Path) -> None:
    platform = load(
        tmp_path, balancing={"https": {"certificate_file": "shop.pem"}},
        database={"cluster": {"backup": {"folder": "/srv/backups"}}}, store={"endpoint": "https://s3.example.net"},
        shop={"uploads": {"key_file": "uploads-key"}},
    )  # fmt: skip
    assert platform.balancing.https
    assert platform.store
    assert (platform.balancing.https.acme, platform.store.cluster, "store" in platform.tiers) == (None, None, False)


def test_renaming_the_shops_s3_user_removes_the_old_one(tmp_path: Path) -> None:
    own = {"cluster": {"users": {"reports": ["shop-files"]}}}
    store = load(tmp_path, shop={"uploads": {"user": "shop2"}}, store=own).store
    assert store
    assert store.cluster
    assert store.cluster.users == {"shop2": ("uploads", "shop-files"), "reports": ("shop-files",)}


@pytest.mark.parametrize("user", ["Shop_2", "thems"])
def test_an_invalid_name_of_the_shops_s3_user_is_reported_where_it_was_written(tmp_path: Path, user: str) -> None:
    with pytest.raises(UsageError) as caught:
        load(tmp_path, shop={"uploads": {"user": user}})
    (problem,) = caught.value.problems
    assert f"shop.uploads.user: found '{user}', expected 3 to 63" in problem


def test_a_bucket_can_be_replaced_by_one_of_another_name(tmp_path: Path) -> None:
    store = {"buckets": {"releases": None, "acme-releases": {}}}
    platform = load(tmp_path, store=store, shop={"release_bucket": "acme-releases"})
    assert platform.store
    assert [*platform.store.buckets] == ["uploads", "shop-files", "backups", "acme-releases"]
    schema = build_json_schema("platform")
    assert [*Draft202012Validator(schema).iter_errors(merge(SHORT, {"store": store, "tiers": {"monitor": None}}))] == []


@pytest.mark.parametrize("given", [{"store": {"buckets": {"extra": None}}}, {"tiers": {"extra": None}}])
def test_an_empty_entry_that_the_preset_lacks_is_an_error(tmp_path: Path, given: dict[str, Any]) -> None:
    with pytest.raises(UsageError) as caught:
        load(tmp_path, **given)
    assert "extra" in caught.value.problems[0]


def test_parts_can_be_left_out(tmp_path: Path) -> None:
    platform = load(tmp_path, preset={"without": ["https", "store", "monitoring"]})
    assert [*platform.tiers] == ["balancer", "web", "db", "proxy"]
    assert (platform.balancing.https, platform.store, platform.logs, platform.zabbix) == (None,) * 4


@pytest.mark.parametrize(
    ("preset", "sentence"),
    [
        ({"size": "huge"}, "line 3, preset.size: found 'huge', expected one of small, large, lab."),
        ({"storage": "?"}, "line 4, preset.storage: found '?', expected the name of a storage."),
        ({"first_vmid": 5}, "line 6, preset.first_vmid: found 5, expected a VMID from 100 up, the first of 700."),
        ({"network": {"vlan": 5000}}, "line 12, preset.network.vlan: found 5000, expected a VLAN tag from 1 to 4094."),
        ({"network": {"addresses": "192.0.2.1-192.0.2.9"}}, "expected FIRST-LAST with at least 32 IP addresses."),
    ],
)
def test_a_mistake_in_the_preset_is_one_sentence(tmp_path: Path, preset: dict[str, Any], sentence: str) -> None:
    with pytest.raises(UsageError) as raised:
        load(tmp_path, preset=preset)
    (problem,) = raised.value.problems
    assert problem.endswith(sentence)


def test_the_printed_file_means_the_same_without_a_preset(tmp_path: Path) -> None:
    short = load(tmp_path)
    (tmp_path / "long.yaml").write_text(format_expanded(tmp_path / "platform.yaml"))
    assert read_platform(tmp_path / "long.yaml", {}) == replace(short, preset=None)


def test_the_json_schema_requires_keys_only_without_a_preset() -> None:
    validator = Draft202012Validator(build_json_schema("platform"))
    assert validator.is_valid(SHORT)
    assert not validator.is_valid({key: value for key, value in SHORT.items() if key != "preset"})
    assert not validator.is_valid(json.loads(json.dumps(SHORT).replace('"size": "small", ', "")))


def test_the_documentation_has_the_totals_of_both_sizes() -> None:
    text = (Path(__file__).parents[3] / "docs" / "getting-started" / "requirements.md").read_text()
    assert [size for size in ("small", "large") if f"`{size}`: {describe_size(size, ())}" not in text] == []
