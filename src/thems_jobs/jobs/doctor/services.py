"""The checks of what runs on the VMs, and of the outside services that the platform uses."""

import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from thems_jobs.clients.certificates import fetch_earliest_expiry, inspect_certificate
from thems_jobs.clients.mail_relay import check_relay
from thems_jobs.clients.ssh import Ssh
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.certificate import EXPIRY_WARNING_S
from thems_jobs.core.checks import Check, describe_error, has_passed, report_next_step, report_unknown, run_guarded
from thems_jobs.core.facts import Phase
from thems_jobs.core.machines.expiry import describe_mtls_expiry
from thems_jobs.core.machines.identity import get_address, read_stamp
from thems_jobs.core.roles.store import get_replica, get_store_cluster, list_endpoints
from thems_jobs.core.roles.web import warn_local_uploads
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time
from thems_jobs.errors import Refused, ThemsError
from thems_jobs.jobs.alert import check_telegram
from thems_jobs.jobs.doctor.backup_key import check_backup_key
from thems_jobs.jobs.doctor.cluster import View
from thems_jobs.jobs.doctor.zabbix import check_account
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.edge_checks import check_edges
from thems_jobs.ops.inventory.certificates import list_mtls_tiers
from thems_jobs.ops.monitoring.zabbix import open_existing_zabbix
from thems_jobs.ops.roles.proxy import check_proxysql_versions
from thems_jobs.ops.store_checks import check_balancers_reach_store, check_shop_key, check_store
from thems_jobs.tempdir import PrivateTempDir

CERTIFICATE = "a certificate on each load balancer that is valid for two more weeks"


def check_over_ssh(view: View, base: Path, clients: Clients | None) -> Iterator[Check]:
    """Check the serving VMs and, with `clients`, the edge caches."""
    yield from run_guarded("ssh login", partial(_check_guests, view, base))
    if clients:
        has_origin = bool(view.list_vms(view.platform.balancing.balancer_tier))
        yield from check_edges(view.platform, clients, has_origin=has_origin)


def check_services(view: View) -> Iterator[Check]:
    """Check the services. One whose VMs do not exist yet is a next step, and is not asked."""
    platform, balancer_tier = view.platform, view.platform.balancing.balancer_tier
    if platform.balancing.https and not view.list_vms(balancer_tier):
        yield report_next_step("certificate", "It is not installed yet.", CERTIFICATE)
    yield from run_guarded("object storage", partial(_check_store, view))
    if replica := platform.store and get_replica(platform.store):  # on a new cluster, only it has backups
        yield from check_backup_key(platform, "backup key: replica", replica, [replica.endpoint])
    for warning in warn_local_uploads(platform):
        measured, _, remedy = warning.rpartition(". ")
        yield Check("uploads", False, f"{measured}.", "uploads in object storage", remedy, needed=False)
    if (zabbix := platform.zabbix) and zabbix.url:
        yield from run_guarded("Zabbix", lambda: check_account(platform, open_existing_zabbix(zabbix)), needed=False)
    elif zabbix and platform.logs and not view.list_vms(platform.logs.tier):
        yield report_next_step("Zabbix", "It is not installed yet.", "the monitoring VM")
    yield from check_mail(platform)
    yield from check_telegram(platform)


def _list_running(view: View, tier: str) -> dict[str, str]:
    """Return the IP addresses of a tier's running VMs, by name."""
    return {vm.name: get_address(view.platform, vm.name) for vm in view.list_vms(tier) if vm.status == "running"}


def _fetch_host_keys(view: View) -> dict[str, str]:
    """Return the SSH host keys of the serving VMs, by IP address."""
    keys = dict[str, str]()
    for vm in [vm for vm in view.list_vms() if vm.status == "running"]:
        config = view.proxmox.fetch_config(vm.node, vm.vmid)
        stamp = read_stamp(config.description) if config else None
        if stamp and stamp.phase is Phase.SERVING and stamp.host_key:
            keys[get_address(view.platform, vm.name)] = stamp.host_key
    return keys


def _check_guests(view: View, base: Path) -> Iterator[Check]:
    """Check the SSH login, and then what needs it. Attempts are limited, because sshd would block the control node."""
    platform, keys = view.platform, _fetch_host_keys(view)
    if not keys or platform.reach.simulated:
        return
    old = base / platform.ssh.old_key_file if platform.ssh.old_key_file else None
    with PrivateTempDir() as folder:
        ssh = Ssh(platform.ssh.user, base / platform.ssh.key_file, folder.path, old)
        try:
            ssh.trust_host_keys(keys)
            yield (login := _check_login(ssh, [*keys]))
            if login.ok and list_mtls_tiers(platform):
                yield _check_mtls_certificates(platform, ssh, keys)
                yield from check_proxysql_versions(platform, ssh, [vm.name for vm in view.list_vms()], keys)
            running = _list_running(view, platform.balancing.balancer_tier)
            balancers = {name: address for name, address in running.items() if address in keys}
            if login.ok and platform.balancing.https and balancers:
                yield from run_guarded("certificate", lambda: [check_certificate(platform, ssh, balancers)])
        finally:
            ssh.close()


def _check_login(ssh: Ssh, addresses: list[str]) -> Check:
    name, required = "ssh login", "VMs that accept the SSH key"
    try:
        there = ssh.log_in(addresses)
    except Refused as error:
        return Check(name, False, describe_error(error), required, error.remedy)
    if changed := [address for address in addresses if ssh.has_other_host_key(address)]:
        found, remedy = f"The host key of {', '.join(changed)} has changed.", "thems-jobs explain host-key-changed"
        return Check(name, False, found, "the host keys that the VMs had on their first day", remedy)
    if there:
        return Check(name, True, f"The control node logged in to {there}.", required)
    remedy = "Check firewall.control_networks, the route from the control node to the VMs, and: thems-jobs status."
    return report_unknown(name, "None of the VMs that were tried responds on the SSH port.", required, remedy)


def check_certificate(platform: Platform, ssh: Ssh, balancers: dict[str, str]) -> Check:
    """Check the public TLS certificate on these load balancers (IP address by name). Raise if one cannot be asked."""
    held = {name: inspect_certificate(ssh, name, address) for name, address in balancers.items()}
    if lacking := ", ".join(name for name, one in held.items() if one is None):
        return report_next_step("certificate", f"It is not installed on {lacking} yet.", CERTIFICATE)
    end, now = min(one.ends_at for one in held.values() if one), time.time()
    measured = f"It {'expired on' if end < now else 'is valid until'} {format_time(end, platform.time_zone)}."
    remedy = "Renew it: see docs/how-to/tls.md."
    return Check("certificate", end > now + EXPIRY_WARNING_S, measured, CERTIFICATE, remedy, needed=end < now)


def _check_mtls_certificates(platform: Platform, ssh: Ssh, addresses: Iterable[str]) -> Check:
    """Check the expiry of the VMs' mTLS certificates."""

    def query(address: str) -> float:
        with suppress(ThemsError):  # `status` reports unreachable VMs
            return fetch_earliest_expiry(ssh, address)
        return 0.0

    with ThreadPoolExecutor() as pool:
        hosts = [*addresses]
        ends = {address: end for address, end in zip(hosts, pool.map(query, hosts), strict=True) if end}
    name, required = "mTLS certificates", "certificates that are renewed before they expire"
    if not ends:
        return report_unknown(name, "No VM reported one.", required, "thems-jobs status", needed=False)
    warning = describe_mtls_expiry(ends, time.time(), platform.time_zone)
    measured = f"The first expires on {format_time(min(ends.values()), platform.time_zone)}."
    return Check(name, not warning, measured, required, warning, needed=False)


def _check_store(view: View) -> Iterator[Check]:
    """Check the object storage and, if it works, who else reaches it."""
    platform, cluster = view.platform, get_store_cluster(view.platform)
    if cluster and len(view.list_vms(cluster.tier)) < platform.tiers[cluster.tier].minimum:
        yield report_next_step("object storage", "Its VMs and buckets have yet to be created.", "an S3 endpoint")
        return
    yield from (found := check_store(platform))
    if has_passed(found):
        yield from check_balancers_reach_store(platform, _list_running(view, platform.balancing.balancer_tier))
        yield from check_shop_key(platform)
        if platform.store:
            yield from check_backup_key(platform, "backup key", platform.store, list_endpoints(platform))


def check_mail(platform: Platform) -> list[Check]:
    """Check that the SMTP relay accepts the shop's email. Return [] if no relay is configured."""
    shop, required = platform.shop, "an SMTP relay that accepts the shop's email"
    if shop is None or not shop.smtp_relay:
        return []
    login = shop.smtp_login
    account = (login.user, read_text(Path(login.password_file), "password").strip()) if login else ()
    try:
        return [Check("SMTP relay", True, f"{check_relay(shop.smtp_relay, *account)}.", required)]
    except ThemsError as error:
        remedy = "Fix shop.smtp_relay or shop.smtp_login. If only web servers can reach the relay, check `status`."
        return [Check("SMTP relay", False, describe_error(error), required, remedy, needed=False)]
