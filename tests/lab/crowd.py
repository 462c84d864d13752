"""Shoppers who click every ten seconds, and who wait in the waiting room as browsers do."""

import csv
import http.client
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from tests.lab.shop import Shop
from thems_jobs.lab.acme_server import get_root_certificate_path
from thems_jobs.lab.http_adapter import create_connection
from thems_jobs.lab.layout import BALANCERS
from thems_jobs.netns import use_network

VIP, STATS_PORT = BALANCERS[0], 8404
RELOAD_S = 10.0  # of waiting-room.html


@dataclass
class Crowd:
    """`statuses` counts the responses; 0 is none. Each 429 is ten seconds in the waiting room."""

    shop: Shop
    path: str
    statuses: Counter[int] = field(default_factory=Counter)
    done: threading.Event = field(default_factory=threading.Event)
    threads: list[threading.Thread] = field(default_factory=list)

    @property
    def waited_s(self) -> float:
        """Shopper-seconds in the waiting room."""
        return RELOAD_S * self.statuses[429]

    def grow_to(self, count: int, click_s: float = 10.0) -> None:
        """Add shoppers. Each makes its first click within `click_s`, so the rate of requests jumps at once."""
        while len(self.threads) < count:
            self.threads.append(threading.Thread(target=self._shop, args=(click_s,)))
            self.threads[-1].start()

    def _shop(self, click_s: float) -> None:
        url, ca_file = self.shop.layout.shop, get_root_certificate_path(self.shop.layout)
        headers = {"Host": urlsplit(url).netloc, "Accept": "text/html", "User-Agent": "Mozilla/5.0"}
        pause_s = random.uniform(0, click_s)
        with use_network(self.shop.layout.netns):
            while not self.done.wait(pause_s):
                status = 0
                try:
                    with closing(create_connection(url, 60, ca_file)) as connection:
                        connection.request("GET", self.path, headers=headers)
                        response = connection.getresponse()
                        response.read()
                    status = response.status
                    if cookie := response.getheader("Set-Cookie"):
                        headers["Cookie"] = cookie.partition(";")[0]
                except (OSError, http.client.HTTPException):
                    pass
                self.statuses[status] += 1
                pause_s = RELOAD_S if status == 429 else random.uniform(click_s / 2, 1.5 * click_s)


@contextmanager
def crowding(shop: Shop, path: str) -> Iterator[Crowd]:
    """Yield a crowd without shoppers, and stop them afterwards."""
    crowd = Crowd(shop, path)
    try:
        yield crowd
    finally:
        crowd.done.set()
        for thread in crowd.threads:
            thread.join()


def list_backends(shop: Shop) -> dict[str, int]:
    """Return the weight of each web server that the VIP holder reports up."""
    with use_network(shop.layout.netns), closing(http.client.HTTPConnection(VIP, STATS_PORT, timeout=30)) as connection:
        connection.request("GET", "/;csv")
        rows = csv.DictReader(connection.getresponse().read().decode().splitlines())
    servers = [row for row in rows if row["# pxname"] == "web" and row["svname"] != "BACKEND"]
    return {row["svname"]: int(row["weight"]) for row in servers if row["status"].startswith("UP")}


def measure_pages_s(shop: Shop, path: str, clients: int, seconds: float) -> float:
    """Return how many pages a second the shop serves to clients that never pause."""
    with crowding(shop, path) as crowd:
        crowd.grow_to(clients, click_s=0)
        time.sleep(seconds / 3)
        before = crowd.statuses[200]
        time.sleep(seconds)
        return (crowd.statuses[200] - before) / seconds
