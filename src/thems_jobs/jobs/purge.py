"""forget: remove pictures and pages wherever they are, then ask every machine whether visitors still get them.

It takes no turn: it changes nothing that a run relies on, and what must be gone must not wait for one.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlsplit

from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.s3 import Objects, ReplicationEndpoint
from thems_jobs.core.facts import Unknown
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.roles.balancer import list_certificate_domains
from thems_jobs.core.roles.store import get_replica, list_endpoints
from thems_jobs.core.schema.platform import Platform, Store
from thems_jobs.core.shop.purge import PurgeResult, PurgeTarget, build_purge_results
from thems_jobs.errors import ThemsError, UsageError
from thems_jobs.ops import edges
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import find_reachable

URL_SAFE_CHARACTERS = "/~!$&'()*+,;=:@"  # which stand for themselves in a path


@dataclass(frozen=True)
class ObjectVersions:
    """What the store has of the wanted pictures: versions by bucket and name."""

    wanted: tuple[PurgeTarget, ...]
    versions: Mapping[tuple[str, str], int]


def read(platform: Platform, texts: Sequence[str]) -> tuple[PurgeTarget, ...]:
    """Given addresses as people write them, return what is meant. Raise UsageError with a sentence for each mistake."""
    if not list_certificate_domains(platform):
        raise UsageError("usage", "", ["The platform file has no shop, so there is nothing to forget."])
    meant = [_parse_target(platform, text) for text in texts]
    if wrong := [one for one in meant if isinstance(one, str)]:
        raise UsageError("usage", "", wrong, "Nothing was changed.")
    return tuple(one for one in meant if isinstance(one, PurgeTarget))


def _parse_target(platform: Platform, text: str) -> PurgeTarget | str:
    """Given an address as people copy it from a browser, return what is meant, or a sentence about what is wrong."""
    url = urlsplit(text)
    names = list_certificate_domains(platform)
    if url.scheme and (url.scheme not in ("http", "https") or url.hostname not in names):
        return f"{text}: expected an address of the shop ({', '.join(names) or 'it has none'})."
    path = "/" + unquote(url.path).lstrip("/")
    if path == "/" and not url.scheme:
        return f"{text!r}: expected the path of a picture or a page, as /wp-content/uploads/2026/12/hat.jpg."
    address = quote(path, safe=URL_SAFE_CHARACTERS)
    for name, bucket in (platform.store.buckets if platform.store else {}).items():
        if bucket.path and path.startswith(bucket.path):
            if path.endswith("/"):
                return f"{text}: this is a folder. Name each picture."
            return PurgeTarget(address, name, path.removeprefix(bucket.path))
    return PurgeTarget(address)


def find_versions(platform: Platform, wanted: Sequence[PurgeTarget]) -> ObjectVersions:
    """Return what the store has of these pictures, sizes and old versions included."""
    found = dict[tuple[str, str], int]()
    for one in wanted:
        if one.bucket and platform.store:
            known = _objects(platform, platform.store, one.bucket).count_versions(one.stem)
            found |= {(one.bucket, name): count for name, count in known.items() if one.includes(name)}
    return ObjectVersions(tuple(wanted), found)


def purge(platform: Platform, clients: Clients, found: ObjectVersions) -> list[PurgeResult]:
    """Remove what was found from the store, then from the memory of all balancers and edges; return what each says."""
    tier = platform.balancing.balancer_tier
    hosts = find_reachable(platform, clients, tier)
    silent = [
        PurgeResult(vm.name, "", None, "runs, but does not answer")
        for vm in clients.proxmox.fetch_resources().vms
        if vm.pool == platform.proxmox.pool and not vm.template and vm.status == "running"
        and find_tier(platform, vm.name) == tier and vm.name not in hosts
    ]  # fmt: skip
    answers = purge_at(platform, clients.balancers, {**hosts, **edges.trust_edges(platform, clients)}, found) + silent
    return (
        answers if hosts or silent else [PurgeResult("the balancers", "", None, "do not run, so nobody could be asked")]
    )


def purge_at(
    platform: Platform, balancers: Balancers, hosts: Mapping[str, str], found: ObjectVersions
) -> list[PurgeResult]:
    """Do that with these balancers, given their addresses by name."""
    told = list[PurgeResult]()
    for bucket, name in found.versions:
        if platform.store:
            objects = _objects(platform, platform.store, bucket)
            objects.remove(name)
            if left := objects.count_versions(name).get(name):
                told.append(
                    PurgeResult("the store", name, True, f"keeps {left} versions that are locked, for who has a key")
                )
    told += _purge_replica(platform, found)
    paths, buckets = dict[str, str](), platform.store.buckets if platform.store else {}
    for one in found.wanted:
        if not one.bucket:
            paths[one.address] = ""
            continue
        for name in {name for bucket, name in found.versions if bucket == one.bucket and one.includes(name)} | {
            one.name
        }:
            paths[quote(buckets[one.bucket].path + name, safe=URL_SAFE_CHARACTERS)] = f"{one.bucket}/{name}"
    pictures = {path: name for path, name in paths.items() if name}
    seen = balancers.purge(hosts, list_certificate_domains(platform)[0], [*pictures.values()], [*paths])
    for who, statuses in seen.items():
        if isinstance(statuses, Unknown):
            told.append(PurgeResult(who, "", None, f"cannot be asked: {statuses.reason}"))
        else:
            told += build_purge_results(who, statuses, pictures)
    return told


def _purge_replica(platform: Platform, found: ObjectVersions) -> list[PurgeResult]:
    """Delete the pictures in the store's copy, if it has one. Old versions stay there: our key cannot remove them."""
    copy = get_replica(platform.store) if platform.store else None
    pictures = [one for one in found.wanted if one.bucket]
    if copy is None or not pictures:
        return []
    try:
        side = ReplicationEndpoint(copy, [copy.endpoint])
        for one in pictures:
            for name in filter(one.includes, side.list_objects(one.bucket, [one.stem]) or {}):
                side.remove(one.bucket, name)
    except ThemsError as error:
        return [PurgeResult("the copy", "", None, f"may still have it: {error.detail}")]
    return [PurgeResult("the copy", "", False)]


def _objects(platform: Platform, store: Store, bucket: str) -> Objects:
    return Objects(store, bucket, list_endpoints(platform))
