"""The steps of `init`: each creates one thing that the platform file needs and that does not exist yet."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from thems_jobs.clients import cloud_images
from thems_jobs.clients.proxmox import Resources
from thems_jobs.clients.proxmox.admin import ProxmoxAdmin
from thems_jobs.clock import Clock
from thems_jobs.core.humanize import format_count
from thems_jobs.core.machines.privileges import ROLE, list_granted_paths
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, UsageError
from thems_jobs.ops.init.secrets import (
    Secret,
    create_secret,
    list_jenkins_secrets,
    list_secrets,
    make_directory,
    write_file,
)

HA_NODES = 3  # with fewer, losing one node costs the quorum, and HA would then fence the other
DOWNLOAD_S, TASK_POLL_S = 3600.0, 0.5


@dataclass(frozen=True)
class SetupStep:
    """One row of the plan, and the function that performs it. That raises ThemsError if it fails."""

    subject: str
    detail: str
    perform: Callable[[], object]


def plan_files(files: Mapping[Path, str]) -> list[SetupStep]:
    """Return a step for each of these files, given with their text."""
    return [
        SetupStep(format_path(path), format_count(len(text.splitlines()), "line"), partial(write_file, path, text))
        for path, text in files.items()
    ]


def plan_directories(folders: Iterable[str]) -> list[SetupStep]:
    """Return a step for each backup directory that does not exist."""
    missing = sorted({Path(name) for name in folders if not Path(name).exists()})
    return [SetupStep(f"{format_path(path)}/", "for backups", partial(make_directory, path)) for path in missing]


def plan_ignore_file(path: Path, patterns: Sequence[str]) -> list[SetupStep]:
    """Return a step that adds the missing patterns to a .gitignore."""
    lines = path.read_text(errors="replace").splitlines() if path.is_file() else []
    missing = [pattern for pattern in patterns if pattern not in lines]
    write = partial(write_file, path, "\n".join([*lines, *missing, ""]))
    return [SetupStep(format_path(path), f"ignore {', '.join(missing)}", write)] if missing else []


def format_path(path: Path) -> str:
    """Return a path relative to the working directory if it is inside it."""
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)


def list_lost_secrets(platform: Platform, *, with_token: bool) -> list[Path]:
    """Return the missing files among the secrets that `init` creates. A new cluster needs a new Proxmox token."""
    paths = [secret.path for secret in list_secrets(platform)]
    paths += [Path(platform.proxmox.token_file)] if with_token else []
    return [path for path in paths if not path.exists()]


def plan_secrets(platform: Platform) -> list[SetupStep]:
    """Return one step for all missing secrets and CA certificates."""
    wanted = [*list_secrets(platform), *(list_jenkins_secrets(platform) if platform.preset else ())]
    missing = [one for one in wanted if not all(p.exists() for p in (one.path, one.certificate) if p)]
    names = [(one.certificate if one.certificate and one.path.exists() else one.path).name for one in missing]
    step = SetupStep("secrets and CAs", ", ".join(names), partial(_create_secrets, missing))
    return [step] if missing else []


def _create_secrets(secrets: Sequence[Secret]) -> None:
    for secret in secrets:
        create_secret(secret)


def plan_access(platform: Platform, admin: ProxmoxAdmin) -> Iterator[SetupStep]:
    """Yield the steps for the pool, the roles, the jobs' user, its permissions and its token."""
    pool, (user, _, token) = platform.proxmox.pool, platform.proxmox.token_id.partition("!")
    if pool not in admin.cluster.list_pools():
        yield SetupStep(f"pool {pool}", "holds all VMs of the platform", partial(admin.create_pool, pool))
    for grant in ROLE:
        held = admin.fetch_role(grant.role)
        if missing := sorted({*grant.privileges} - (held or set())):
            perform = partial(admin.create_role if held is None else admin.extend_role, grant.role, missing)
            yield SetupStep(f"role {grant.role}", ", ".join(missing), perform)
    users, granted = admin.list_users(), admin.list_grants(user)
    if user not in users:
        yield SetupStep(f"user {user}", "without a password", partial(admin.create_user, user))
    for path, grant in list_granted_paths(platform):
        if (path, grant.role) not in granted:
            yield SetupStep(f"permission on {path}", grant.role, partial(admin.grant, path, user, grant.role))
    yield from _plan_token(platform, admin, exists=token in users.get(user, ()))


def _plan_token(platform: Platform, admin: ProxmoxAdmin, *, exists: bool) -> Iterator[SetupStep]:
    token_id, path = platform.proxmox.token_id, Path(platform.proxmox.token_file)
    if path.exists() and not exists:
        sentence = f"it holds a secret, but Proxmox has no token {token_id}."
        raise UsageError("init-input", format_path(path), [sentence], "If this is the right cluster, delete the file.")
    if not path.exists():
        issue = partial(admin.regenerate_token if exists else admin.create_token, *token_id.split("!"))
        detail = f"{'a NEW secret, which ends the old one,' if exists else 'its secret goes'} in {format_path(path)}"
        yield SetupStep(f"token {token_id}", detail, lambda: write_file(path, f"{issue()}\n", private=True))


def plan_record(
    platform: Platform, admin: ProxmoxAdmin, resources: Resources, clock: Clock, *, with_ha: bool
) -> Iterator[SetupStep]:
    """Yield the steps for the record VM. Raise UsageError if its VMID is taken, or it has another one."""
    vmid, name, pool = platform.proxmox.record_vmid, f"{platform.name}-record", platform.proxmox.pool
    if vm := next((vm for vm in resources.vms if vm.vmid == vmid), None):
        config = admin.cluster.fetch_config(vm.node, vmid) if vm.kind == "qemu" else None
        if config is None or (config.lock != "create" and (config.name, vm.pool) != (name, pool)):
            sentence = f"VM {vmid} ({vm.name or 'no name'}) is not the record VM {name} in pool {pool}."
            raise UsageError(
                "init-input", "proxmox.record_vmid", [sentence], "Choose other VMIDs in the platform file."
            )
    elif moved := describe_moved_record(platform, resources):
        raise UsageError("init-input", f"record VM {vmid}", [moved], "Nothing was changed.")
    else:
        node = _list_online_nodes(platform, resources)[0]
        create = partial(admin.create_record, node, vmid, name, pool)
        yield SetupStep(
            f"VM {vmid} {name}", f"on {node}; it has no disk, never starts, and holds the platform's state",
            lambda: _await_tasks(admin, clock, [create()], platform.timeouts.clone_s),
        )  # fmt: skip
    if with_ha and len(resources.nodes) >= HA_NODES and not admin.cluster.fetch_ha_state(vmid):
        detail = "moves it if its node fails. HA reboots a node with resources that loses quorum; to skip: --no-ha"
        yield SetupStep(f"HA resource vm:{vmid}", detail, partial(admin.add_ha_resource, vmid))


def describe_moved_record(platform: Platform, resources: Resources) -> str:
    """Return what to do if the platform has a record VM under another VMID than its file says, otherwise ""."""
    name, pool = f"{platform.name}-record", platform.proxmox.pool
    vmids = {vm.vmid for vm in resources.vms if (vm.name, vm.pool) == (name, pool)} - {platform.proxmox.record_vmid}
    key = "preset.first_vmid" if platform.preset else "proxmox.record_vmid"
    return f"Pool {pool} has {name} as VM {min(vmids)}. Set {key} back to that: VMIDs cannot move." if vmids else ""


def _list_online_nodes(platform: Platform, resources: Resources) -> list[str]:
    nodes = [name for name in platform.proxmox.nodes if name in resources.nodes and resources.nodes[name].online]
    if not nodes:
        sentence = (
            f"none of {', '.join(platform.proxmox.nodes)} is online; the cluster has {', '.join(resources.nodes)}."
        )
        raise UsageError("init-input", "proxmox.nodes", [sentence], "Nothing was changed.")
    return nodes


def plan_images(
    platform: Platform, admin: ProxmoxAdmin, resources: Resources, clock: Clock, mirror: str
) -> Iterator[SetupStep]:
    """Yield the steps that put each cloud image on all nodes. Raise UsageError if there is no way to get one."""
    online = _list_online_nodes(platform, resources)
    for volume in sorted({tier.template.image for tier in platform.tiers.values() if tier.template.image}):
        storage, name = volume.partition(":")[0], volume.rpartition("/")[2]
        rows = [row for row in resources.storages if row.name == storage and row.node in online]
        takes_imports = all("import" in row.content for row in rows)
        lacking = [row.node for row in rows if not (takes_imports and admin.cluster.has_volume(row.node, volume))]
        if not rows or (not cloud_images.IMAGE.fullmatch(name) and len(lacking) == len(rows)):
            remedy = "Upload it, or leave out --image to download Debian's."
            raise UsageError("init-input", volume, ["no node has this image."], remedy)
        if not lacking or not cloud_images.IMAGE.fullmatch(name):
            continue
        if not takes_imports:
            yield SetupStep(f"storage {storage}", "add the content type import", partial(admin.allow_imports, storage))
        nodes = sorted(lacking)[: 1 if rows[0].shared else None]
        url, sha512 = cloud_images.locate_image(mirror, name)
        download = partial(_download, admin, clock, nodes, storage, url, sha512)
        yield SetupStep(f"image {name}", f"download to storage {storage} on {', '.join(nodes)}", download)


def _download(admin: ProxmoxAdmin, clock: Clock, nodes: Sequence[str], storage: str, url: str, sha512: str) -> None:
    _await_tasks(admin, clock, [admin.download_image(node, storage, url, sha512) for node in nodes], DOWNLOAD_S)


def _await_tasks(admin: ProxmoxAdmin, clock: Clock, upids: Sequence[str], deadline_s: float) -> None:
    """Wait for Proxmox tasks. Raise StepFailed if one fails or takes too long."""
    end = clock.now() + deadline_s
    for upid in upids:
        while (task := admin.cluster.fetch_task(upid)).ended_at is None and clock.now() < end:
            clock.wait([], TASK_POLL_S)
        if task.ended_at is None or task.error:
            detail = f"its task {task.kind} failed: {task.error or f'not done after {deadline_s:g} s'}."
            raise StepFailed(f"node {task.node}", detail, "Read the task's log in Proxmox.", "task-failed")
