"""A platform file whose uploads are at an external S3 endpoint."""

from dataclasses import replace

import pytest
import trustme
import yaml

from tests.support.platform_files import whole_example, with_external_store
from thems_jobs.config.platform_file import check_files, read_platform
from thems_jobs.core.schema.store import StoreCluster
from thems_jobs.errors import UsageError
from thems_jobs.ops.ansible_vars import collect_secrets
from thems_jobs.ops.roles import balancer, web

ENDPOINT = "https://s3.example.com"
REPLICA = {"user": "copier", "key_file": "replica-key"}


def load(folder, document):
    (folder / "platform.yaml").write_text(yaml.safe_dump(document))
    return read_platform(folder / "platform.yaml", {})


@pytest.mark.parametrize(
    ("store", "uploads", "key"),
    [
        ({}, {"key_file": ""}, "shop.uploads.key_file"),
        ({}, {"key_file": "store-key"}, "shop.uploads.key_file"),
        ({}, {"user": "thems"}, "shop.uploads.user"),
        ({"endpoint": "https://192.0.2.9:9000"}, {}, "store.endpoint"),
        ({"region": "eu/1"}, {}, "store.region"),
        ({"endpoint": "https://s3.example.com:99999"}, {}, "store.endpoint"),
        ({"endpoint": "https://s3..example.com"}, {}, "store.endpoint"),
        ({"endpoint": "https://user:password@s3.example.com"}, {}, "found a URL with credentials"),
        ({"replica": {**REPLICA, "endpoint": "https://dr.example.com:0"}}, {}, "store.replica.endpoint"),
        ({"replica": {**REPLICA, "endpoint": "https://S3.example.com.:443/"}}, {}, "other than the primary's"),
        ({"replica": {**REPLICA, "endpoint": ENDPOINT}}, {}, "other than the primary's"),
        ({"replica": {**REPLICA, "endpoint": "https://dr.example.com", "bucket_prefix": "a/"}}, {}, "bucket_prefix"),
    ],
)
def test_unsafe_or_unusable_settings_are_refused(tmp_path, store, uploads, key):
    document = with_external_store(**{"endpoint": ENDPOINT, **store})
    document["shop"]["uploads"] |= uploads
    with pytest.raises(UsageError) as caught:
        load(tmp_path, document)
    (problem,) = caught.value.problems
    assert key in problem


def test_two_buckets_cannot_serve_one_path_and_backups_are_never_public(tmp_path):
    document = with_external_store(ENDPOINT)
    document["store"]["buckets"]["videos"] = {"public": True, "path": "/wp-content/uploads/"}
    document["database"]["cluster"]["backup"] = {"bucket": "videos", "encryption_key_file": "backup-key"}
    with pytest.raises(UsageError) as caught:
        load(tmp_path, document)
    backup, path = caught.value.problems
    assert "that is not public" in backup
    assert "which the bucket uploads serves" in path


def test_the_own_cluster_takes_no_key_file(tmp_path):
    document = yaml.safe_load(whole_example())
    document["shop"]["uploads"] = with_external_store(ENDPOINT)["shop"]["uploads"]
    with pytest.raises(UsageError, match=r"shop\.uploads\.key_file"):
        load(tmp_path, document)


def test_a_copy_of_the_jobs_key_and_a_ca_file_without_a_certificate_are_refused(tmp_path):
    platform = load(tmp_path, with_external_store(ENDPOINT, ca_file="ca.pem"))
    for line in (tmp_path / "platform.yaml").read_text().splitlines():
        if "_file: " in line:
            (tmp_path / line.split()[-1].rpartition("/")[2]).write_text("the same secret")
    with pytest.raises(UsageError) as caught:
        check_files(platform)
    assert any("web servers must not get" in problem for problem in caught.value.problems)
    assert any("store.ca_file must contain" in problem for problem in caught.value.problems)


def test_no_vm_is_configured_with_the_jobs_key(tmp_path):
    platform = load(tmp_path, with_external_store(ENDPOINT))
    secrets = {tier: str(collect_secrets(platform, tier)) for tier in platform.tiers}
    assert [tier for tier, paths in secrets.items() if "/store-key" in paths] == []
    assert [tier for tier, paths in secrets.items() if "/uploads-key" in paths] == [platform.balancing.web_tier]


@pytest.mark.parametrize(
    ("endpoint", "server", "host", "tls_name"),
    [
        ("https://s3.example.com/", "s3.example.com:443", "s3.example.com", "s3.example.com"),
        ("https://s3.example.com:443", "s3.example.com:443", "s3.example.com", "s3.example.com"),
        ("http://192.0.2.9:9000", "192.0.2.9:9000", "192.0.2.9:9000", ""),
    ],
)
def test_load_balancers_and_web_servers_agree_on_the_host(tmp_path, endpoint, server, host, tls_name):
    platform = load(tmp_path, with_external_store(endpoint))
    found = balancer.build_variables(platform, platform.balancing.balancer_tier)
    keys = ("nodes", "host", "tls_name", "resolve")
    assert [found[f"balancer_store_{key}"] for key in keys] == [[server], host, tls_name, bool(tls_name)]
    uploads = web.build_variables(platform, platform.balancing.web_tier)["web_site"]["uploads"]
    assert uploads["host"] == host
    assert uploads["endpoint"] == f"http://{platform.balancing.vip}:{found['balancer_uploads_port']}"


@pytest.mark.parametrize(("memory_mib", "cache_mib"), [(256, 8), (1024, 192)])
def test_the_media_caches_of_two_reloads_fit_into_the_ram(tmp_path, memory_mib, cache_mib):
    """With 32 of 256 MiB, the OOM killer ended HAProxy in the reload that turned the page cache on."""
    platform = load(tmp_path, with_external_store(ENDPOINT))
    name = platform.balancing.balancer_tier
    platform = replace(platform, tiers={**platform.tiers, name: replace(platform.tiers[name], memory_mib=memory_mib)})
    assert balancer.build_variables(platform, name)["balancer_media_cache_mib"] == cache_mib


def test_load_balancers_get_no_private_key_from_the_ca_file(tmp_path):
    authority = trustme.CA()
    (tmp_path / "ca.pem").write_bytes(authority.private_key_pem.bytes() + authority.cert_pem.bytes())
    platform = load(tmp_path, with_external_store(ENDPOINT, ca_file="ca.pem"))
    found = balancer.build_variables(platform, platform.balancing.balancer_tier)
    assert found["balancer_store_ca"] == authority.cert_pem.bytes().decode()


def test_a_key_that_is_too_short_for_our_own_minio_is_refused(tmp_path):
    platform = load(tmp_path, with_external_store(ENDPOINT))
    for line in (tmp_path / "platform.yaml").read_text().splitlines():
        if "_file: " in line:
            (tmp_path / line.split()[-1].rpartition("/")[2]).write_text("1234567\n")
    cluster = StoreCluster("store", platform.store.key_file, platform.store.key_file, flavour="minio")
    with pytest.raises(UsageError) as caught:
        check_files(replace(platform, store=replace(platform.store, cluster=cluster)))
    assert any("MinIO needs a secret key of at least 8" in problem for problem in caught.value.problems)
