"""API handlers for pools."""

from typing import Any

from thems_jobs.lab.api.cluster import Call
from thems_jobs.lab.api.errors import make_server_error
from thems_jobs.lab.api.formats import split_list
from thems_jobs.lab.api.node_calls import list_resources

NOT_IN_MEMBERS = ("pool", "tags", "hastate")  # only cluster/resources has these fields


def list_pools(call: Call) -> list[dict[str, Any]]:
    """GET pools: list the pools that the caller may see, or with `poolid`, that pool and its members."""
    poolid = call.params.get("poolid")
    if poolid is not None:
        call.require(f"/pool/{poolid}", "Pool.Audit")
        return [{"poolid": poolid, **read_pool(call)}]
    pools = call.cluster.access.entries["pools"]
    return [
        {"poolid": pool, **({"comment": entry["comment"]} if entry.get("comment") else {})}
        for pool, entry in sorted(pools.items())
        if call.has_privileges(f"/pool/{pool}", "Pool.Audit")
    ]


def read_pool(call: Call) -> dict[str, Any]:
    """GET pools/{poolid}: return the comment and members."""
    poolid, kind = call.params["poolid"], call.params.get("type")
    pool = call.cluster.access.entries["pools"].get(poolid)
    if pool is None:
        raise make_server_error(f"pool '{poolid}' does not exist")
    seen = list_resources(Call(call.cluster, call.who, {}, call.at))
    members = [entry for entry in seen if entry["type"] == "qemu" and entry["vmid"] in pool["vms"]]
    members += [entry for entry in seen if entry["type"] == "storage" and entry["storage"] in pool["storage"]]
    members = [
        {key: value for key, value in entry.items() if key not in NOT_IN_MEMBERS}
        for entry in members
        if kind in (None, entry["type"])
    ]
    return {**({"comment": pool["comment"]} if pool.get("comment") else {}), "members": members}


def create_pool(call: Call) -> None:
    """POST pools."""
    poolid = call.params["poolid"]
    with call.cluster.access.edit() as entries:
        if poolid in entries["pools"]:
            raise make_server_error(f"create pool failed: pool '{poolid}' already exists")
        entries["pools"][poolid] = {"comment": call.params.get("comment"), "vms": [], "storage": []}


def change_pool(call: Call) -> None:
    """PUT pools: change the comment and members."""
    poolid, remove = call.params["poolid"], bool(call.params.get("delete"))
    with call.cluster.access.edit() as entries:
        pool = entries["pools"].get(poolid)
        if pool is None:
            raise make_server_error(f"update pools failed: pool '{poolid}' does not exist")
        if "comment" in call.params:
            pool["comment"] = call.params["comment"]
        for text in split_list(call.params.get("vms", "")):
            _change_vm(call, entries["pools"], poolid, int(text), remove=remove)
        for storage in split_list(call.params.get("storage", "")):
            _change_storage(call, pool, storage, remove=remove)


def _change_vm(call: Call, pools: dict[str, Any], poolid: str, vmid: int, *, remove: bool) -> None:
    call.require(f"/vms/{vmid}", "VM.Allocate")
    pool = pools[poolid]
    if remove:
        if vmid not in pool["vms"]:
            raise make_server_error(f"update pools failed: VM {vmid} is not a pool member")
        pool["vms"].remove(vmid)
        return
    if vmid in pool["vms"]:
        raise make_server_error(f"update pools failed: VM {vmid} is already a pool member")
    if call.cluster.configs.find(vmid) is None:
        raise make_server_error(f"update pools failed: VM {vmid} does not exist")
    other = next((name for name, entry in pools.items() if vmid in entry["vms"]), None)
    if other:
        if not call.params.get("allow-move"):
            raise make_server_error(f"update pools failed: VM {vmid} belongs to pool '{other}'")
        call.require(f"/pool/{other}", "Pool.Allocate")
        pools[other]["vms"].remove(vmid)
    pool["vms"].append(vmid)


def _change_storage(call: Call, pool: dict[str, Any], storage: str, *, remove: bool) -> None:
    call.require(f"/storage/{storage}", "Datastore.Allocate")
    if remove:
        if storage not in pool["storage"]:
            raise make_server_error(f"update pools failed: Storage '{storage}' is not a pool member")
        pool["storage"].remove(storage)
        return
    call.cluster.volumes.get_spec(storage)
    if storage in pool["storage"]:
        raise make_server_error(f"update pools failed: Storage '{storage}' is already a pool member")
    pool["storage"].append(storage)


def delete_pool(call: Call) -> None:
    """DELETE pools. The pool must be empty."""
    poolid = call.params["poolid"]
    with call.cluster.access.edit() as entries:
        pool = entries["pools"].get(poolid)
        if pool is None:
            raise make_server_error(f"delete pool failed: pool '{poolid}' does not exist")
        for kind, member in [("VM", vmid) for vmid in pool["vms"]] + [("storage", name) for name in pool["storage"]]:
            shown = member if kind == "VM" else f"'{member}'"
            raise make_server_error(f"delete pool failed: pool '{poolid}' is not empty (contains {kind} {shown})")
        del entries["pools"][poolid]
        entries["acl"].pop(f"/pool/{poolid}", None)
