"""A seeded access log of one day in a fashion shop, and the figures that a report must find in it."""

import json
import math
import random
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

PRODUCTS = ("linen-dress", "wool-coat", "silk-scarf", "felt-hat", "leather-belt", "rain-jacket", "summer-skirt",
            "knit-vest",            "denim-shirt", "velvet-blazer", "p%C5%82aszcz-zimowy", "evening-gown")  # fmt: skip
PHONES = [f"Mozilla/5.0 (iPhone; CPU iPhone OS {v}_{m} like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) "
          f"Version/{v}.{m} Mobile/15E148 Safari/604.1" for v in (17, 18, 26) for m in range(6)]  # fmt: skip
COMPUTERS = [f"Mozilla/5.0 ({on}) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{v}.0.0.0 Safari/537.36"
             for on in ("Windows NT 10.0; Win64; x64", "Macintosh; Intel Mac OS X 10_15_7", "X11; Linux x86_64")
             for v in range(130, 144)]  # fmt: skip
BROWSERS = PHONES + COMPUTERS
FILES = (12, 4)  # static files requested with the first page, and with each later page
PROBES = ("/.env", "/wp-config.php.bak", "/phpmyadmin/index.php", "/.git/config")


@dataclass
class Truth:
    """The expected figures."""

    visitors: set[tuple[str, str]] = field(default_factory=set)
    orders: int = 0
    requests: int = 0
    failed: int = 0
    attacks: int = 0
    looked: dict[str, set[int]] = field(default_factory=dict)  # visitors' numbers by product


@dataclass
class BusyDay:
    """A day of traffic. `truth` is complete once `lines` is consumed. Half of the visitors come in the evening."""

    start: float  # unix seconds
    requests: int  # approximate
    seconds: int = 86_400
    seed: int = 1
    machines: int = 4
    truth: Truth = field(default_factory=Truth)

    def lines(self) -> Iterator[str]:
        """Return each request as one JSON document, as HAProxy logs it."""
        self._chance, number = random.Random(self.seed), 0
        while self.truth.requests < self.requests:
            kind = self._chance.random()
            if kind < 0.70:
                yield from self._visit(number)
                number += 1
            else:
                yield from self._robot() if kind < 0.96 else self._attack() if kind < 0.98 else self._staff()

    def _line(self, at: float, path: str, ip: str, agent: str, **more: Any) -> str:
        self.truth.requests += 1
        method = more.get("method", "GET")
        return json.dumps({
            "_time": f"{int((self.start + min(at, self.seconds - 1)) * 1000)}", "app": "request",
            "_msg": f"{method} {path}",
            "method": method, "path": path, "site": "shop.example.com", "ajax": "-", "referer": "https://shop.example.com/",
            "agent": agent, "robot": "-", "ip": ip, "server": "nginx", "status": 200, "ms": 3, "bytes": 24_000,
        } | more, separators=(",", ":"))  # fmt: skip

    def _at(self) -> float:
        """Return a moment of the day: few people come at night, most at about 20:00."""
        hour = self._chance.gauss(20, 2) if self._chance.random() < 0.5 else self._chance.gauss(14, 4)
        return hour % 24 / 24 * self.seconds

    def _built(self) -> dict[str, Any]:
        """Return the log fields of a page that PHP has rendered."""
        machine = f"shop-web-{self._chance.randint(1, self.machines)}"
        return {"server": machine, "ms": int(self._chance.lognormvariate(math.log(180), 0.6))}

    def _visit(self, number: int) -> Iterator[str]:
        """Yield the requests of a visitor who views some products. One in thirty places an order."""
        block, browser = divmod(number, len(BROWSERS))
        who = f"10.{block // 250}.{block % 250}.0", BROWSERS[browser]
        self.truth.visitors.add(who)
        at = self._at()
        yield self._line(at, "/", *who, **({} if self._chance.random() < 0.8 else self._built()))
        for step in range(self._chance.randint(1, 6)):
            product = PRODUCTS[min(int(self._chance.expovariate(0.4)), len(PRODUCTS) - 1)]
            self.truth.looked.setdefault(product, set()).add(number)
            at += self._chance.uniform(5, 60)
            broken = self._chance.random() < 0.0005
            self.truth.failed += broken
            yield self._line(at, f"/product/{product}/", *who, **self._built())
            if broken:
                yield self._line(at, f"/product/{product}/", *who, **self._built() | {"status": 503})
            for file in range(FILES[step > 0]):
                path = (
                    f"/wp-content/uploads/2026/12/{product}-{file}.jpg"
                    if file < 4
                    else f"/wp-includes/js/{file}.min.js"
                )
                yield self._line(at + self._chance.random(), path, *who)
        if number % 30 == 0:
            for path in ("/cart/", "/checkout/"):
                at += 40
                yield self._line(at, path, *who, **self._built() | {"ms": self._chance.randint(600, 1600)})
            yield self._line(at + 1, "/", *who, method="POST", ajax="checkout", **self._built())
            for _ in range(2):  # people reload it
                at += 20
                yield self._line(at, f"/checkout/order-received/{5000 + number}/", *who, **self._built())
            self.truth.orders += 1
            agent = {"ip": "185.68.12.0", "agent": "Java/17", "robot": "-", "method": "POST"}
            yield self._line(at, "/index.php", **agent, **self._built())  # the payment's notification

    def _robot(self) -> Iterator[str]:
        at, product = self._at(), self._chance.choice(PRODUCTS)
        agent = "Mozilla/5.0 (compatible; Googlebot/2.1; +http://www.google.com/bot.html)"
        for step in range(6):
            yield self._line(at + step, f"/product/{product}/", "66.249.66.0", agent, robot="1", **self._built())

    def _attack(self) -> Iterator[str]:
        """Yield the requests of a brute-force attack and a vulnerability scan, with a browser's User-Agent."""
        at, ip = self._at(), f"203.0.{self._chance.randint(0, 9)}.0"
        for step in range(10):
            yield self._line(at + step, "/wp-login.php", ip, BROWSERS[0], method="POST", **self._built())
        for path in PROBES:
            yield self._line(at + 20, path, ip, BROWSERS[0], **self._built() | {"status": 404})
        self.truth.attacks += 10 + len(PROBES)

    def _staff(self) -> Iterator[str]:
        at = self._at()
        for step in range(10):
            yield self._line(
                at + step, "/wp-admin/edit.php", "198.51.100.0", BROWSERS[-1], robot="staff", **self._built()
            )
        yield self._line(at + 12, "/", "198.51.100.0", BROWSERS[-1], robot="staff", **self._built())
