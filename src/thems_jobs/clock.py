"""Time and threads. A run gets these as an argument, like its clients, so that the simulation can replace them."""

import threading
import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from typing import Any, Protocol, TypeVar

T = TypeVar("T")


class Stopped(Exception):
    """There was a request to stop before the answer came."""


class Clock(Protocol):
    """What the runner needs from a clock."""

    def now(self) -> float:
        """Return the time in unix seconds."""

    def submit(self, call: Callable[[], Any]) -> "Future[Any]":
        """Start a call in another thread."""

    def detach(self, call: Callable[[], T]) -> "Future[T]":
        """Start a call that may hang in a thread of its own, so that nothing has to wait for it."""

    def wait(self, calls: Collection["Future[Any]"], timeout_s: float) -> None:
        """Return once one of the calls has ended, the time is up, or there is a request to stop."""

    def is_stopping(self) -> bool:
        """True once there is a request to stop."""

    def map_parallel(self, call: Callable[[Any], Any], arguments: Sequence[Any]) -> list[Any]:
        """Return the result of a call for each argument, all at the same time. Only for reading, never for changes."""


class SystemClock:
    """The machine's own clock; `stop` is what a signal calls."""

    POLL_S = 0.2  # how soon a stop is noticed
    MAX_PARALLEL = 256  # calls at the same time; one for an unused address takes two seconds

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
        finally:  # so that a signal can end us while an address hangs
            threads.shutdown(wait=False, cancel_futures=True)

    def close(self) -> None:
        """Start no more calls, and do not wait for those under way."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def stop(self) -> None:
        """Tell every run on this clock to start nothing new and to end."""
        self._stop.set()


def run_detached(call: Callable[[], T]) -> "Future[T]":
    """Start a call that may hang in a thread of its own, so that nothing has to wait for it."""
    future: Future[T] = Future()

    def work() -> None:
        try:
            future.set_result(call())
        except BaseException as error:  # kept for the caller, as a thread pool would
            future.set_exception(error)

    threading.Thread(target=work, name="detached").start()
    return future


def call_interruptibly(clock: Clock, question: Callable[[], T], meanwhile: Callable[[], None] = lambda: None) -> T:
    """Given a question that may hang, return its answer; `meanwhile` is called every second, and may raise.

    Raise Stopped on a request to stop before there is an answer.
    """
    if clock.is_stopping():
        raise Stopped
    answer = clock.detach(question)
    while not answer.done():
        meanwhile()
        clock.wait([answer], 1.0)
        if clock.is_stopping() and not answer.done():
            raise Stopped
    return answer.result()
