"""Local files named in a platform file. Their handling follows from their marks in core/schema."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.platform_files import fields, whole_example, with_proxysql
from thems_jobs.config.platform_file import MMDB_MARKER, check_files, read_platform
from thems_jobs.errors import UsageError

# Only jobs-sync needs the first; the second is created by the first update; the third is binary.
SPECIAL = {"jenkins.token_file", "shop.administrator.password_file", "edges.dns.geoip_file"}


def test_no_file_lacks_its_mark() -> None:
    named = {path: mark for path, mark in fields() if re.search(r"(_file|folder|netns|manifest)$", path)}
    assert len(named) > 20, "too few file keys were found: fix this test's pattern"
    assert not [path for path, mark in named.items() if mark is None]
    assert {path for path, mark in named.items() if path.endswith("_file") and mark and not mark.label} == SPECIAL


def written(folder: Path, *, ours: bool) -> Path:
    """Write a platform file that names every file, with managed (`ours`) or external certificate and storage."""
    document = yaml.safe_load(with_proxysql(whole_example()).replace("/etc/thems-jobs/", ""))
    document["balancing"]["https"] = {"acme": {"account_key_file": "authority-key", "ca_file": "authority-ca"}}
    document["database"]["cluster"]["backup"] = {"bucket": "backups", "encryption_key_file": "backup-key"}
    document["shop"]["repository"] = {"url": "ssh://git@git.example.com/site.git", "key_file": "site-key"}
    document["shop"]["vulnerability_feed"] = {"url": "https://example.com/", "key_file": "advisories-key"}
    document["shop"]["smtp_login"] = {"user": "shop", "password_file": "mail-password"}
    document["store"]["replica"] = {"endpoint": "https://s3.example.net", "key_file": "copy-key", "ca_file": "copy-ca"}
    hosts = {name: {"address": "203.0.113.10", "host_key": "ssh-ed25519 AAAA"} for name in ("edge-us", "edge-br")}
    (folder / "countries.mmdb").write_bytes(MMDB_MARKER)
    dns = {"domain": "example.com", "geoip_file": "countries.mmdb"}
    document["edges"] = {"hosts": hosts, "ca_file": "edges-ca", "dns": dns}
    if not ours:
        document["balancing"]["https"] = {"certificate_file": "certificate"}
        document["zabbix"] |= {
            "url": "https://zabbix.example.com",
            "token_file": "zabbix-token",
            "ca_file": "zabbix-ca",
        }
        document["store"] |= {"endpoint": "https://s3.example.com", "ca_file": "s3-ca"}
        uploads = {"public_bucket": "uploads", "private_bucket": "shop-files", "user": "shop"}
        document["shop"]["uploads"] = uploads | {"key_file": "uploads-key"}
        del document["store"]["cluster"], document["tiers"]["store"]
    (folder / "platform.yaml").write_text(yaml.safe_dump(document))
    return folder / "platform.yaml"


@pytest.mark.parametrize("ours", [True, False])
def test_a_missing_file_is_reported_in_one_sentence(tmp_path: Path, *, ours: bool) -> None:
    platform = read_platform(written(tmp_path, ours=ours), {})
    named = {path: (mark, value_at(platform, path)) for path, mark in fields() if mark and mark.label}
    there = {path: (mark.label, Path(file)) for path, (mark, file) in named.items() if file}
    only_others = {"balancing.https.certificate_file", "store.ca_file", "zabbix.ca_file", "zabbix.token_file"}
    only_others |= {"shop.uploads.key_file"}
    optional = {"ssh.old_key_file", "database.cluster.backup.binlog_key_file"}
    only_ours = {path for path in named if path.startswith(("balancing.https.acme", "store.cluster"))}
    assert named.keys() - there.keys() - optional == (only_others if ours else only_ours)
    for _, file in there.values():
        file.write_text("a secret")
    for what, file in there.values():
        file.unlink()
        with pytest.raises(UsageError) as caught:
            check_files(platform)
        assert caught.value.problems == [f"{file}: the {what} cannot be read (No such file or directory)."]
        file.write_text("a secret")
    assert platform.edges
    assert platform.edges.dns
    countries = Path(platform.edges.dns.geoip_file)
    for wrong, said in ((lambda: countries.write_bytes(b"\x1f\x8b"), "unpack it"), (countries.unlink, "where to get")):
        wrong()
        with pytest.raises(UsageError, match=f"{countries.name}.*{said}"):
            check_files(platform)


def value_at(section: Any, path: str) -> str:
    """Return the value at a dotted path, or "" if the section is missing."""
    for name in path.split("."):
        section = getattr(section, name, None)
    return section or ""


def test_an_unused_file_may_be_missing(tmp_path: Path) -> None:
    """After a switch from ProxySQL to HAProxy, the platform file may still name ProxySQL's password file."""
    path = written(tmp_path, ours=True)
    path.write_text(path.read_text().replace("proxy: proxysql", "proxy: haproxy"))
    with pytest.raises(UsageError) as caught:
        check_files(read_platform(path, {}))
    assert "the database password cannot" in str(caught.value)
    assert "ProxySQL" not in str(caught.value)
