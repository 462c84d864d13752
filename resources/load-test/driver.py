"""Runs a locustfile for `thems-jobs load-test`. Each line of JSON on stdin gets one on stdout; see clients/locust.py.

The first line has the scenario, the files that it may read (null for our own scenario) and the target. Then
{"shoppers": N} changes the load, and {} returns the fields of a stage.
A failure is {"error": ...}. It exits at the end of stdin.
"""

import locust  # noqa: I001 - first, because it patches the standard library for gevent

import copy
import ctypes
import json
import math
import os
import re
import secrets
import site
import socket
import struct
import sys
import sysconfig
import time
import traceback
from collections import Counter
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import gevent
import requests
from gevent.fileobject import FileObjectPosix
from locust.env import Environment
from locust.util.load_locustfile import load_locustfile

TIMEOUT_S = 30.0
ARRIVAL_S = 5.0  # new shoppers start within this time
ORDER, STATIC = "order", "static file"  # the names of the request that places an order, and of those not counted
UNCACHED_PATHS = ("/wp-admin", "/wp-login", "/wp-json", "/wp-cron", "/xmlrpc")  # as in haproxy.cfg
MINI_CART = re.compile(r"GET [^?]*/wp-json/wc/store/v1/cart|POST [^?]*\?wc-ajax=get_refreshed_fragments")
STATIC_TTL_S = 10  # of static files on the load balancers
PRIVATE = re.compile("private|no-cache|no-store", re.IGNORECASE)
PERSONAL = re.compile(r"(^|,)\s*(?!(accept-encoding|user-agent|accept|content-type)\s*(,|$))[^\s,]", re.IGNORECASE)
# See landlock(7) and prctl(2). Version 1 of Landlock has 13 rights.
CREATE_RULESET, ADD_RULE, RESTRICT_SELF, PR_SET_NO_NEW_PRIVS = 444, 445, 446, 38
ALL_RIGHTS, WRITE_FILE, READ_FILE, READ_DIR = 0x1FFF, 0x2, 0x4, 0x8
SYSTEM = ("/usr/lib", "/usr/share", "/etc/hosts", "/etc/mime.types", "/dev/urandom", "/proc/stat", "/proc/self")

Cache = dict[str, tuple[float, requests.Response]]  # by URL: until when it is kept, and the response


def confine(scenario: str, files: list[str]) -> None:
    """Let this process read only Python, the system's libraries and `files`, and write and execute nothing."""
    libc = ctypes.CDLL(None, use_errno=True)

    def call(function: Any, *arguments: int | bytes | None) -> int:
        result: int = function(*(ctypes.c_long(one) if isinstance(one, int) else one for one in arguments))
        if result < 0:
            reason = os.strerror(ctypes.get_errno())
            sys.exit(
                f"your own scenario needs Linux 5.13 with Landlock enabled, to hide the secrets from it ({reason})"
            )
        return result

    python = (sysconfig.get_path("stdlib"), *site.getsitepackages(), str(Path(locust.__file__).parents[1]))
    rights = {path: READ_FILE | READ_DIR * Path(path).is_dir() for path in (*SYSTEM, *python, *files)}
    rights |= {os.devnull: READ_FILE | WRITE_FILE, str(Path(scenario).parent): READ_DIR}
    ruleset = call(libc.syscall, CREATE_RULESET, struct.pack("Q", ALL_RIGHTS), 8, 0)
    for path in filter(os.path.exists, rights):
        opened = os.open(path, os.O_PATH)
        call(libc.syscall, ADD_RULE, ruleset, 1, struct.pack("=Qi", rights[path], opened), 0)
        os.close(opened)
    call(libc.prctl, PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    call(libc.syscall, RESTRICT_SELF, ruleset, 0)


def allow_only(address: str, port: int) -> None:
    """Refuse all other connections, so that a link or a mistake in a scenario cannot reach the live shop."""

    def guard(connect: Any) -> Any:
        def connect_if_allowed(self: socket.socket, to: Any) -> Any:
            if tuple(to[:2]) != (address, port):
                raise PermissionError("a scenario may only request the shop's URL, with HttpUser")
            return connect(self, to)

        return connect_if_allowed

    for name in ("connect", "connect_ex"):
        setattr(socket.socket, name, guard(getattr(socket.socket, name)))


def redirect_requests(target: dict[str, Any], cache: Cache) -> None:
    """Send requests for the shop to the target as a load balancer would, through a model of its page cache."""
    shop, send = urlsplit(target["url"]), requests.adapters.HTTPAdapter.send

    def send_to_target(adapter: Any, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        url = urlsplit(str(request.url))
        if url.hostname != shop.hostname:
            raise requests.ConnectionError(f"{url.hostname} is not the shop, so it is not requested")
        is_cacheable, key = target["cache_ttl_s"] and is_anonymous(request, target["bypass"]), request.path_url
        until, response = cache.get(key, (0.0, None)) if is_cacheable else (0.0, None)
        if response is not None and time.monotonic() < until:
            response = copy.copy(response)
            response.is_cached = True  # type: ignore[attr-defined]
        else:
            sent = request.copy()
            sent.url = url._replace(scheme="http", netloc=f"{target['address']}:{target['port']}").geturl()
            sent.headers.update({"Host": shop.netloc, "X-Forwarded-Proto": shop.scheme, "Connection": "close"})
            if is_cacheable and is_mini_cart(request):  # WordPress lets only the cache keep it
                sent.headers.update({"User-Agent": "Desktop, for all", "Cookie": ""})
            response = send(adapter, sent, **options | {"timeout": options.get("timeout") or TIMEOUT_S, "proxies": {}})
            if is_cacheable and is_public(response) and response.content is not None:
                cache[key] = (time.monotonic() + target["cache_ttl_s"], copy.copy(response))
        response.url, response.request = str(request.url), request
        return response

    requests.adapters.HTTPAdapter.send = send_to_target  # type: ignore[method-assign, assignment]


def purge_for_order(cache: Cache, name: str, **_: Any) -> None:
    """An order purges its product's page. The model does not know which one that is, and any costs about as much."""
    if name == ORDER and cache:
        del cache[secrets.choice([*cache])]


def is_mini_cart(request: requests.PreparedRequest) -> bool:
    return "Referer" in request.headers and bool(MINI_CART.fullmatch(f"{request.method} {request.path_url}"))


def is_anonymous(request: requests.PreparedRequest, bypass: str) -> bool:
    url, cookies = urlsplit(str(request.url)), str(request.headers.get("Cookie", "")).split("; ")
    is_known = "Authorization" in request.headers or any(re.match(bypass, one, re.IGNORECASE) for one in cookies)
    is_page = request.method == "GET" and not (url.query or url.path.startswith(UNCACHED_PATHS))
    return (is_page or is_mini_cart(request)) and not is_known


def is_public(response: requests.Response) -> bool:
    headers = response.headers
    is_private = PRIVATE.search(headers.get("Cache-Control", "")) or PERSONAL.search(headers.get("Vary", ""))
    return response.status_code == requests.codes.ok and not is_private and "Set-Cookie" not in headers


class Statistics:
    """The requests that have ended since the last report."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.began, self.cpu_s, self.orders, self.write_ms = time.monotonic(), time.process_time(), 0, 0.0
        self.times_ms, self.errors = list[float](), Counter[str]()

    def add(self, request_type: str, name: str, response_time: float, exception: Any = None, **more: Any) -> None:
        # Static files are many and quick, and would hide slow pages. A theme may name one that does not exist.
        if name == STATIC or (exception is None and getattr(more.get("response"), "is_cached", False)):
            return
        self.times_ms.append(response_time or 0)
        self.write_ms += 0 if request_type == "GET" else response_time or 0
        self.orders += name == ORDER and exception is None
        if exception is not None:
            self.errors[f"{request_type} {name}: {str(exception) or type(exception).__name__}"[:200]] += 1

    def add_crash(self, exception: BaseException, **_: Any) -> None:
        """Count an exception that ends a task as a failed request: an error page may have caused it."""
        self.add("task", "failed", 0, describe(exception))

    def report(self, shoppers: int) -> dict[str, Any]:
        seconds, times = time.monotonic() - self.began, sorted(self.times_ms)
        stage = {
            "shoppers": shoppers, "seconds": seconds, "requests": len(times), "failed": self.errors.total(),
            "orders": self.orders, "p95_s": times[math.ceil(0.95 * len(times)) - 1] / 1000 if times else 0.0,
            "write_share": self.write_ms / (sum(times) or 1),
            "generator_cpu": (time.process_time() - self.cpu_s) / seconds,
            "errors": [text for text, _ in self.errors.most_common(3)],
        }  # fmt: skip
        self.reset()
        return stage


def describe(error: BaseException, with_text: bool = True) -> str:
    """Return an exception in one line, with the line of the scenario in which it happened. Its text may quote code."""
    if isinstance(error, SystemExit):
        return str(error.code)
    frames = [one for one in traceback.extract_tb(error.__traceback__) if one.filename == sys.argv[0]]
    return type(error).__name__ + f": {error}" * with_text + (f" (line {frames[-1].lineno})" if frames else "")


def start(target: dict[str, Any], statistics: Statistics) -> Environment:
    """Load the scenario. Its `init` listener may call sys.exit with the reason why it cannot run."""
    sys.argv[0] = target["scenario"]
    allow_only(target["address"], target["port"])
    redirect_requests(target, cache := Cache())
    if target["files"] is not None:
        confine(target["scenario"], target["files"])
    try:
        users = [*load_locustfile(target["scenario"])[0].values()]
    except Exception as error:
        sys.exit(describe(error, with_text=False))
    if not users or not all(issubclass(user, locust.HttpUser) for user in users):
        sys.exit("it must define user classes, and only subclasses of HttpUser")
    environment = Environment(user_classes=users, host=target["url"], events=locust.events)
    for user in users:
        user.host = target["url"]
    environment.static_ttl_s = min(target["cache_ttl_s"], STATIC_TTL_S)  # type: ignore[attr-defined]
    environment.events.request.add_listener(statistics.add)
    environment.events.request.add_listener(partial(purge_for_order, cache))
    environment.events.user_error.add_listener(statistics.add_crash)
    environment.events.init.fire(environment=environment, runner=environment.create_local_runner(), web_ui=None)
    return environment


def set_shoppers(environment: Environment, count: int) -> None:
    assert environment.runner
    environment.runner.start(count, max(1, abs(count - environment.runner.user_count) / ARRIVAL_S))


def main() -> None:
    replies, statistics, environment = os.fdopen(os.dup(1), "w"), Statistics(), None
    os.dup2(2, 1)  # a scenario may print
    for line in FileObjectPosix(0, "rb"):
        command, reply = json.loads(line), {}
        try:
            if environment is None:
                environment = start(command, statistics)
            elif "shoppers" in command:
                set_shoppers(environment, command["shoppers"])
            else:
                gevent.sleep(0)
                reply = statistics.report(environment.runner.target_user_count)  # type: ignore[union-attr]
        except (Exception, SystemExit) as error:
            reply = {"error": describe(error)}
        print(json.dumps(reply), file=replies, flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
