"""The `doctor` command: check access, privileges and prerequisites. Read-only."""

import os
import shutil
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from thems_jobs.clients.certificates import fetch_earliest_expiry
from thems_jobs.clients.mail_relay import check_relay
from thems_jobs.clients.proxmox import Proxmox, Resources, VmRow
from thems_jobs.clients.ssh import Ssh
from thems_jobs.config.platform_file import read_ca_expiries
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.certificate import EXPIRY_WARNING_S
from thems_jobs.core.facts import Phase
from thems_jobs.core.machines import privileges
from thems_jobs.core.machines.expiry import describe_ca_expiry, describe_mtls_expiry
from thems_jobs.core.machines.identity import (
    find_tier,
    format_destroy_command,
    get_address,
    is_declared,
    list_all_tags,
    read_stamp,
    resembles_managed_vm,
)
from thems_jobs.core.machines.image import COPIES, get_build_address, is_shared, list_image_vmids
from thems_jobs.core.machines.template import describe_image_remedy
from thems_jobs.core.schema.platform import Platform, Tier, list_addresses
from thems_jobs.core.times import format_time
from thems_jobs.errors import Refused, ThemsError
from thems_jobs.ops.binaries import check_binaries
from thems_jobs.ops.checks import Check
from thems_jobs.ops.inventory.certificates import list_mtls_tiers
from thems_jobs.ops.inventory.templates import TAG, find_image_nodes, find_images
from thems_jobs.ops.roles.proxy import check_proxysql_versions
from thems_jobs.ops.store_checks import check_balancers_reach_store, check_shop_key, check_store
from thems_jobs.tempdir import PrivateTempDir

ENDPOINT_S = 5.0  # timeout for probing one API endpoint
MIN_PROXMOX_VERSION = (9, 0)  # the first release with VM.GuestAgent.*, and with import-from for users other than root


def run_checks(platform: Platform, base: Path, proxmox: Proxmox) -> tuple[Check, ...]:
    """Run all checks and return their results. `base` is the platform file's directory.

    If the Proxmox login fails, or the cluster's resources cannot be read, the checks that depend on that are skipped.
    """
    checks = [_reach(platform, base), *_ssh(platform, base), *_ca_expiries(platform), *check_binaries(platform)]
    with ThreadPoolExecutor() as pool:  # an endpoint on a dead node blocks until its timeout
        checks += pool.map(lambda url: _endpoint(platform, base, url), platform.proxmox.endpoints)
    try:
        checks.append(_version(proxmox))
    except ThemsError as error:
        return (*checks, _failed("token", error, f"{platform.proxmox.token_id} can log in"))
    try:
        resources = proxmox.fetch_resources()
        there = [name for name in platform.proxmox.nodes if name in resources.nodes and resources.nodes[name].online]
        resources = resources.mark_unreachable([name for name in there if not proxmox.is_node_reachable(name)])
    except ThemsError as error:
        return (*checks, _failed("cluster resources", error, "the list of nodes, storages and VMs"))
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
    for name in platform.tiers:
        checks += _run_guarded("template", partial(check_template, platform, name, resources, proxmox))
        checks += _run_guarded("image", lambda name=name: [_image(platform, name, resources, proxmox)])  # type: ignore[misc]
    checks += _run_guarded("ssh login", lambda: _login(platform, base, proxmox, resources))
    checks += _run_guarded("unmanaged VMs", lambda: _unmanaged_vms(platform, proxmox, resources))
    checks += [_addresses(platform, base, resources), *check_store(platform)]
    checks += check_balancers_reach_store(platform, _list_balancers(platform, resources))
    checks += [*_run_guarded("shop's S3 key", lambda: check_shop_key(platform)), *check_mail(platform)]
    return (*checks,)


def _list_balancers(platform: Platform, resources: Resources) -> dict[str, str]:
    """Return the IP addresses of the running load balancers, by name."""
    names = (vm.name for vm in resources.vms if vm.pool == platform.proxmox.pool and vm.status == "running")
    tier = platform.balancing.balancer_tier
    return {name: get_address(platform, name) for name in names if find_tier(platform, name) == tier}


def _run_guarded(name: str, checks: Callable[[], Iterable[Check]], *, needed: bool = True) -> list[Check]:
    """Return the results of `checks`, or a single failed check if it raises ThemsError."""
    try:
        return list(checks())
    except ThemsError as error:
        return [replace(_failed(name, error, "a response"), needed=needed)]


def _check(name: str, ok: bool, measured: str, required: str, remedy: str) -> Check:
    return Check(name, ok, measured, required, "" if ok else remedy)


def _failed(name: str, error: ThemsError, required: str) -> Check:
    return Check(name, False, f"{error.subject}: {error.detail}", required, error.remedy)


# Control node


def _reach(platform: Platform, base: Path) -> Check:
    """Check that this process is in the VMs' network namespace, if the platform file names one."""
    required = "a process in the VMs' network"
    if not platform.reach.netns:
        return Check("reach", True, "directly from this host", required)
    path = base / platform.reach.netns
    try:
        inside = path.stat().st_ino == Path("/proc/thread-self/ns/net").stat().st_ino
    except OSError as error:
        return Check("reach", False, f"{path}: {error.strerror}", required, "Is the lab up? thems-jobs lab up")
    measured = f"{'in' if inside else 'not in'} network namespace {path}"
    return _check("reach", inside, measured, required, "Run as root to enter the namespace.")


def _ssh(platform: Platform, base: Path) -> Iterator[Check]:
    """Check the SSH private key and the SSH client."""
    key = base / platform.ssh.key_file
    readable = key.is_file() and os.access(key, os.R_OK)
    private = readable and not key.stat().st_mode & 0o077
    measured = "readable" if private else "readable by others" if readable else "cannot be read"
    remedy = f"ssh-keygen -t ed25519 -N '' -f {key}, or chmod 600 {key}"
    yield _check(f"ssh {key.name}", private, f"{key}: {measured}", "a private key that only its owner can read", remedy)
    program = shutil.which("ssh")
    yield _check("ssh client", bool(program), program or "not found", "OpenSSH client", "apt install openssh-client")


def _ca_expiries(platform: Platform) -> Iterator[Check]:
    """Check each CA's expiry, which invalidates all its certificates. openssl's default lifetime is only 30 days."""
    for place, ends_at in read_ca_expiries(platform).items():
        warning = describe_ca_expiry(place, ends_at, time.time(), platform.time_zone)
        until = format_time(ends_at, platform.time_zone)
        check = _check(f"CA {place}", not warning, f"valid until {until}", "valid for two more months", warning)
        yield replace(check, needed=ends_at < time.time())


def _login(platform: Platform, base: Path, proxmox: Proxmox, resources: Resources) -> Iterator[Check]:
    """Check the SSH login to the VMs. Attempts are limited, because sshd would block the control node."""
    managed = [vm for vm in resources.vms if vm.pool == platform.proxmox.pool and is_declared(platform, vm.name)]
    keys = dict[str, str]()
    for vm in [vm for vm in managed if vm.status == "running"]:
        config = proxmox.fetch_config(vm.node, vm.vmid)
        stamp = read_stamp(config.description) if config else None
        if stamp and stamp.phase is Phase.SERVING and stamp.host_key:
            keys[get_address(platform, vm.name)] = stamp.host_key
    if not keys or platform.reach.simulated:
        return
    old = base / platform.ssh.old_key_file if platform.ssh.old_key_file else None
    with PrivateTempDir() as folder:
        ssh = Ssh(platform.ssh.user, base / platform.ssh.key_file, folder.path, old)
        ssh.trust_host_keys(keys)
        name, required = "ssh login", "VMs that accept the SSH key"
        try:
            there = ssh.log_in([*keys])
        except Refused as error:
            yield _failed(name, error, required)
        else:
            measured = f"logged in to {there}" if there else f"no response from {', '.join(keys)}"
            yield _check(name, bool(there), measured, required, "Check their health: thems-jobs status.")
            if there and list_mtls_tiers(platform):
                yield _certificates(platform, ssh, keys)
                yield from check_proxysql_versions(platform, ssh, [vm.name for vm in managed], keys)
        finally:
            ssh.close()


def _certificates(platform: Platform, ssh: Ssh, addresses: Iterable[str]) -> Check:
    """Check the expiry of the VMs' mTLS certificates."""

    def query(address: str) -> float:
        with suppress(ThemsError):  # `status` reports unreachable VMs
            return fetch_earliest_expiry(ssh, address)
        return 0.0

    with ThreadPoolExecutor() as pool:
        hosts = [*addresses]
        ends = {address: end for address, end in zip(hosts, pool.map(query, hosts), strict=True) if end}
    warning = describe_mtls_expiry(ends, time.time(), platform.time_zone)
    measured = f"earliest expiry {format_time(min(ends.values()), platform.time_zone)}" if ends else "none found yet"
    required = "certificates that are renewed before they expire"
    return replace(_check("mTLS certificates", not warning, measured, required, warning), needed=False)


# Access to the cluster


def _endpoint(platform: Platform, base: Path, url: str) -> Check:
    """Check every endpoint separately, because failover would hide one that is down."""
    required = "a response over TLS with a certificate signed by ca_file"
    alone = replace(platform.proxmox, endpoints=(url,))
    try:
        Proxmox(alone, platform.name, base, min(ENDPOINT_S, platform.timeouts.api_s)).fetch_version()
    except ThemsError as error:
        if error.reference == "token-refused":  # it responded; the token has its own check
            return Check(f"endpoint {url}", True, "reachable", required)
        return _failed(f"endpoint {url}", error, required)
    return Check(f"endpoint {url}", True, "reachable, valid certificate", required)


def _version(proxmox: Proxmox) -> Check:
    version = proxmox.fetch_version()
    numbers = tuple(int(part) for part in version.split(".")[:2] if part.isdigit())
    required = f"Proxmox VE {MIN_PROXMOX_VERSION[0]}.{MIN_PROXMOX_VERSION[1]} or newer"
    return _check("version", numbers >= MIN_PROXMOX_VERSION, f"Proxmox VE {version}", required, "Upgrade the cluster.")


def _privileges(platform: Platform, proxmox: Proxmox) -> Iterator[Check]:
    """Check the required privileges on each ACL path.

    A token created without --privsep 0 does not inherit its user's privileges (pveum(1), "API Tokens").
    """
    user, needed = platform.proxmox.token_id.partition("!")[0], list(privileges.list_granted_paths(platform))
    of_token = {path: proxmox.fetch_permissions(path) for path, _ in needed}
    if not any(of_token.values()):  # the token cannot even read its own settings
        setup = "; ".join(privileges.build_setup_commands(platform))
        yield Check(
            "privileges", False, "none at all", f"those of {user}",
            f"{privileges.format_privsep_command(platform)}   (if {user} has no privileges yet either: {setup})",
        )  # fmt: skip
        return
    lacking = any(not of_token[path].issuperset(grant.privileges) for path, grant in needed)
    separated = lacking and (token := proxmox.fetch_token()) is not None and token.separated
    if separated:
        yield Check(
            "token", False, "privilege separation is on: privileges are not inherited", f"all privileges of {user}",
            privileges.format_privsep_command(platform),
        )  # fmt: skip
    for path, grant in needed:
        held = proxmox.fetch_permissions(path, user) if separated else of_token[path]
        missing = sorted(set(grant.privileges) - held)
        grants = [f"pveum role modify {grant.role} --append 1 --privs '{' '.join(missing)}'"]
        grants.append(f"pveum acl modify {path} --users {user} --roles {grant.role}")
        yield _check(
            f"privileges {path}", not missing, f"missing: {', '.join(missing)}" if missing else "complete",
            ", ".join(sorted(grant.privileges)), f"{'; '.join(grants)} (see docs/getting-started/first-platform.md)",
        )  # fmt: skip


def _expiry(platform: Platform, proxmox: Proxmox) -> Iterator[Check]:
    """Check the API token's expiry, after which all jobs fail. Reading it may require Sys.Audit."""
    if token := proxmox.fetch_token():
        end = token.ends_at
        measured = "unknown" if end is None else f"on {format_time(end, platform.time_zone)}" if end else "never"
        soon = end is None or 0 < end < time.time() + EXPIRY_WARNING_S
        remedy = privileges.no_expiry_command(platform.proxmox.token_id)
        yield replace(_check("token expiry", not soon, measured, "not within two weeks", remedy), needed=False)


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
        remedy = "Bring it back online, or remove it from proxmox.nodes."
        if node.degradation:
            remedy = "Its VMs may still be serving traffic: do not touch them. See: thems-jobs explain node-offline"
        check = _check(f"node {name}", not node.problem, node.problem or "online", "online", remedy)
        yield replace(check, needed=not node.online)


def _storages(platform: Platform, resources: Resources) -> Iterator[Check]:
    """Check that each template storage is active on all of the platform's nodes, and report whether it is shared."""
    for name in sorted({tier.template.storage for tier in platform.tiers.values()}):
        seen = {storage.node: storage for storage in resources.storages if storage.name == name}
        lacking = [node for node in platform.proxmox.nodes if node not in seen or not seen[node].active]
        shared = all(storage.shared for storage in seen.values())
        measured = "active everywhere" if shared else "not shared: VMs can only be created on a template's node"
        yield _check(
            f"storage {name}", not lacking, f"not active on {', '.join(lacking)}" if lacking else measured,
            f"active on all of {_format_nodes(platform)}", "Activate it there, or remove the node from proxmox.nodes.",
        )  # fmt: skip


def _format_nodes(platform: Platform) -> str:
    return ", ".join(platform.proxmox.nodes)


def _networks(platform: Platform, proxmox: Proxmox, resources: Resources) -> Iterator[Check]:
    """Check that each tier's bridge or vnet exists on all of the platform's online nodes."""
    online = [name for name in platform.proxmox.nodes if name in resources.nodes and resources.nodes[name].online]
    for zone, bridge in sorted({(tier.network.zone or "", tier.network.bridge) for tier in platform.tiers.values()}):
        lacking = [node for node in online if bridge not in proxmox.list_bridges(node, vnets=bool(zone))]
        what = f"a vnet of zone {zone}" if zone else "a bridge"
        yield _check(
            f"network {bridge}", not lacking, f"not on {', '.join(lacking)}" if lacking else "exists",
            f"{what} on all of {_format_nodes(platform)}",
            "Create it on those nodes. For a Proxmox SDN vnet, also set network.zone in the platform file.",
        )  # fmt: skip


def _tags(platform: Platform, proxmox: Proxmox) -> Check:
    """Check that the required tags are not restricted to administrators."""
    wanted = (*list_all_tags(platform), TAG)
    refused = ", ".join(sorted(proxmox.find_restricted_tags(wanted)))
    return _check(
        "tags", not refused, f"only administrators may set {refused}" if refused else "may be set",
        "any user who can configure a VM can set these tags",
        f"pvesh set /cluster/options --user-tag-access 'user-allow=list,user-allow-list={';'.join(wanted)}' "
        "(keep the tags that are already listed), and remove them from registered-tags.",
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
    create = privileges.format_record_command(platform)
    unmanaged = (
        "If it belongs to another platform, correct name, proxmox.record_vmid or proxmox.pool in the platform file."
    )
    try:
        proxmox.read_record()
    except Refused as error:
        return Check(f"record {vmid}", False, error.detail, required, f"{unmanaged} If it does not exist yet: {create}")
    except ThemsError as error:
        return _failed(f"record {vmid}", error, required)
    return Check(f"record {vmid}", True, "readable", required)


def _record_under_ha(platform: Platform, proxmox: Proxmox) -> Check:
    """Check that the record VM is an HA resource. Every command needs it, so it must survive a node failure."""
    vmid = platform.proxmox.record_vmid
    state = proxmox.fetch_ha_state(vmid)
    command = (
        privileges.format_ha_command(platform).replace(" add ", " set ")
        if state
        else privileges.format_ha_command(platform)
    )
    return replace(
        _check(
            f"record {vmid} under HA", state == "stopped", f"in state {state}" if state else "not managed by HA",
            "an HA resource in state stopped, so that it is relocated if its node fails",
            f"{command} (if its node fails without HA, see: thems-jobs explain record-unreadable)",
        ),
        needed=False,
    )  # fmt: skip


def check_template(platform: Platform, name: str, resources: Resources, proxmox: Proxmox) -> Iterator[Check]:
    """Check that the template exists on two nodes, because it can only be cloned while its node is online."""
    wanted, pool = platform.tiers[name].template.name, platform.proxmox.pool
    # The cluster's VM list lags by seconds behind a conversion to a template.
    converted = {one.row.vmid for one in find_images(platform, name, resources, proxmox) if one.config.is_template}
    there = [
        vm for vm in resources.vms if vm.pool == pool and (vm.vmid in converted or (vm.template and vm.name == wanted))
    ]
    measured = ", ".join(f"VM {vm.vmid} on {vm.node}" for vm in there) or "does not exist"
    count = min(COPIES, len(platform.proxmox.nodes))
    yield _check(
        f"template {wanted}", len({vm.node for vm in there}) >= count, measured,
        f"a template in pool {pool}" + (f" on each of {count} nodes" if count > 1 else ""),
        f"thems-jobs template build {name}",
    )  # fmt: skip


def _image(platform: Platform, name: str, resources: Resources, proxmox: Proxmox) -> Check:
    """Check that the tier's cloud image is on one node, or on two if the storage is not shared."""
    tier = platform.tiers[name]
    image, title = tier.template.image, f"image of {tier.template.name}"
    if image is None:
        return Check(title, True, "none declared", "an image, if thems-jobs is to build the template")
    there = sorted(find_image_nodes(platform, name, resources, proxmox))
    count = 1 if is_shared(tier, resources.storages) else min(COPIES, len(platform.proxmox.nodes))
    nodes = _format_nodes(platform)
    return _check(
        title, len(there) >= count, f"{image} is on {', '.join(there) or 'no node'}",
        f"on one of {nodes}" if count == 1 else f"on {count} of {nodes}, for a template on each",
        describe_image_remedy(image, resources.storages),
    )  # fmt: skip


def _unmanaged_vms(platform: Platform, proxmox: Proxmox, resources: Resources) -> Iterator[Check]:
    """Check that no unmanaged VM or container uses the platform's VMIDs or names, and that all its VMs are declared.

    VMs left by failed clones block nothing, but use disk space until root removes them.
    """
    unmanaged = [
        vm
        for vm in resources.vms
        if resembles_managed_vm(platform, vm.vmid, vm.name, vm.pool, vm.tags) and _is_unmanaged(platform, vm)
    ]
    half_cloned = [vm for vm in unmanaged if _is_half_cloned(proxmox, vm)]
    named = [
        f"{vm.vmid} ({vm.name or 'no name'}, pool {vm.pool or 'none'})" for vm in unmanaged if vm not in half_cloned
    ]
    yield _check(
        "unmanaged VMs", not named, ", ".join(named) or "none", "no unmanaged VM with the platform's VMIDs or names",
        "Move or rename them, or change the tiers and ranges in the platform file.",
    )  # fmt: skip
    if (
        half_cloned
        and not proxmox.is_cloning()
        and (half_cloned := [vm for vm in half_cloned if _is_half_cloned(proxmox, vm)])
    ):
        where = ", ".join(f"VM {vm.vmid} on {vm.node}" for vm in half_cloned)
        remedy = f"as root, on the node of each: {'; '.join(format_destroy_command(vm.vmid) for vm in half_cloned)}"
        yield Check("failed clones", False, where, "none: their tasks died and cannot resume", remedy, needed=False)


def _is_half_cloned(proxmox: Proxmox, vm: VmRow) -> bool:
    config = proxmox.fetch_config(vm.node, vm.vmid) if vm.lock == "clone" and vm.kind == "qemu" else None
    return config is not None and config.is_half_cloned


def _is_unmanaged(platform: Platform, vm: VmRow) -> bool:
    """Return whether a VM that looks managed is in another pool, is a container, or is not in the platform file."""
    undeclared = "thems" in vm.tags and vm.name != "" and not is_declared(platform, vm.name)
    return vm.pool != platform.proxmox.pool or vm.kind != "qemu" or undeclared


def _addresses(platform: Platform, base: Path, resources: Resources) -> Check:
    """Check that no other host uses an IP address in the platform's ranges."""
    managed = {
        get_address(platform, vm.name)
        for vm in resources.vms
        if vm.pool == platform.proxmox.pool and is_declared(platform, vm.name)
    }
    managed |= {get_build_address(tier) for tier in platform.tiers.values() if _is_built(platform, tier, resources)}
    free = sorted({address for tier in platform.tiers.values() for address in list_addresses(tier.network)} - managed)
    ssh = Ssh(platform.ssh.user, base / platform.ssh.key_file, base)
    with ThreadPoolExecutor(max_workers=64) as pool:
        responses = pool.map(ssh.is_reachable, free)
        taken = [address for address, response in zip(free, responses, strict=True) if response]
    ssh.close()
    return _check(
        "addresses", not taken, f"SSH responds at {', '.join(taken)}" if taken else f"{len(free)} free",
        "no other host in the platform's IP ranges",
        "Identify the host, or change the ranges in the platform file.",
    )  # fmt: skip


def check_mail(platform: Platform) -> list[Check]:
    """Check that the SMTP relay accepts the shop's email. Return [] if no relay is configured."""
    shop, required = platform.shop, "an SMTP relay that accepts the shop's email"
    if shop is None or not shop.smtp_relay:
        return []
    login = shop.smtp_login
    account = (login.user, read_text(Path(login.password_file), "password").strip()) if login else ()
    try:
        return [Check("SMTP relay", True, check_relay(shop.smtp_relay, *account), required)]
    except ThemsError as error:
        remedy = "Fix shop.smtp_relay or shop.smtp_login. If only web servers can reach the relay, check `status`."
        return [Check("SMTP relay", False, f"{error.subject}: {error.detail}", required, remedy, needed=False)]


def _is_built(platform: Platform, tier: Tier, resources: Resources) -> bool:
    """Return whether a template of the tier is being built."""
    names = ("", tier.template.name)  # Proxmox lists a new VM without its name at first
    ids = {*list_image_vmids(tier)}
    unfinished = [vm for vm in resources.vms if vm.pool == platform.proxmox.pool and not vm.template]
    return any(vm.vmid in ids and vm.name in names for vm in unfinished)
