"""The `purge` command: delete media, purge cached pages, then verify that no cache still serves them.

It does not take the run lock: other runs do not depend on what it changes, and a takedown must not wait.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlsplit

from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.s3 import Objects
from thems_jobs.core.facts import Unknown
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.roles.balancer import list_shop_domains
from thems_jobs.core.roles.store import get_replica, list_endpoints
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.store import Store
from thems_jobs.core.shop.purge import PurgeResult, PurgeTarget, build_purge_results
from thems_jobs.errors import ThemsError, UsageError
from thems_jobs.ops import edges
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import find_reachable
from thems_jobs.ops.replica_writer import ReplicationPair

URL_SAFE_CHARACTERS = "/~!$&'()*+,;=:@"  # not percent-encoded in a path (RFC 3986, section 3.3)


@dataclass(frozen=True)
class ObjectVersions:
    """The purge targets, and the number of stored versions by (bucket, object name)."""

    wanted: tuple[PurgeTarget, ...]
    versions: Mapping[tuple[str, str], int]


def read(platform: Platform, texts: Sequence[str]) -> tuple[PurgeTarget, ...]:
    """Parse URLs or paths into purge targets. Raise UsageError with a message for each invalid one."""
    if not list_shop_domains(platform):
        raise UsageError("usage", "", ["The platform file has no shop, so there is nothing to purge."])
    parsed = [_parse_target(platform, text) for text in texts]
    if errors := [one for one in parsed if isinstance(one, str)]:
        raise UsageError("usage", "", errors, "Nothing was changed.")
    return tuple(one for one in parsed if isinstance(one, PurgeTarget))


def _parse_target(platform: Platform, text: str) -> PurgeTarget | str:
    """Parse a URL or path as copied from a browser. Return the target, or an error message."""
    url = urlsplit(text)
    names = list_shop_domains(platform)
    if url.scheme and (url.scheme not in ("http", "https") or url.hostname not in names):
        return f"{text}: expected a URL of the shop ({', '.join(names) or 'it has none'})."
    path = "/" + unquote(url.path).lstrip("/")
    if path == "/" and not url.scheme:
        return f"{text!r}: expected the path of an image or a page, such as /wp-content/uploads/2026/12/hat.jpg."
    address = quote(path, safe=URL_SAFE_CHARACTERS)
    for name, bucket in (platform.store.buckets if platform.store else {}).items():
        if bucket.path and path.startswith(bucket.path):
            if path.endswith("/"):
                return f"{text}: this is a directory. Name each file."
            return PurgeTarget(address, name, path.removeprefix(bucket.path))
    return PurgeTarget(address)


def find_versions(platform: Platform, wanted: Sequence[PurgeTarget]) -> ObjectVersions:
    """Find the targets in object storage, including resized images and noncurrent versions."""
    found = dict[tuple[str, str], int]()
    for one in wanted:
        if one.bucket and platform.store:
            known = _objects(platform, platform.store, one.bucket).count_versions(one.stem)
            found |= {(one.bucket, name): count for name, count in known.items() if one.includes(name)}
    return ObjectVersions(tuple(wanted), found)


def purge(platform: Platform, clients: Clients, found: ObjectVersions) -> list[PurgeResult]:
    """Delete the objects, then purge the caches of all load balancers and edges. Return the results."""
    hosts, silent = _find_balancers(platform, clients)
    unreachable = [PurgeResult(name, "", None, "is running but unreachable") for name in silent]
    results = (
        purge_at(platform, clients.balancers, {**hosts, **edges.trust_edges(platform, clients)}, found) + unreachable
    )
    return results if hosts or unreachable else [PurgeResult("the load balancers", "", None, "are not running")]


def clear_caches(platform: Platform, clients: Clients, media: bool) -> list[str]:
    """Empty all page caches, and all media caches if `media`. Return a sentence for each host that may keep entries."""
    hosts, silent = _find_balancers(platform, clients)
    failed = dict.fromkeys(silent, "it is running but unreachable.")
    # The load balancers fill their page caches from each other, and the edges fill theirs from the load balancers.
    first = clients.balancers.clear_caches(hosts, media)
    failed |= first | clients.balancers.clear_caches({n: hosts[n] for n in hosts if n not in first}, media=False)
    failed |= clients.balancers.clear_caches(edges.trust_edges(platform, clients), media)
    return [f"{name}: {reason.rstrip('.')}." for name, reason in failed.items()]


def _find_balancers(platform: Platform, clients: Clients) -> tuple[dict[str, str], list[str]]:
    """Return {name: IP address} of the reachable load balancers, and the names of the other running ones."""
    tier = platform.balancing.balancer_tier
    hosts = find_reachable(platform, clients, tier)
    return hosts, [
        vm.name for vm in clients.proxmox.fetch_resources().vms
        if vm.pool == platform.proxmox.pool and not vm.template and vm.status == "running"
        and find_tier(platform, vm.name) == tier and vm.name not in hosts
    ]  # fmt: skip


def purge_at(
    platform: Platform, balancers: Balancers, hosts: Mapping[str, str], found: ObjectVersions
) -> list[PurgeResult]:
    """Delete the objects and purge the caches of `hosts`, which maps names to IP addresses."""
    results = list[PurgeResult]()
    for bucket, name in found.versions:
        if platform.store:
            objects = _objects(platform, platform.store, bucket)
            objects.remove(name)
            if left := objects.count_versions(name).get(name):
                note = f"retains {left} versions under Object Lock, readable only with credentials"
                results.append(PurgeResult("object storage", name, True, note))
    results += _purge_replica(platform, found)
    paths, buckets = dict[str, str](), platform.store.buckets if platform.store else {}
    for one in found.wanted:
        if not one.bucket:
            paths[one.address] = ""
            continue
        stored = {name for bucket, name in found.versions if bucket == one.bucket and one.includes(name)}
        for name in stored | {one.name}:
            paths[quote(buckets[one.bucket].path + name, safe=URL_SAFE_CHARACTERS)] = f"{one.bucket}/{name}"
    media = {path: name for path, name in paths.items() if name}
    seen = balancers.purge(hosts, list_shop_domains(platform)[0], [*media.values()], [*paths])
    for host, statuses in seen.items():
        if isinstance(statuses, Unknown):
            results.append(PurgeResult(host, "", None, f"is unreachable: {statuses.reason}"))
        else:
            results += build_purge_results(host, statuses, media)
    return results


def _purge_replica(platform: Platform, found: ObjectVersions) -> list[PurgeResult]:
    """Delete the objects from the replica, if this site is its writer. Its key cannot delete old versions."""
    replica = get_replica(platform.store) if platform.store else None
    media = [one for one in found.wanted if one.bucket]
    if replica is None or not media:
        return []
    try:
        pair = ReplicationPair(platform)
        pair.expect_writer()
        for one in media:
            for name in filter(one.includes, pair.replica.list_objects(one.bucket, [one.stem]) or {}):
                pair.replica.remove(one.bucket, name)
    except ThemsError as error:
        return [PurgeResult("the replica", "", None, f"may still have it: {error.detail}")]
    return [PurgeResult("the replica", "", False)]


def _objects(platform: Platform, store: Store, bucket: str) -> Objects:
    return Objects(store, bucket, list_endpoints(platform))
