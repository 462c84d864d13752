"""Backend lists of the load balancers, managed over SSH through the `thems-balancer` script.

Database proxies use the same script. There, one backend is the writer and the others are on standby.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, TypeVar

from tenacity import retry, retry_if_exception_type, stop_after_attempt, wait_fixed

from thems_jobs.clients.haproxy.vip import Switchover, move_vip
from thems_jobs.core.facts import BackendList, BackendServer, Counters, Unknown
from thems_jobs.core.roles.database.facts import Backend, Proxy
from thems_jobs.errors import StepFailed, Transient, Unreachable, parsing_response
from thems_jobs.results import parse_result
from thems_vm.balancer.results import BalancerStatus, ServerStatus
from thems_vm.common.errors import PRECONDITION

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-balancer"
PURGE_PROGRAM = "/usr/local/sbin/thems-memory"
TIMEOUT_S = 40.0  # the script waits up to 15 s for its lock, and for HAProxy reloads
CLEAR_TIMEOUT_S = 600.0  # an edge may hold a million files
CONCURRENCY = 16

T = TypeVar("T")
Table = Mapping[str, tuple[str, int]]  # a backend list: (address, weight) by server name


class Balancers:
    """All load balancers of a platform, queried and changed in parallel."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh
        self._change_lock = threading.Lock()  # serializes this run's changes; generations detect other writers
        self._written: dict[str, str] = {}  # the generation last written by this run, by load balancer

    def fetch_states(self, hosts: Mapping[str, str]) -> dict[str, BackendList | Unknown]:
        """Return each load balancer's state, or Unknown with the reason. `hosts` maps name to IP address."""

        def query(name: str, address: str) -> BackendList | Unknown:
            try:
                return self._show(name, address)[0]
            except (Unreachable, StepFailed) as error:
                return Unknown(error.detail)

        return self._run_on_all(hosts, query)

    def fetch_proxy_states(self, hosts: Mapping[str, str]) -> dict[str, Proxy | Unknown]:
        """Return each database proxy's state, or Unknown with the reason. `hosts` maps name to IP address."""

        def query(name: str, address: str) -> Proxy | Unknown:
            try:
                return parse_proxy(name, self._show_text(name, address))
            except (Unreachable, StepFailed) as error:
                return Unknown(error.detail)

        return self._run_on_all(hosts, query)

    def set_backends(
        self,
        hosts: Mapping[str, str],
        wanted: Mapping[str, tuple[str, int | None]],
        least_serving: int = 0,
        generations: Mapping[str, str] | None = None,
        order: Sequence[str] = (),
    ) -> None:
        """Update backends everywhere. `wanted` maps name to ("ip:port", weight); weight None removes the backend.

        Change nothing if a load balancer is unreachable. Change nothing and raise Transient if fewer than
        `least_serving` healthy, weighted backends would remain, or if a list's generation is neither the one in
        `generations` nor the one last written. After Unreachable or StepFailed the change may be partial; repeat it.
        `order` is for database proxies: the first healthy, weighted backend is the writer; () keeps the order.
        """
        with self._change_lock:
            self._change(hosts, wanted, least_serving, generations or {}, order)

    def _change(
        self,
        hosts: Mapping[str, str],
        wanted: Mapping[str, tuple[str, int | None]],
        least_serving: int,
        generations: Mapping[str, str],
        order: Sequence[str],
    ) -> None:
        views = self._run_on_all(hosts, self._show)
        for name, (view, _) in views.items():
            known = (generations.get(name, view.generation), self._written.get(name))
            if view.generation not in known:
                raise Transient(name, "its backend list was changed concurrently.")
            _require_serving(name, view, wanted, least_serving)

        def apply(name: str, address: str) -> None:
            view, table = views[name]
            servers = _changed(table, wanted)
            entries = {key: {"address": to, "weight": weight} for key, (to, weight) in servers.items()}
            payload = {"servers": entries, **({"order": _in_order(servers, order)} if order else {})}
            reply = self._run_script(name, address, ["apply", "--expect", view.generation], json.dumps(payload))
            self._written[name] = parse_backend_list(name, reply)[0].generation

        self._run_on_all(hosts, apply)

    def purge(
        self, hosts: Mapping[str, str], host: str, objects: Sequence[str], addresses: Sequence[str]
    ) -> dict[str, dict[str, list[int]] | Unknown]:
        """Purge media (`objects`, as BUCKET/NAME) and pages from the caches, then request each address for `host`.

        Return {load balancer: {address: HTTP statuses, 0 for no response}}, with Unknown for a failed load balancer.
        """
        wanted = json.dumps({"host": host, "objects": list(objects), "addresses": list(addresses)})

        def query(name: str, address: str) -> dict[str, list[int]] | Unknown:
            try:
                code, result = self._ssh.run_json(name, address, ["sudo", PURGE_PROGRAM, "forget"], wanted, TIMEOUT_S)
                if code:
                    return Unknown(result["error"])
                with parsing_response(name, "thems-memory forget", StepFailed):
                    return {url: [int(status) for status in statuses] for url, statuses in result.items()}
            except (Unreachable, StepFailed) as error:
                return Unknown(error.detail)

        self._run_on_all(hosts, query)  # the caches fill from each other, so purge all of them before checking
        return self._run_on_all(hosts, query)

    def clear_caches(self, hosts: Mapping[str, str], media: bool) -> dict[str, str]:
        """Empty the page caches, and the media caches if `media`. Return the reason for each host that failed."""
        command = ["sudo", PURGE_PROGRAM, "clear-all" if media else "clear-pages"]

        def clear(name: str, address: str) -> str:
            try:
                return str(self._ssh.run_json(name, address, command, "", CLEAR_TIMEOUT_S)[1].get("error", ""))
            except Unreachable as error:
                return error.detail
            except StepFailed as error:
                is_outdated = "exited with 2" in error.detail
                return "its thems-memory is out of date: thems-jobs provision." if is_outdated else error.detail

        return {name: reason for name, reason in self._run_on_all(hosts, clear).items() if reason}

    def switch_over(self, move: Switchover) -> None:
        """Move the VIP away from a load balancer or database proxy; see `clients.haproxy.vip.move_vip`."""
        move_vip(self._ssh, move)

    def _show(self, name: str, address: str) -> tuple[BackendList, Table]:
        """Return a load balancer's state and backend list. Raise Unreachable or StepFailed if it is down."""
        return parse_backend_list(name, self._show_text(name, address))

    @retry(retry=retry_if_exception_type(Unreachable), stop=stop_after_attempt(2), wait=wait_fixed(0.5), reraise=True)
    def _show_text(self, name: str, address: str) -> str:
        return self._run_script(name, address, ["show"])

    def _run_script(self, name: str, address: str, arguments: list[str], stdin: str = "") -> str:
        reply = self._ssh.run(address, ["sudo", PROGRAM, *arguments], stdin, TIMEOUT_S)
        if reply.code == PRECONDITION:  # another generation
            raise Transient(name, "its backend list was changed concurrently.")
        if reply.code:
            raise StepFailed(name, f"{arguments[0]} exited with {reply.code}: {reply.error.strip()}")
        return reply.output

    def _run_on_all(self, hosts: Mapping[str, str], work: Callable[[str, str], T]) -> dict[str, T]:
        """Run `work` for all hosts in parallel. Wait for all of them before raising the first error."""
        with ThreadPoolExecutor(CONCURRENCY) as pool:
            futures = {name: pool.submit(work, name, address) for name, address in hosts.items()}
        return {name: future.result() for name, future in futures.items()}


def parse_backend_list(name: str, text: str) -> tuple[BackendList, Table]:
    """Parse the output of `thems-balancer show` into the load balancer's state and its configured backend list.

    Raise StepFailed if the output is malformed or HAProxy is not running.
    """
    with parsing_response(name, "thems-balancer show", StepFailed):
        view = parse_result(BalancerStatus, json.loads(text))
        front = view.frontend
        seen = BackendList(
            servers={key: _server(entry) for key, entry in view.servers.items()},
            generation=view.generation,
            holds=view.holds,
            connections=front["connections"],
            counters=Counters(requests=front["requests"], failed=front["5xx"] + front["cut"]),
            rate_limited=view.turned_away,
            page_views=view.page_views,
            worker=view.worker,
        )
    if view.haproxy != "running":
        raise StepFailed(name, "haproxy is not running there.", "Check its journal: journalctl -u haproxy.")
    return seen, {key: (entry.address, entry.weight) for key, entry in view.list.items()}


def parse_proxy(name: str, text: str) -> Proxy:
    """Parse the output of `thems-balancer show` on a database proxy.

    Raise StepFailed if the output is malformed or has no writer field, or if HAProxy is not running.
    """
    view, _ = parse_backend_list(name, text)
    writer = parse_result(BalancerStatus, json.loads(text)).writer
    if writer is None:
        raise StepFailed(name, "it is not a database proxy: it names no writer.")
    backends = {
        key: Backend(server.address, "drained" if not server.weight else "up" if server.up else "down",
                     server.connections)
        for key, server in view.servers.items()
    }  # fmt: skip
    return Proxy(writer, backends, view.holds, view.generation)


def _server(entry: ServerStatus) -> BackendServer:
    is_up = entry.state in ("up", "no-check")
    return BackendServer(address=entry.address, weight=entry.weight, up=is_up, connections=entry.connections)


def _changed(table: Table, wanted: Mapping[str, tuple[str, int | None]]) -> dict[str, tuple[str, int]]:
    """Return the complete backend list with the changes applied."""
    servers = {name: entry for name, entry in table.items() if name not in wanted}
    servers.update({name: (address, weight) for name, (address, weight) in wanted.items() if weight is not None})
    return servers


def _in_order(servers: Mapping[str, object], order: Sequence[str]) -> list[str]:
    """Return all server names, starting with those in `order`."""
    first = [name for name in order if name in servers]
    return first + [name for name in servers if name not in first]


def _require_serving(
    name: str, view: BackendList, wanted: Mapping[str, tuple[str, int | None]], least_serving: int
) -> None:
    """Raise Transient if the change takes active backends out and leaves fewer than `least_serving`."""
    serving = {key for key, server in view.servers.items() if server.up and server.weight > 0}
    taken = {key for key in serving if key in wanted and not wanted[key][1]}
    if taken and len(serving - taken) < least_serving:
        raise Transient(
            name, f"only {len(serving - taken)} backends would remain active; the minimum is {least_serving}."
        )
