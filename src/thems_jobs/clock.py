"""Time and threads. A run takes its clock as an argument, like its clients, so that the simulation can replace it."""

import threading
import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from typing import Any, Protocol, TypeVar

T = TypeVar("T")


class Stopped(Exception):
    """A stop was requested before the call returned."""


class Clock(Protocol):
    """The time and thread operations that the runner uses."""

    def now(self) -> float:
        """Return the Unix time in seconds."""

    def submit(self, call: Callable[[], Any]) -> "Future[Any]":
        """Start a call in the thread pool."""

    def detach(self, call: Callable[[], T]) -> "Future[T]":
        """Start a call that may hang in its own thread, so that it cannot block the pool."""

    def wait(self, calls: Collection["Future[Any]"], timeout_s: float) -> None:
        """Block until one of the calls finishes, the timeout expires or a stop is requested."""

    def is_stopping(self) -> bool:
        """Return whether a stop has been requested."""

    def map_parallel(self, call: Callable[[Any], Any], arguments: Sequence[Any]) -> list[Any]:
        """Apply `call` to all arguments concurrently and return the results in order. For read-only calls."""


class SystemClock:
    """The real clock. Signal handlers call `stop`."""

    POLL_S = 0.2  # how soon a stop is noticed
    MAX_PARALLEL = 256  # concurrent calls; probing an unused IP address takes two seconds

    def __init__(self, workers: int = 16) -> None:
        self._threads = ThreadPoolExecutor(max_workers=workers, thread_name_prefix="step")
        self._stop = threading.Event()

    def now(self) -> float:
        return time.time()

    def submit(self, call: Callable[[], Any]) -> "Future[Any]":
        return self._threads.submit(call)

    def detach(self, call: Callable[[], T]) -> "Future[T]":
        return run_detached(call)

    def wait(self, calls: Collection["Future[Any]"], timeout_s: float) -> None:
        was_stopping, end = self.is_stopping(), time.monotonic() + timeout_s
        while (left := end - time.monotonic()) > 0 and self.is_stopping() == was_stopping:
            if not calls:
                time.sleep(min(left, self.POLL_S))
            elif wait(calls, timeout=min(left, self.POLL_S), return_when=FIRST_COMPLETED).done:
                return

    def is_stopping(self) -> bool:
        return self._stop.is_set()

    def map_parallel(self, call: Callable[[Any], Any], arguments: Sequence[Any]) -> list[Any]:
        threads = ThreadPoolExecutor(max_workers=self.MAX_PARALLEL)
        try:
            return list(threads.map(call, arguments))
        finally:  # do not wait: a signal must end the process even while a call hangs
            threads.shutdown(wait=False, cancel_futures=True)

    def close(self) -> None:
        """Cancel pending calls without waiting for running ones."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def stop(self) -> None:
        """Request that every run on this clock starts no new step and ends."""
        self._stop.set()


def run_detached(call: Callable[[], T]) -> "Future[T]":
    """Start a call that may hang in its own thread, and return its future."""
    future: Future[T] = Future()

    def work() -> None:
        try:
            future.set_result(call())
        except BaseException as error:  # passed to the caller, as a thread pool does
            future.set_exception(error)

    threading.Thread(target=work, name="detached").start()
    return future


def call_interruptibly(clock: Clock, call: Callable[[], T], meanwhile: Callable[[], None] = lambda: None) -> T:
    """Return the result of a call that may hang. `meanwhile` is called every second, and may raise.

    Raise Stopped if a stop is requested first.
    """
    if clock.is_stopping():
        raise Stopped
    future = clock.detach(call)
    while not future.done():
        meanwhile()
        clock.wait([future], 1.0)
        if clock.is_stopping() and not future.done():
            raise Stopped
    return future.result()
