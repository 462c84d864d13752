"""A fake PayU: it implements REST API 2.1, signs notifications and injects faults on request."""

import hashlib
import html
import json
import secrets
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlencode, urlsplit

import requests

HASHES = {"MD5": "md5", "SHA-1": "sha1", "SHA-256": "sha256", "SHA-384": "sha384", "SHA-512": "sha512"}
NEEDED = ("customerIp", "merchantPosId", "description", "currencyCode", "totalAmount", "products")
NOW = "2026-12-23T12:00:00.000+01:00"
FINAL = ("COMPLETED", "CANCELED")
SUCCESS = {"status": {"statusCode": "SUCCESS"}}
Answer = tuple[int, dict[str, str], bytes]


@dataclass
class PointOfSale:
    """A point of sale as PayU's panel shows it. `collects` means that payments are captured automatically."""

    id: str
    currency: str
    second_key: str = field(default_factory=lambda: secrets.token_hex(16))
    client_secret: str = field(default_factory=lambda: secrets.token_hex(16))
    collects: bool = True
    algorithm: str = "MD5"


@dataclass
class PayU:
    """The state of the fake. Each request consumes one of `faults`: slow, broken, lost or expired."""

    url: str = ""
    points_of_sale: dict[str, PointOfSale] = field(default_factory=dict)
    orders: dict[str, dict[str, Any]] = field(default_factory=dict)
    refunds: dict[str, list[dict[str, str]]] = field(default_factory=dict)
    tokens: dict[str, str] = field(default_factory=dict)  # OAuth token: ID of its point of sale
    faults: list[str] = field(default_factory=list)
    asked: list[str] = field(default_factory=list)
    answers: list[int] = field(default_factory=list)  # the shop's HTTP statuses for notifications
    notifies: bool = True
    is_down: bool = False
    notifiers: list[threading.Thread] = field(default_factory=list)  # notifications in flight
    _lock: threading.RLock = field(default_factory=threading.RLock)

    def open(self, pos_id: str, currency: str, **how: Any) -> PointOfSale:
        """Create a point of sale."""
        self.points_of_sale[pos_id] = PointOfSale(pos_id, currency, **how)
        return self.points_of_sale[pos_id]

    # --- order events --------- ---------------------------------------------------------------------------------------

    def newest(self) -> dict[str, Any]:
        """Return the order that was created last."""
        return [*self.orders.values()][-1]

    def pay(self, order_id: str) -> None:
        """Pay an order. The payment is captured or held, depending on the point of sale."""
        collects = self.points_of_sale[self.orders[order_id]["merchantPosId"]].collects
        self.become(order_id, "COMPLETED" if collects else "WAITING_FOR_CONFIRMATION")

    def become(self, order_id: str, status: str) -> None:
        """Set the status of an order and notify the shop."""
        with self._lock:
            self.orders[order_id]["status"] = status
        if self.notifies:
            self.notify(order_id)

    def notification(self, order_id: str, **changed: Any) -> bytes:
        """Return the body of a notification. `changed` overrides fields of the order."""
        order = {key: value for key, value in self.orders[order_id].items() if key != "continueUrl"}
        data = {"order": {**order, **changed}, "localReceiptDateTime": NOW,
                "properties": [{"name": "PAYMENT_ID", "value": "151471228"}]}  # fmt: skip
        return json.dumps(data, indent=2).encode()

    def signed(self, pos_id: str, body: bytes, algorithm: str = "") -> dict[str, str]:
        """Return the signature headers for a body."""
        pos = self.points_of_sale[pos_id]
        algorithm = algorithm or pos.algorithm
        digest = hashlib.new(HASHES[algorithm], body + pos.second_key.encode()).hexdigest()
        header = f"sender=checkout;signature={digest};algorithm={algorithm};content=DOCUMENT"
        return {"OpenPayu-Signature": header, "X-OpenPayU-Signature": header, "Content-Type": "application/json"}

    def notify(self, order_id: str, **changed: Any) -> int:
        """Notify the shop about an order and return its HTTP status. The real PayU retries until it is 200."""
        order, body = self.orders[order_id], self.notification(order_id, **changed)
        return self.send(order["notifyUrl"], body, self.signed(order["merchantPosId"], body))

    def refund_in_panel(self, order_id: str, amount: int, reason: str = "A scratch") -> dict[str, str]:
        """Refund a payment as if from PayU's panel."""
        refund = self._add_refund(order_id, {"amount": str(amount), "description": reason})
        self.end_refund(order_id, refund)
        return refund

    def end_refund(self, order_id: str, refund: dict[str, str], status: str = "FINALIZED") -> int:
        """Set the final status of a refund, notify the shop and return its HTTP status."""
        refund["status"] = status
        order = self.orders[order_id]
        base = {key: refund[key] for key in ("refundId", "amount", "currencyCode", "status", "statusDateTime")}
        data = {"orderId": order_id, "extOrderId": order["extOrderId"],
                "refund": {**base, "reason": "refund", "reasonDescription": refund["description"]}}  # fmt: skip
        body = json.dumps(data).encode()
        return self.send(order["notifyUrl"], body, self.signed(order["merchantPosId"], body))

    def send(self, url: str, body: bytes, headers: dict[str, str]) -> int:
        """POST a body to the shop. Record and return the HTTP status."""
        status = requests.post(url, body, headers=headers, timeout=60, allow_redirects=False).status_code
        self.answers.append(status)
        return status

    # --- REST API ---- ------------------------------------------------------------------------------------------------

    def answer(self, method: str, path: str, headers: Any, body: bytes) -> Answer:
        """Handle an API request. Return (status, headers, body)."""
        fault = self.faults.pop(0) if self.faults else ""
        if self.is_down or fault == "broken":
            return 503, {}, b"<html>Service Temporarily Unavailable</html>"
        if fault == "slow":
            time.sleep(12)
        if fault == "expired":
            self.tokens.clear()
        if path == "/pl/standard/user/oauth/authorize":
            return self._authorize(headers, parse_qs(body.decode()))
        pos = self.points_of_sale.get(self.tokens.get(headers.get("Authorization", "").removeprefix("Bearer "), ""))
        if pos is None:
            return _refusal(401, "UNAUTHORIZED")
        parts = path.removeprefix("/api/v2_1/").split("/")
        if parts == ["paymethods"]:
            ways = [{"value": name.lower(), "name": name, "status": "ENABLED"} for name in ("BLIK", "Card")]
            return _json(200, {"payByLinks": ways, **SUCCESS})
        if parts == ["orders"] and method == "POST":
            return self._create(pos, body)
        order = self.orders.get(parts[1])
        if order is None or order["merchantPosId"] != pos.id:
            return _refusal(404, "DATA_NOT_FOUND")
        return self._about(order, method, parts[2:], body)

    def _authorize(self, headers: Any, form: dict[str, list[str]]) -> Answer:
        pos = self.points_of_sale.get(form.get("client_id", [""])[0])
        is_form = headers.get("Content-Type", "").startswith("application/x-www-form-urlencoded")
        if not is_form or pos is None or form.get("client_secret") != [pos.client_secret]:
            return _json(401, {"error": "invalid_client", "error_description": "Bad client credentials"})
        token = secrets.token_hex(16)
        self.tokens[token] = pos.id
        data = {"access_token": token, "token_type": "bearer", "expires_in": 43199, "grant_type": "client_credentials"}
        return _json(200, data)

    def _create(self, pos: PointOfSale, body: bytes) -> Answer:
        try:
            order = json.loads(body)
        except ValueError:
            return _refusal(400, "ERROR_SYNTAX")
        if missing := [name for name in NEEDED if not order.get(name)]:
            return _refusal(400, "ERROR_VALUE_MISSING", missing[0])
        is_theirs = (order["merchantPosId"], order["currencyCode"]) == (pos.id, pos.currency)
        if not is_theirs or not str(order["totalAmount"]).isdigit():
            return _refusal(400, "ERROR_VALUE_INVALID")
        with self._lock:
            if any(known["extOrderId"] == order["extOrderId"] for known in self.orders.values()):
                return _refusal(400, "ERROR_ORDER_NOT_UNIQUE")
            order_id = f"{secrets.token_hex(5).upper()}{time.strftime('%y%m%d')}GUEST000P01"
            self.orders[order_id] = {**order, "orderId": order_id, "status": "NEW", "orderCreateDate": NOW}
        page = f"{self.url}/pay/?{urlencode({'orderId': order_id, 'token': secrets.token_hex(8)})}"
        data = {"redirectUri": page, "orderId": order_id, "extOrderId": order["extOrderId"], **SUCCESS}
        status, headers, text = _json(302, data)
        return status, {**headers, "Location": page}, text

    def _about(self, order: dict[str, Any], method: str, rest: list[str], body: bytes) -> Answer:
        if method == "GET" and not rest:
            data = {key: value for key, value in order.items() if key != "continueUrl"}
            return _json(200, {"orders": [data], **SUCCESS})
        if method == "DELETE" and not rest:
            if order["status"] in FINAL:
                return _refusal(400, "ERROR_VALUE_INVALID", "order is final")
            self._later(order["orderId"], "CANCELED")
            return _json(200, {"orderId": order["orderId"], "extOrderId": order["extOrderId"], **SUCCESS})
        if method == "POST" and rest == ["captures"]:
            if order["status"] != "WAITING_FOR_CONFIRMATION":
                return _refusal(400, "ERROR_VALUE_INVALID", "nothing to capture")
            self._later(order["orderId"], "COMPLETED")
            return _json(200, SUCCESS)
        if method == "POST" and rest == ["refunds"]:
            request = json.loads(body)["refund"]
            before = self.refunds.get(order["orderId"], [])
            left = int(order["totalAmount"]) - sum(int(known["amount"]) for known in before)
            if order["status"] != "COMPLETED" or int(request.get("amount", left)) > left:
                return _refusal(400, "BUSINESS_ERROR", "more than is left")
            refund = self._add_refund(order["orderId"], {"amount": str(left), **request})
            return _json(200, {"orderId": order["orderId"], "refund": refund, **SUCCESS})
        return _refusal(404, "DATA_NOT_FOUND")

    def _add_refund(self, order_id: str, request: dict[str, str]) -> dict[str, str]:
        refund = {"refundId": str(secrets.randbelow(10**9)), "currencyCode": self.orders[order_id]["currencyCode"],
                  "status": "PENDING", "statusDateTime": NOW, **request}  # fmt: skip
        self.refunds.setdefault(order_id, []).append(refund)
        return refund

    def _later(self, order_id: str, status: str) -> None:
        """Set a status and notify in the background, so that the notification races with the API response."""
        with self._lock:
            self.orders[order_id]["status"] = status
        if self.notifies:
            self.notifiers.append(threading.Thread(target=self.notify, args=[order_id]))
            self.notifiers[-1].start()

    # --- payment page ------------ ------------------------------------------------------------------------------------

    def page(self, method: str, query: dict[str, list[str]]) -> Answer:
        """Render the payment page, or handle the button that the shopper pressed."""
        order = self.orders[query["orderId"][0]]
        if method == "GET":
            lines = "".join(f"<li>{html.escape(line['name'])}: {line['unitPrice']}</li>" for line in order["products"])
            text = (f"<!doctype html><title>PayU</title><h1>{html.escape(order['description'])}</h1><ul>{lines}</ul>"
                    f"<p>{order['totalAmount']} {order['currencyCode']}</p><form method=post>"
                    "<button name=do value=pay>Pay</button>"
                    "<button name=do value=leave>Leave</button></form>")  # fmt: skip
            return 200, {"Content-Type": "text/html; charset=utf-8"}, text.encode()
        back = order["continueUrl"]
        if query["do"] == ["pay"]:
            self.pay(order["orderId"])
        else:
            back += "&error=501"
        return 303, {"Location": back}, b""


def _json(status: int, data: dict[str, Any]) -> Answer:
    return status, {"Content-Type": "application/json;charset=UTF-8"}, json.dumps(data).encode()


def _refusal(status: int, word: str, more: str = "") -> Answer:
    return _json(status, {"status": {"statusCode": word, "severity": "ERROR", "statusDesc": more}})


@contextmanager
def payu_server() -> Iterator[PayU]:
    """Run the fake on a free loopback port."""
    world = PayU()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def _do(self) -> None:
            parts = urlsplit(self.path)
            body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            if parts.path == "/pay/":
                status, headers, text = world.page(self.command, parse_qs(parts.query) | parse_qs(body.decode()))
            else:
                world.asked.append(f"{self.command} {parts.path}")
                lost = world.faults[:1] == ["lost"]
                status, headers, text = world.answer(self.command, parts.path, self.headers, body)
                if lost:
                    self.close_connection = True
                    return
            self.send_response(status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        do_GET = do_POST = do_DELETE = _do  # noqa: N815

        def log_message(self, *_: object) -> None:
            """Keep the test's output readable."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        world.url = f"http://127.0.0.1:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield world
        server.shutdown()
