"""doctor: check everything that a first run needs, and change nothing."""

import os
import shutil
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from thems_jobs.clients.certificates import fetch_earliest_expiry
from thems_jobs.clients.mail_relay import check_relay
from thems_jobs.clients.proxmox import Proxmox, Resources, VmRow
from thems_jobs.clients.s3 import Objects, find_reachable_endpoint
from thems_jobs.clients.s3.contract import run_checks as examine_store
from thems_jobs.clients.ssh import Ssh
from thems_jobs.config.platform_file import read_ca_expiries
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.certificate import EXPIRY_WARNING_S
from thems_jobs.core.facts import Phase
from thems_jobs.core.machines import privileges as role
from thems_jobs.core.machines.expiry import describe_ca_expiry, describe_mtls_expiry
from thems_jobs.core.machines.identity import (
    format_destroy_command,
    get_address,
    is_declared,
    list_all_tags,
    read_stamp,
    resembles_managed_vm,
)
from thems_jobs.core.machines.image import COPIES, get_build_address, is_shared, list_image_vmids
from thems_jobs.core.machines.template import describe_image_remedy
from thems_jobs.core.roles.store import list_endpoints
from thems_jobs.core.schema.platform import Platform, Tier, list_addresses
from thems_jobs.core.times import format_time
from thems_jobs.errors import Refused, ThemsError
from thems_jobs.ops.inventory.certificates import list_mtls_tiers
from thems_jobs.ops.inventory.templates import TAG, find_image_nodes
from thems_jobs.tempdir import PrivateTempDir

ENDPOINT_S = 5.0  # for an endpoint to answer at all
MIN_PROXMOX_VERSION = (9, 0)  # the first release with VM.GuestAgent.*, and with import-from for users other than root


@dataclass(frozen=True)
class Check:
    """One check. `remedy` is what to do next, or "" if it passed.

    If a check that is not `needed` fails, the jobs still work, but something is less safe than it could be.
    """

    name: str
    ok: bool
    measured: str
    required: str
    remedy: str = ""
    needed: bool = True


def run_checks(platform: Platform, base: Path, proxmox: Proxmox) -> tuple[Check, ...]:
    """Given a platform, its file's folder and its cluster, return all checks. Nothing is changed.

    If the cluster refuses the login, leave out the checks that need it.
    """
    checks = [_reach(platform, base), *_ssh(platform, base), *_authorities(platform)]
    with ThreadPoolExecutor() as pool:  # one whose node is dead takes long
        checks += pool.map(lambda url: _endpoint(platform, base, url), platform.proxmox.endpoints)
    try:
        checks.append(_version(proxmox))
        resources = proxmox.fetch_resources()
        there = [name for name in platform.proxmox.nodes if name in resources.nodes and resources.nodes[name].online]
        resources = resources.mark_unreachable([name for name in there if not proxmox.is_node_reachable(name)])
    except ThemsError as error:
        return (*checks, _failed("token", error, f"{platform.proxmox.token_id} can log in"))
    checks += _run_guarded("privileges", lambda: _privileges(platform, proxmox))
    checks += _run_guarded("token expiry", lambda: _expiry(platform, proxmox), needed=False)
    checks += _run_guarded("quorum", lambda: [_quorum(proxmox)])
    checks += _nodes(platform, resources)
    checks += _storages(platform, resources)
    checks += _run_guarded("network", lambda: _networks(platform, proxmox, resources))
    checks += _run_guarded("tags", lambda: [_tags(platform, proxmox)])
    checks += _run_guarded("pool", lambda: [_pool(platform, proxmox)])
    checks += _run_guarded("record", lambda: [_record(platform, proxmox)])
    if len(resources.nodes) > 1:
        checks += _run_guarded("record under HA", lambda: [_record_under_ha(platform, proxmox)], needed=False)
    for name, tier in platform.tiers.items():
        checks.append(_template(platform, name, tier, resources))
        checks += _run_guarded("image", lambda name=name: [_image(platform, name, resources, proxmox)])  # type: ignore[misc]
    checks += _run_guarded("ssh login", lambda: _login(platform, base, proxmox, resources))
    checks += _run_guarded("strangers", lambda: _unmanaged_vms(platform, proxmox, resources))
    checks += [_addresses(platform, base, resources), *check_store(platform), *check_mail(platform)]
    return (*checks,)


def _run_guarded(name: str, checks: Callable[[], Iterable[Check]], *, needed: bool = True) -> list[Check]:
    """Given a function that makes checks on the cluster, return these, or one failed check if that is an error."""
    try:
        return list(checks())
    except ThemsError as error:
        return [replace(_failed(name, error, "an answer"), needed=needed)]


def _check(name: str, ok: bool, measured: str, required: str, remedy: str) -> Check:
    return Check(name, ok, measured, required, "" if ok else remedy)


def _failed(name: str, error: ThemsError, required: str) -> Check:
    return Check(name, False, f"{error.subject}: {error.detail}", required, error.remedy)


# This host


def _reach(platform: Platform, base: Path) -> Check:
    """The machines' network: this host's, or the namespace named in the platform file."""
    required = "a process in the machines' network"
    if not platform.reach.netns:
        return Check("reach", True, "directly from this host", required)
    path = base / platform.reach.netns
    try:
        inside = path.stat().st_ino == Path("/proc/thread-self/ns/net").stat().st_ino
    except OSError as error:
        return Check("reach", False, f"{path}: {error.strerror}", required, "Is the lab up? thems-jobs lab up")
    measured = f"{'in' if inside else 'not in'} network namespace {path}"
    return _check("reach", inside, measured, required, "Run it as root, which may enter the namespace.")


def _ssh(platform: Platform, base: Path) -> Iterator[Check]:
    """The operators' SSH key, and the program that uses it."""
    key = base / platform.ssh.key_file
    readable = key.is_file() and os.access(key, os.R_OK)
    private = readable and not key.stat().st_mode & 0o077
    measured = "readable" if private else "readable by others" if readable else "cannot be read"
    remedy = f"ssh-keygen -t ed25519 -N '' -f {key}, or chmod 600 {key}"
    yield _check(f"ssh {key.name}", private, f"{key}: {measured}", "a private key that only its owner can read", remedy)
    program = shutil.which("ssh")
    yield _check(
        "ssh program", bool(program), program or "none found", "OpenSSH's client", "apt install openssh-client"
    )


def _authorities(platform: Platform) -> Iterator[Check]:
    """An authority that ends takes all certificates with it; openssl gives it 30 days unless told otherwise."""
    for place, ends_at in read_ca_expiries(platform).items():
        said, until = (
            describe_ca_expiry(place, ends_at, time.time(), platform.time_zone),
            format_time(ends_at, platform.time_zone),
        )
        check = _check(f"authority {place}", not said, f"good until {until}", "good for two months", said)
        yield replace(check, needed=ends_at < time.time())


def _login(platform: Platform, base: Path, proxmox: Proxmox, resources: Resources) -> Iterator[Check]:
    """Our machines must let us in. A wrong key is not tried often: sshd would lock this host out."""
    ours = [vm for vm in resources.vms if vm.pool == platform.proxmox.pool and is_declared(platform, vm.name)]
    keys = dict[str, str]()
    for vm in [vm for vm in ours if vm.status == "running"]:
        config = proxmox.fetch_config(vm.node, vm.vmid)
        stamp = read_stamp(config.description) if config else None
        if stamp and stamp.phase is Phase.SERVING and stamp.host_key:
            keys[get_address(platform, vm.name)] = stamp.host_key
    if not keys or platform.reach.pretended:
        return
    old = base / platform.ssh.old_key_file if platform.ssh.old_key_file else None
    with PrivateTempDir() as folder:
        ssh = Ssh(platform.ssh.user, base / platform.ssh.key_file, folder.path, old)
        ssh.trust_host_keys(keys)
        name, required = "ssh login", "machines that let us in"
        try:
            there = ssh.log_in([*keys])
        except Refused as error:
            yield _failed(name, error, required)
        else:
            measured = f"{there} lets us in" if there else f"no answer from {', '.join(keys)}"
            yield _check(name, bool(there), measured, required, "See whether they are well: thems-jobs status.")
            if there and list_mtls_tiers(platform):
                yield _certificates(platform, ssh, keys)
        finally:
            ssh.close()


def _certificates(platform: Platform, ssh: Ssh, addresses: Iterable[str]) -> Check:
    """When the certificates end that machines show one another."""

    def ask(address: str) -> float:
        with suppress(ThemsError):  # status says that it does not answer
            return fetch_earliest_expiry(ssh, address)
        return 0.0

    with ThreadPoolExecutor() as pool:
        asked = [*addresses]
        ends = {address: end for address, end in zip(asked, pool.map(ask, asked), strict=True) if end}
    said = describe_mtls_expiry(ends, time.time(), platform.time_zone)
    measured = (
        f"the first ends on {format_time(min(ends.values()), platform.time_zone)}" if ends else "none is known yet"
    )
    required = "certificates that are renewed in time"
    return replace(_check("machines' certificates", not said, measured, required, said), needed=False)


# Access to the cluster


def _endpoint(platform: Platform, base: Path, url: str) -> Check:
    """Check every endpoint separately, because failover would hide one that is down."""
    required = "an answer over TLS with a certificate signed by ca_file"
    alone = replace(platform.proxmox, endpoints=(url,))
    try:
        Proxmox(alone, platform.name, base, min(ENDPOINT_S, platform.timeouts.api_s)).fetch_version()
    except ThemsError as error:
        if error.reference == "token-refused":  # it answered; the token has its own check
            return Check(f"endpoint {url}", True, "answers", required)
        return _failed(f"endpoint {url}", error, required)
    return Check(f"endpoint {url}", True, "answers, its certificate is valid", required)


def _version(proxmox: Proxmox) -> Check:
    version = proxmox.fetch_version()
    numbers = tuple(int(part) for part in version.split(".")[:2] if part.isdigit())
    required = f"Proxmox VE {MIN_PROXMOX_VERSION[0]}.{MIN_PROXMOX_VERSION[1]} or newer"
    return _check("version", numbers >= MIN_PROXMOX_VERSION, f"Proxmox VE {version}", required, "Upgrade the cluster.")


def _privileges(platform: Platform, proxmox: Proxmox) -> Iterator[Check]:
    """Exactly the privileges that we use, on each path where we use them.

    Unless it was made with --privsep 0, a token has none of its user's privileges, and what the user is granted changes
    nothing.
    """
    user, needed = platform.proxmox.token_id.partition("!")[0], list(role.list_granted_paths(platform))
    of_token = {path: proxmox.fetch_permissions(path) for path, _ in needed}
    if not any(of_token.values()):  # it may not even see why
        setup = "; ".join(role.build_setup_commands(platform))
        yield Check(
            "privileges", False, "none at all", f"those of {user}",
            f"{role.format_privsep_command(platform)}   (if {user} has no privileges yet either: {setup})",
        )  # fmt: skip
        return
    lacking = any(not of_token[path].issuperset(grant.privileges) for path, grant in needed)
    separated = lacking and (token := proxmox.fetch_token()) is not None and token.separated
    if separated:
        yield Check(
            "token", False, "privilege separation: it lacks what only its user was given", f"all privileges of {user}",
            role.format_privsep_command(platform),
        )  # fmt: skip
    for path, grant in needed:
        held = proxmox.fetch_permissions(path, user) if separated else of_token[path]
        missing = sorted(set(grant.privileges) - held)
        grants = [f"pveum role modify {grant.role} --append 1 --privs '{' '.join(missing)}'"]
        grants.append(f"pveum acl modify {path} --users {user} --roles {grant.role}")
        yield _check(
            f"privileges {path}", not missing, f"missing: {', '.join(missing)}" if missing else "complete",
            ", ".join(sorted(grant.privileges)), f"{'; '.join(grants)} (docs/proxmox-role.md says why and how)",
        )  # fmt: skip


def _expiry(platform: Platform, proxmox: Proxmox) -> Iterator[Check]:
    """A token that ends takes all jobs with it. Without Sys.Audit, we may not see when."""
    if token := proxmox.fetch_token():
        measured = f"on {format_time(token.ends_at, platform.time_zone)}" if token.ends_at else "never"
        soon = 0 < token.ends_at < time.time() + EXPIRY_WARNING_S
        yield replace(
            _check(
                "token expiry",
                not soon,
                measured,
                "not within two weeks",
                role.no_expiry_command(platform.proxmox.token_id),
            ),
            needed=False,
        )


# The cluster


def _quorum(proxmox: Proxmox) -> Check:
    quorate = proxmox.is_quorate()
    measured = "quorate" if quorate else "no quorum"
    return _check("quorum", quorate, measured, "a quorate cluster", "Bring the missing nodes back: pvecm status.")


def _nodes(platform: Platform, resources: Resources) -> Iterator[Check]:
    known = ", ".join(sorted(resources.nodes))
    for name in platform.proxmox.nodes:
        node = resources.nodes.get(name)
        if node is None:
            remedy = "Correct proxmox.nodes in the platform file."
            yield Check(f"node {name}", False, f"unknown; the cluster has {known}", "online", remedy)
            continue
        remedy = "Bring it back, or remove it from proxmox.nodes."
        if node.degradation:
            remedy = "Its machines may be serving: leave them alone. See docs/runbooks/node-offline.md"
        check = _check(f"node {name}", not node.problem, node.problem or "online", "online", remedy)
        yield replace(check, needed=not node.online)


def _storages(platform: Platform, resources: Resources) -> Iterator[Check]:
    """A template's storage must be active on every node for machines, and should be shared by them."""
    for name in sorted({tier.template.storage for tier in platform.tiers.values()}):
        seen = {storage.node: storage for storage in resources.storages if storage.name == name}
        lacking = [node for node in platform.proxmox.nodes if node not in seen or not seen[node].active]
        shared = all(storage.shared for storage in seen.values())
        measured = "active everywhere" if shared else "not shared: machines can be created only where a template is"
        yield _check(
            f"storage {name}", not lacking, f"not active on {', '.join(lacking)}" if lacking else measured,
            f"active on all of {_format_nodes(platform)}", "Activate it there, or remove the node from proxmox.nodes.",
        )  # fmt: skip


def _format_nodes(platform: Platform) -> str:
    return ", ".join(platform.proxmox.nodes)


def _networks(platform: Platform, proxmox: Proxmox, resources: Resources) -> Iterator[Check]:
    """Each tier's bridge or vnet must exist on every node for machines."""
    online = [name for name in platform.proxmox.nodes if name in resources.nodes and resources.nodes[name].online]
    for zone, bridge in sorted({(tier.network.zone or "", tier.network.bridge) for tier in platform.tiers.values()}):
        lacking = [node for node in online if bridge not in proxmox.list_bridges(node, vnets=bool(zone))]
        what = f"a vnet of zone {zone}" if zone else "a bridge"
        yield _check(
            f"network {bridge}", not lacking, f"not on {', '.join(lacking)}" if lacking else "there",
            f"{what} on all of {_format_nodes(platform)}",
            "Create it there. If it is a vnet of Proxmox's SDN, also name its zone in the platform file: network.zone.",
        )  # fmt: skip


def _tags(platform: Platform, proxmox: Proxmox) -> Check:
    """A cluster may reserve tags for its administrators."""
    wanted = (*list_all_tags(platform), TAG)
    refused = ", ".join(sorted(proxmox.find_restricted_tags(wanted)))
    return _check(
        "tags", not refused, f"only administrators may set {refused}" if refused else "may be set",
        "everybody who may configure a VM may set these tags",
        f"pvesh set /cluster/options --user-tag-access 'user-allow=list,user-allow-list={';'.join(wanted)}' "
        "(add the tags that are listed now), and remove them from registered-tags.",
    )  # fmt: skip


def _pool(platform: Platform, proxmox: Proxmox) -> Check:
    pool = platform.proxmox.pool
    found = pool in proxmox.list_pools()
    return _check(
        f"pool {pool}", found, "exists" if found else "does not exist", "a resource pool", f"pveum pool add {pool}"
    )


def _record(platform: Platform, proxmox: Proxmox) -> Check:
    vmid, name = platform.proxmox.record_vmid, f"{platform.name}-record"
    required = f"a VM {name} without a disk in pool {platform.proxmox.pool}"
    make = role.format_record_command(platform)
    foreign = "If it is another platform's: correct name, proxmox.record_vmid or proxmox.pool in the platform file."
    try:
        proxmox.read_record()
    except Refused as error:
        return Check(f"record {vmid}", False, error.detail, required, f"{foreign} If it does not exist yet: {make}")
    except ThemsError as error:
        return _failed(f"record {vmid}", error, required)
    return Check(f"record {vmid}", True, "readable", required)


def _record_under_ha(platform: Platform, proxmox: Proxmox) -> Check:
    """No command works without the record, so it must survive its node."""
    vmid = platform.proxmox.record_vmid
    state = proxmox.fetch_ha_state(vmid)
    command = role.format_ha_command(platform).replace(" add ", " set ") if state else role.format_ha_command(platform)
    return replace(
        _check(
            f"record {vmid} under HA", state == "stopped", f"in state {state}" if state else "not managed by HA",
            "an HA resource in state stopped, which moves to another node if its own dies",
            f"{command} (without HA, docs/runbooks/record-unreadable.md says what to do if the node dies)",
        ),
        needed=False,
    )  # fmt: skip


def _template(platform: Platform, name: str, tier: Tier, resources: Resources) -> Check:
    """Each template needs a copy on a second node, because it can be cloned only while its node is online."""
    wanted, pool = tier.template.name, platform.proxmox.pool
    there = [vm for vm in resources.vms if vm.template and vm.name == wanted and vm.pool == pool]
    measured = ", ".join(f"VM {vm.vmid} on {vm.node}" for vm in there) or "does not exist"
    count = min(COPIES, len(platform.proxmox.nodes))
    return _check(
        f"template {wanted}", len({vm.node for vm in there}) >= count, measured,
        f"a template in pool {pool}" + (f" on each of {count} nodes" if count > 1 else ""),
        f"thems-jobs template build {name}",
    )  # fmt: skip


def _image(platform: Platform, name: str, resources: Resources, proxmox: Proxmox) -> Check:
    """The image for the tier's template must be on one node, or on two if the storage is not shared."""
    tier = platform.tiers[name]
    image, title = tier.template.image, f"image of {tier.template.name}"
    if image is None:
        return Check(title, True, "none declared", "an image, if thems-jobs is to build the template")
    there = sorted(find_image_nodes(platform, name, resources, proxmox))
    count = 1 if is_shared(tier, resources.storages) else min(COPIES, len(platform.proxmox.nodes))
    return _check(
        title, len(there) >= count, f"{image} is on {', '.join(there) or 'no node'}",
        f"on one of {_format_nodes(platform)}" if count == 1 else f"on {count} of {_format_nodes(platform)}, for a template on each",
        describe_image_remedy(image, resources.storages),
    )  # fmt: skip


def _unmanaged_vms(platform: Platform, proxmox: Proxmox, resources: Resources) -> Iterator[Check]:
    """No foreign VM or container may have an id in our ranges or a name like ours, and the platform file must have a
    place for each of our machines.

    VMs left by failed clones block nothing, but take up space until root removes them.
    """
    foreign = [
        vm
        for vm in resources.vms
        if resembles_managed_vm(platform, vm.vmid, vm.name, vm.pool, vm.tags) and _is_unmanaged(platform, vm)
    ]
    half = [vm for vm in foreign if _is_half_cloned(proxmox, vm)]
    named = [f"{vm.vmid} ({vm.name or 'no name'}, pool {vm.pool or 'none'})" for vm in foreign if vm not in half]
    yield _check(
        "strangers", not named, ", ".join(named) or "none", "no foreign VM with an id or name of ours",
        "Move or rename them, or change the tiers and ranges in the platform file.",
    )  # fmt: skip
    if half and not proxmox.is_cloning() and (half := [vm for vm in half if _is_half_cloned(proxmox, vm)]):
        where = ", ".join(f"VM {vm.vmid} on {vm.node}" for vm in half)
        remedy = f"as root, on the node of each: {'; '.join(format_destroy_command(vm.vmid) for vm in half)}"
        yield Check(
            "lost clones", False, where, "none: their tasks died, so they will never be finished", remedy, needed=False
        )


def _is_half_cloned(proxmox: Proxmox, vm: VmRow) -> bool:
    config = proxmox.fetch_config(vm.node, vm.vmid) if vm.lock == "clone" and vm.kind == "qemu" else None
    return config is not None and config.is_half_cloned


def _is_unmanaged(platform: Platform, vm: VmRow) -> bool:
    """True if a VM looks like one of ours but cannot be: it is in another pool, a container, or without a place."""
    homeless = "thems" in vm.tags and vm.name != "" and not is_declared(platform, vm.name)
    return vm.pool != platform.proxmox.pool or vm.kind != "qemu" or homeless


def _addresses(platform: Platform, base: Path, resources: Resources) -> Check:
    """Only our own machines may answer at our addresses."""
    ours = {
        get_address(platform, vm.name)
        for vm in resources.vms
        if vm.pool == platform.proxmox.pool and is_declared(platform, vm.name)
    }
    ours |= {get_build_address(tier) for tier in platform.tiers.values() if _is_built(platform, tier, resources)}
    free = sorted({address for tier in platform.tiers.values() for address in list_addresses(tier.network)} - ours)
    ssh = Ssh(platform.ssh.user, base / platform.ssh.key_file, base)
    with ThreadPoolExecutor(max_workers=64) as pool:
        answers = pool.map(ssh.is_reachable, free)
        taken = [address for address, answer in zip(free, answers, strict=True) if answer]
    ssh.close()
    return _check(
        "addresses", not taken, f"SSH answers at {', '.join(taken)}" if taken else f"{len(free)} free",
        "no other machine at an address in our ranges",
        "Find out what it is, or change the ranges in the platform file.",
    )  # fmt: skip


def check_store(platform: Platform) -> list[Check]:
    """What we rely on at the object store, tried with a small object in one of its buckets, which is removed again."""
    store, name, required = platform.store, "object store", "an S3 endpoint that keeps what we rely on"
    if store is None:
        return []
    try:
        endpoint = find_reachable_endpoint(list_endpoints(platform))
        bucket = next((name for name, bucket in store.buckets.items() if bucket.locked_days is None), "")
        if not bucket or not Objects(store, bucket, [endpoint]).exists():
            remedy = "Make it there, or let the jobs: thems-jobs provision."
            return [Check(name, False, f"{endpoint} has no bucket {bucket!r}", required, remedy, needed=False)]
    except ThemsError as error:
        ours = "Nothing to do before the first provision." if store.cluster else error.remedy
        return [Check(name, False, f"{error.subject}: {error.detail}", required, ours, needed=not store.cluster)]
    broken = {promise: seen for promise, seen in examine_store(store, endpoint, bucket).items() if seen}
    remedy = "See what the endpoint's own documentation says of it, or choose another server."
    return [
        Check(name, False, seen, f"{promise.name} (for {promise.needed_for})", remedy)
        for promise, seen in broken.items()
    ] or [Check(name, True, f"{endpoint} does what we rely on", required)]


def check_mail(platform: Platform) -> list[Check]:
    """Whether the shop's mails can leave."""
    shop, required = platform.shop, "a mail relay that takes the shop's mails"
    if shop is None or not shop.mail_relay:
        return []
    login = shop.mail_login
    account = (login.user, read_text(Path(login.password_file), "password").strip()) if login else ()
    try:
        return [Check("mail relay", True, check_relay(shop.mail_relay, *account), required)]
    except ThemsError as error:
        remedy = (
            "Mend shop.mail_relay or shop.mail_login. If only web machines may reach the relay, see what `status` says."
        )
        return [Check("mail relay", False, f"{error.subject}: {error.detail}", required, remedy, needed=False)]


def _is_built(platform: Platform, tier: Tier, resources: Resources) -> bool:
    """True if a template of the tier is being built right now."""
    names, ids = (
        ("", tier.template.name),
        {*list_image_vmids(tier)},
    )  # at first, the list of all VMs does not have the name
    half_made = [vm for vm in resources.vms if vm.pool == platform.proxmox.pool and not vm.template]
    return any(vm.vmid in ids and vm.name in names for vm in half_made)
