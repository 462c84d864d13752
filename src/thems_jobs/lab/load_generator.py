"""The load generator: concurrent keep-alive HTTP clients that record every failed request."""

import http
import http.client
import json
import math
import select
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from thems_jobs.lab.http_adapter import create_connection

SAMPLES_KEPT = 50  # failures recorded in detail
REDIRECTS = ("HTTP 301", "HTTP 308")
SERVED_BY = "X-Served-By"  # names the web server, if the web role sets this header


@dataclass(frozen=True)
class LoadProfile:
    """A group of `count` identical clients."""

    count: int
    url: str
    pause_s: float  # between a response and the next request
    timeout_s: float
    ca_file: Path | None = None  # the CA to trust for HTTPS


@dataclass
class _Second:
    requests: int = 0
    failed: int = 0
    slowest_ms: float = 0.0


@dataclass
class LoadStats:
    """The request statistics so far. All methods are thread-safe."""

    began: float = field(default_factory=time.monotonic)
    began_at: datetime = field(default_factory=lambda: datetime.now(UTC))
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _latencies_ms: dict[str, list[float]] = field(default_factory=dict)  # by url
    _failures: Counter[str] = field(default_factory=Counter)
    _samples: list[dict[str, Any]] = field(default_factory=list)
    _served_by: Counter[str] = field(default_factory=Counter)
    _seconds: dict[int, _Second] = field(default_factory=dict)

    def add(self, url: str, sent: float, failure: str | None, served_by: str | None) -> None:
        """Record a request that has just ended. `sent` is monotonic time; `failure` is None on success."""
        now = time.monotonic()
        latency_ms = (now - sent) * 1000
        with self._lock:
            second = self._seconds.setdefault(int(now - self.began), _Second())
            second.requests += 1
            second.slowest_ms = max(second.slowest_ms, latency_ms)
            if served_by is not None:
                self._served_by[served_by] += 1
            if failure is None:
                self._latencies_ms.setdefault(url, []).append(latency_ms)
                return
            second.failed += 1
            self._failures[failure] += 1
            if len(self._samples) < SAMPLES_KEPT:
                at_s = round(sent - self.began, 2)
                self._samples.append({"at_s": at_s, "url": url, "after_ms": round(latency_ms), "reason": failure})

    def summarize(self) -> dict[str, Any]:
        """Return the statistics as a JSON object: totals, failures by reason, latency by URL, a per-second timeline."""
        with self._lock:
            failed = self._failures.total()
            served = sum(len(latencies) for latencies in self._latencies_ms.values())
            return {
                "began_at": self.began_at.isoformat(timespec="milliseconds"),
                "seconds": round(time.monotonic() - self.began, 1),
                "requests": served + failed,
                "failed": failed,
                "failures": dict(self._failures),
                "failure_samples": list(self._samples),
                "latency_ms": {url: _percentiles(found) for url, found in self._latencies_ms.items()},
                "served_by": dict(sorted(self._served_by.items())),
                "timeline": [
                    {"second": number, "requests": s.requests, "failed": s.failed, "slowest_ms": round(s.slowest_ms)}
                    for number, s in sorted(self._seconds.items())
                ],
            }


def format_load_summary(summary: dict[str, Any]) -> list[str]:
    """Format the result of LoadStats.summarize() as lines for the terminal, with the totals last."""
    lines = [
        f"{url}: {found['count']:,} responses, median {found['p50']:,.0f} ms, 95th percentile "
        f"{found['p95']:,.0f} ms, maximum {found['max']:,.0f} ms"
        for url, found in summary["latency_ms"].items()
    ]
    lines += [f"{times:,} times: {reason}" for reason, times in summary["failures"].items()]
    return [*lines, f"{summary['requests']:,} requests in {summary['seconds']:.0f} s, {summary['failed']:,} failed."]


def generate_load(
    profiles: list[LoadProfile], stop: threading.Event, report: Path | None, every_s: float = 1.0
) -> dict[str, Any]:
    """Send requests until `stop` is set, wait for those in flight, and return the summary.

    If `report` is given, that JSON file is replaced atomically every `every_s` seconds.
    """
    stats = LoadStats()
    threads = [
        threading.Thread(target=_run_client, args=(profile, number / profile.count, stop, stats), daemon=True)
        for profile in profiles
        for number in range(profile.count)
    ]
    for thread in threads:
        thread.start()
    while not stop.wait(every_s):
        _write(report, stats.summarize())
    for thread in threads:
        thread.join()
    summary = stats.summarize()
    _write(report, summary)
    return summary


def _run_client(profile: LoadProfile, fraction: float, stop: threading.Event, stats: LoadStats) -> None:
    """Request the URL repeatedly over one connection, reconnecting if the server closes it."""
    url = profile.url
    connection = create_connection(url, profile.timeout_s, profile.ca_file)
    stop.wait(fraction * profile.pause_s)  # stagger the clients
    while not stop.is_set():
        if connection.sock is not None and select.select([connection.sock], [], [], 0)[0]:
            connection.close()  # the server closed the idle connection, which is not a failure
        sent = time.monotonic()
        failure, headers = _request(connection, url)
        if failure in REDIRECTS and (secure := headers.get("Location", "")).startswith("https:"):  # as all browsers do
            connection.close()
            url, connection = secure, create_connection(secure, profile.timeout_s, profile.ca_file)
            continue
        if failure is not None:
            connection.close()
        stats.add(url, sent, failure, headers.get(SERVED_BY))
        stop.wait(profile.pause_s)
    connection.close()


def _request(connection: http.client.HTTPConnection, url: str) -> tuple[str | None, http.client.HTTPMessage]:
    """Request the URL. Return the reason for failure (None on success) and the response headers."""
    parts = urlsplit(url)
    target = f"{parts.path or '/'}{f'?{parts.query}' if parts.query else ''}"
    try:
        connection.request("GET", target, headers={"Host": parts.netloc, "User-Agent": "thems-jobs-visitor"})
        response = connection.getresponse()
        response.read()
    except TimeoutError:
        return "timed out", http.client.HTTPMessage()
    except ConnectionRefusedError:
        return "connection refused", http.client.HTTPMessage()
    except http.client.IncompleteRead:
        return "connection closed during the response", http.client.HTTPMessage()
    except (http.client.RemoteDisconnected, ConnectionError):
        return "connection closed before the response", http.client.HTTPMessage()
    except (OSError, http.client.HTTPException) as error:
        return f"{type(error).__name__}: {error}", http.client.HTTPMessage()
    return None if response.status == http.HTTPStatus.OK else f"HTTP {response.status}", response.headers


def _percentiles(latencies: list[float]) -> dict[str, float]:
    """Return count, p50, p95 and max of a non-empty list."""
    ordered = sorted(latencies)

    def at(fraction: float) -> float:
        return round(ordered[max(math.ceil(fraction * len(ordered)) - 1, 0)], 1)

    return {"count": len(ordered), "p50": at(0.5), "p95": at(0.95), "max": at(1.0)}


def _write(report: Path | None, summary: dict[str, Any]) -> None:
    if report is not None:
        partial = report.with_name(f".{report.name}.partial")
        partial.write_text(json.dumps(summary, indent=1) + "\n")
        partial.rename(report)
