"""The balancers' lists of servers, over SSH, through the program `thems-balancer` that the balancer role installs.

Database proxies use the same program: there one server at a time is the writer, and the others stand by.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, TypeVar

from tenacity import retry, retry_if_exception_type, stop_after_attempt, wait_fixed

from thems_jobs.core.facts import BackendList, BackendServer, Counters, Unknown
from thems_jobs.core.roles.database.facts import Backend, Proxy
from thems_jobs.errors import StepFailed, Transient, Unreachable, expect, parsing_response

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-balancer"
PURGE_PROGRAM = "/usr/local/sbin/thems-memory"
TIMEOUT_S = 40.0  # it waits up to 15 s for its lock and follows reloads of haproxy
EXIT_CONFLICT = 9  # its exit code when the list is not the expected one
CONCURRENCY = 16

T = TypeVar("T")
Table = Mapping[str, tuple[str, int]]  # a balancer's list: address and weight by server


class Balancers:
    """All balancers of a platform, queried and changed in parallel."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh
        self._one_change = threading.Lock()  # one of our own at a time; the generation reveals changes by others
        self._written: dict[str, str] = {}  # generation of the last list that we wrote, by balancer

    def fetch_states(self, hosts: Mapping[str, str]) -> dict[str, BackendList | Unknown]:
        """Given addresses by balancer name, return the state of each, or why it is unknown."""

        def ask(name: str, address: str) -> BackendList | Unknown:
            try:
                return self._show(name, address)[0]
            except (Unreachable, StepFailed) as error:
                return Unknown(error.detail)

        return self._each(hosts, ask)

    def fetch_proxy_states(self, hosts: Mapping[str, str]) -> dict[str, Proxy | Unknown]:
        """Given addresses of database proxies by name, return the state of each, or why it is unknown."""

        def ask(name: str, address: str) -> Proxy | Unknown:
            try:
                return parse_proxy(name, self._show_text(name, address))
            except (Unreachable, StepFailed) as error:
                return Unknown(error.detail)

        return self._each(hosts, ask)

    def set_backends(
        self,
        hosts: Mapping[str, str],
        wanted: Mapping[str, tuple[str, int | None]],
        least_serving: int = 0,
        generations: Mapping[str, str] | None = None,
        order: Sequence[str] = (),
    ) -> None:
        """Set servers ("ip:port", weight) on every balancer; weight None removes a server; others stay as they are.

        Nothing is changed anywhere if a balancer does not answer. Nor if one would be left with fewer than
        `least_serving` servers that are up and have weight, or if a list has neither the generation given for it nor
        that of the last list we wrote; these two raise Transient. Raise Unreachable or EffectFailed if some balancers
        may have changed and others not: repeating the change finishes it. `order` is for database proxies: the first
        server that is up and has weight is the writer; () keeps the present order.
        """
        with self._one_change:
            self._change(hosts, wanted, least_serving, generations or {}, order)

    def _change(
        self,
        hosts: Mapping[str, str],
        wanted: Mapping[str, tuple[str, int | None]],
        least_serving: int,
        generations: Mapping[str, str],
        order: Sequence[str],
    ) -> None:
        views = self._each(hosts, self._show)
        for name, (view, _) in views.items():
            known = (generations.get(name, view.generation), self._written.get(name))
            if view.generation not in known:
                raise Transient(name, "somebody else has just changed its list of servers.")
            _require_serving(name, view, wanted, least_serving)

        def apply(name: str, address: str) -> None:
            view, table = views[name]
            servers = _changed(table, wanted)
            entries = {key: {"address": to, "weight": weight} for key, (to, weight) in servers.items()}
            whole = {"servers": entries, **({"order": _in_order(servers, order)} if order else {})}
            answer = self._ask(name, address, ["apply", "--expect", view.generation], json.dumps(whole))
            self._written[name] = parse_backend_list(name, answer)[0].generation

        self._each(hosts, apply)

    def purge(
        self, hosts: Mapping[str, str], host: str, objects: Sequence[str], addresses: Sequence[str]
    ) -> dict[str, dict[str, list[int]] | Unknown]:
        """Have balancers forget pictures (BUCKET/NAME) and pages, and ask each as a visitor of this host would.

        Return by balancer and address which HTTP statuses its visitors get, 0 for no answer; or why that is unknown.
        """
        wanted = json.dumps({"host": host, "objects": list(objects), "addresses": list(addresses)})

        def ask(name: str, address: str) -> dict[str, list[int]] | Unknown:
            try:
                code, told = self._ssh.run_json(name, address, ["sudo", PURGE_PROGRAM, "forget"], wanted, TIMEOUT_S)
                if code:
                    return Unknown(told["error"])
                with parsing_response(name, "thems-memory forget", StepFailed):
                    return {url: [int(status) for status in statuses] for url, statuses in told.items()}
            except (Unreachable, StepFailed) as error:
                return Unknown(error.detail)

        self._each(hosts, ask)  # each gets new pages by way of the others, so all forget before anybody is asked
        return self._each(hosts, ask)

    def switch_over(self, name: str, address: str) -> None:
        """If a balancer has a VRRP address, make it hand it to a peer; if no peer is alive, it takes the address back.

        Visitors' connections are cut when the address moves: requests in flight at that moment are retried or lost.
        """
        if self._show(name, address)[0].holds:
            self.release_vips(name, address)

    def release_vips(self, name: str, address: str) -> None:
        """Make a machine hand its VRRP addresses to a peer: keepalived gives them up, and restarts as a backup."""
        answer = self._ssh.run(address, ["sudo", "systemctl", "restart", "keepalived"])
        if answer.code:
            raise StepFailed(name, f"keepalived did not restart: {answer.error.strip()}")

    def _show(self, name: str, address: str) -> tuple[BackendList, Table]:
        """Return one balancer's state and its list. Raise Unreachable or EffectFailed if it does not serve."""
        return parse_backend_list(name, self._show_text(name, address))

    @retry(retry=retry_if_exception_type(Unreachable), stop=stop_after_attempt(2), wait=wait_fixed(0.5), reraise=True)
    def _show_text(self, name: str, address: str) -> str:
        return self._ask(name, address, ["show"])

    def _ask(self, name: str, address: str, arguments: list[str], stdin: str = "") -> str:
        answer = self._ssh.run(address, ["sudo", PROGRAM, *arguments], stdin, TIMEOUT_S)
        if answer.code == EXIT_CONFLICT:
            raise Transient(name, "somebody else has just changed its list of servers.")
        if answer.code:
            raise StepFailed(name, f"{arguments[0]} exited with {answer.code}: {answer.error.strip()}")
        return answer.output

    def _each(self, hosts: Mapping[str, str], work: Callable[[str, str], T]) -> dict[str, T]:
        """Do the same with all balancers in parallel; wait for all of them before raising the first error."""
        with ThreadPoolExecutor(CONCURRENCY) as pool:
            futures = {name: pool.submit(work, name, address) for name, address in hosts.items()}
        return {name: future.result() for name, future in futures.items()}


def parse_backend_list(name: str, text: str) -> tuple[BackendList, Table]:
    """Given the output of `thems-balancer show`, return the balancer's state and its list.

    Raise EffectFailed if the output makes no sense, or haproxy is not running.
    """
    with parsing_response(name, "thems-balancer show", StepFailed):
        view: dict[str, Any] = json.loads(text)
        front = view["frontend"]
        seen = BackendList(
            servers={key: _server(entry) for key, entry in view["servers"].items()},
            generation=view["generation"],
            holds=tuple(view["holds"]),
            connections=int(front["connections"]),
            counters=Counters(requests=int(front["requests"]), failed=front["5xx"] + front["cut"]),
            rate_limited=view.get("turned_away", {}),
        )
        table = {key: (entry["address"], entry["weight"]) for key, entry in view["list"].items()}
        runs = view["haproxy"] == "running"
    if not runs:
        raise StepFailed(name, "haproxy is not running there.", "Check its journal: journalctl -u haproxy.")
    return seen, table


def parse_proxy(name: str, text: str) -> Proxy:
    """Given the output of `thems-balancer show` on a database proxy, return the proxy's state.

    Raise EffectFailed if the output makes no sense, or haproxy is not running.
    """
    view, _ = parse_backend_list(name, text)
    writer = json.loads(text).get("writer")
    if not isinstance(writer, str):
        raise StepFailed(name, "it is not a database proxy: it names no writer.")
    backends = {
        key: Backend(server.address, "drained" if not server.weight else "up" if server.up else "down",
                     server.connections)
        for key, server in view.servers.items()
    }  # fmt: skip
    return Proxy(writer, backends, view.holds, view.generation)


def _server(entry: Mapping[str, Any]) -> BackendServer:
    return BackendServer(
        address=expect(entry["address"], str),
        weight=int(entry["weight"]),
        up=entry["state"] in ("up", "no-check"),
        connections=int(entry["connections"]),
    )


def _changed(table: Table, wanted: Mapping[str, tuple[str, int | None]]) -> dict[str, tuple[str, int]]:
    """Given a list and the changes to it, return the complete new one."""
    servers = {name: entry for name, entry in table.items() if name not in wanted}
    servers.update({name: (address, weight) for name, (address, weight) in wanted.items() if weight is not None})
    return servers


def _in_order(servers: Mapping[str, object], order: Sequence[str]) -> list[str]:
    """Given all servers and those that come first, return all in order."""
    first = [name for name in order if name in servers]
    return first + [name for name in servers if name not in first]


def _require_serving(
    name: str, view: BackendList, wanted: Mapping[str, tuple[str, int | None]], least_serving: int
) -> None:
    """Raise Transient if the change removes serving servers and leaves fewer than least_serving of them."""
    serving = {key for key, server in view.servers.items() if server.up and server.weight > 0}
    taken = {key for key in serving if key in wanted and not wanted[key][1]}
    if taken and len(serving - taken) < least_serving:
        raise Transient(
            name, f"only {len(serving - taken)} servers would still serve there; at least {least_serving} must."
        )
