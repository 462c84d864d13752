"""A fake PayU: it implements REST API 2.1, checks its field rules, signs notifications and injects faults on request.

Its state changes are a reading of PayU's documentation. They were never compared with the real sandbox.
"""

import hashlib
import html
import json
import re
import secrets
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlencode, urlsplit

import requests

from tests.payu import field_rules

HASHES = {"MD5": "md5", "SHA-1": "sha1", "SHA-256": "sha256", "SHA-384": "sha384", "SHA-512": "sha512"}
# Payment methods: code, English and Polish name, limits in hundredths, and the only currency ("" for all).
METHODS = [
    ("c", "Card", "Płatność kartą", 5, 99999999, ""), ("jp", "Apple Pay", "Apple Pay", 5, 99999999, ""),
    ("ap", "Google Pay", "Google Pay", 5, 99999999, ""), ("blik", "BLIK", "BLIK", 1, 5000000, "PLN"),
    ("m", "mBank", "mTransfer", 37, 99999999, "PLN"), ("p", "PKO BP", "Płacę z iPKO", 37, 99999999, "PLN"),
    ("w", "Erste", "Przelew24", 37, 99999999, "PLN"), ("ai", "PayU Instalments", "Raty PayU", 10000, 5000000, "PLN"),
    ("dpp", "PayPo", "PayPo", 1000, 300000, "PLN"), ("dpkl", "Klarna", "Klarna", 10000, 850000, "PLN"),
]  # fmt: skip
LOGO = (
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 96 32"><rect width="96" height="32" rx="4" fill="#dde"/>'
    '<text x="48" y="21" text-anchor="middle" font-family="sans-serif" font-size="14">logo</text></svg>'
)
NOW = "2026-12-23T12:00:00.000+01:00"
FINAL = ("COMPLETED", "CANCELED")
SUCCESS = {"status": {"statusCode": "SUCCESS"}}
Answer = tuple[int, dict[str, str], bytes]


@dataclass
class PointOfSale:
    """A point of sale as PayU's panel shows it. `collects` means that payments are captured automatically.

    Partial captures need an agreement with PayU. `disabled` has the codes of methods that are out of service.
    """

    id: str
    currency: str
    second_key: str = field(default_factory=lambda: secrets.token_hex(16))
    client_secret: str = field(default_factory=lambda: secrets.token_hex(16))
    collects: bool = True
    algorithm: str = "MD5"
    captures_partly: bool = True
    disabled: set[str] = field(default_factory=set)


@dataclass
class PayU:
    """The state of the fake. Each request consumes one of `faults`, or the first of `aimed` whose call it is.

    A request is not carried out if it is `broken` (503) or `refused` (400). It is carried out if it is `slow`, `lost`
    (no response) or `late` (504). `expired` invalidates all tokens.
    """

    url: str = ""
    points_of_sale: dict[str, PointOfSale] = field(default_factory=dict)
    orders: dict[str, dict[str, Any]] = field(default_factory=dict)
    refunds: dict[str, list[dict[str, str]]] = field(default_factory=dict)
    tokens: dict[str, str] = field(default_factory=dict)  # OAuth token: ID of its point of sale
    faults: list[str] = field(default_factory=list)
    aimed: list[tuple[str, str]] = field(default_factory=list)  # (pattern of "METHOD path", fault)
    violations: list[str] = field(default_factory=list)  # of the field rules
    captured: dict[str, int] = field(default_factory=dict)  # hundredths, by order ID; no response shows them
    unsent: list[tuple[str, bytes]] = field(default_factory=list)  # (order ID, body), while `notifies` is off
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

    # --- order events -------------------------------------------------------------------------------------------------

    def newest(self) -> dict[str, Any]:
        """Return the order that was created last."""
        return [*self.orders.values()][-1]

    def pay(self, order_id: str) -> None:
        """Pay an order. The payment is captured or held, depending on the point of sale."""
        collects = self.points_of_sale[self.orders[order_id]["merchantPosId"]].collects
        self.become(order_id, "COMPLETED" if collects else "WAITING_FOR_CONFIRMATION")

    def become(self, order_id: str, status: str) -> None:
        """Set the status of an order and notify the shop."""
        self._set_status(order_id, status)
        if self.notifies:
            self.notify(order_id)

    def count_paid_back(self, order_id: str) -> int:
        """Return the sum of an order's refunds that were not cancelled, in hundredths."""
        return sum(int(one["amount"]) for one in self.refunds.get(order_id, []) if one["status"] != "CANCELED")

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
        return self.deliver(order_id, self.notification(order_id, **changed))

    def deliver(self, order_id: str, body: bytes) -> int:
        """Sign a notification about an order, send it and return the shop's HTTP status."""
        order = self.orders[order_id]
        return self.send(order["notifyUrl"], body, self.signed(order["merchantPosId"], body))

    def refund_in_panel(self, order_id: str, amount: int, reason: str = "A scratch") -> dict[str, str]:
        """Refund a payment as if from PayU's panel."""
        refund = self._add_refund(order_id, {"amount": str(amount), "description": reason})
        self.end_refund(order_id, refund)
        return refund

    def end_refund(self, order_id: str, refund: dict[str, str], status: str = "FINALIZED") -> int:
        """Set the final status of a refund, notify the shop and return its HTTP status (0 if unsent)."""
        refund["status"] = status
        order = self.orders[order_id]
        base = {key: refund[key] for key in ("refundId", "amount", "currencyCode", "status", "statusDateTime")}
        data = {"orderId": order_id, "extOrderId": order["extOrderId"],
                "refund": {**base, "reason": "refund", "reasonDescription": refund["description"]}}  # fmt: skip
        if not self.notifies:
            self.unsent.append((order_id, json.dumps(data).encode()))
            return 0
        return self.deliver(order_id, json.dumps(data).encode())

    def send(self, url: str, body: bytes, headers: dict[str, str]) -> int:
        """POST a body to the shop. Record and return the HTTP status."""
        status = requests.post(url, body, headers=headers, timeout=60, allow_redirects=False).status_code
        self.answers.append(status)
        return status

    # --- REST API -----------------------------------------------------------------------------------------------------

    def take_fault(self, call: str) -> str:
        """Return the fault for a request such as "POST /api/v2_1/orders", or ""."""
        for aim in self.aimed:
            if re.fullmatch(aim[0], call):
                self.aimed.remove(aim)
                return aim[1]
        return self.faults.pop(0) if self.faults else ""

    def answer(self, method: str, url: str, headers: Any, body: bytes, fault: str) -> Answer:
        """Handle an API request. Return (status, headers, body)."""
        _, _, path, query, _ = urlsplit(url)
        if self.is_down or fault == "broken":
            return 503, {}, b"<html>Service Temporarily Unavailable</html>"
        if fault == "refused":
            return _refusal(400, "OPENPAYU_BUSINESS_ERROR", "Lack of funds in account", "NO_BALANCE")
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
        if wrong := _check_fields(method, parts[-1], headers, body):
            self.violations += wrong
            return _refusal(400, "ERROR_VALUE_INVALID", wrong[0])
        if parts == ["paymethods"]:
            return self._list_methods(pos, query)
        with self._lock:
            if parts == ["orders"] and method == "POST":
                return self._create(pos, json.loads(body))
            order = self.orders.get(parts[1])
            if order is None or order["merchantPosId"] != pos.id:
                return _refusal(404, "DATA_NOT_FOUND")
            return self._about(order, method, parts[2:], json.loads(body or "{}"))

    def _list_methods(self, pos: PointOfSale, query: str = "") -> Answer:
        methods = [
            {"value": code, "name": polish if query == "lang=pl" else name, "minAmount": least, "maxAmount": most,
             "status": "TEMPORARY_DISABLED" if code in pos.disabled else "ENABLED",
             "brandImageUrl": f"{self.url}/logos/{code}.svg"}
            for code, name, polish, least, most, currency in METHODS if currency in ("", pos.currency)
        ]  # fmt: skip
        return _json(200, {"payByLinks": methods, **SUCCESS})

    def _authorize(self, headers: Any, form: dict[str, list[str]]) -> Answer:
        pos = self.points_of_sale.get(form.get("client_id", [""])[0])
        is_form = headers.get("Content-Type", "").startswith("application/x-www-form-urlencoded")
        if not is_form or pos is None or form.get("client_secret") != [pos.client_secret]:
            return _json(401, {"error": "invalid_client", "error_description": "Bad client credentials"})
        token = secrets.token_hex(16)
        self.tokens[token] = pos.id
        data = {"access_token": token, "token_type": "bearer", "expires_in": 43199, "grant_type": "client_credentials"}
        return _json(200, data)

    def _create(self, pos: PointOfSale, order: dict[str, Any]) -> Answer:
        if order["merchantPosId"] != pos.id:
            return _refusal(403, "ERROR_VALUE_INVALID", "Permission denied for given action")
        if order["currencyCode"] != pos.currency:
            return _refusal(400, "ERROR_VALUE_INVALID", "The currency is not that of the point of sale")
        offered = [
            one["value"] for one in json.loads(self._list_methods(pos)[2])["payByLinks"]
            if one["status"] == "ENABLED" and one["minAmount"] <= int(order["totalAmount"]) <= one["maxAmount"]
        ]  # fmt: skip
        if "payMethods" in order and order["payMethods"]["payMethod"]["value"] not in offered:
            return _refusal(400, "ERROR_VALUE_INVALID", "The payment method is not available")
        if any(known["extOrderId"] == order["extOrderId"] for known in self.orders.values()):
            return _refusal(400, "ERROR_ORDER_NOT_UNIQUE")
        order_id = f"{secrets.token_hex(5).upper()}{time.strftime('%y%m%d')}GUEST000P01"
        created = datetime.now(timezone(timedelta(hours=1))).isoformat(timespec="milliseconds")
        self.orders[order_id] = {**order, "orderId": order_id, "status": "NEW", "orderCreateDate": created}
        page = f"{self.url}/pay/?{urlencode({'orderId': order_id, 'token': secrets.token_hex(8)})}"
        data = {"redirectUri": page, "orderId": order_id, "extOrderId": order["extOrderId"], **SUCCESS}
        status, headers, text = _json(302, data)
        return status, {**headers, "Location": page}, text

    def _about(self, order: dict[str, Any], method: str, rest: list[str], body: dict[str, Any]) -> Answer:
        if method == "GET" and not rest:
            data = {key: value for key, value in order.items() if key != "continueUrl"}
            return _json(200, {"orders": [data], **SUCCESS})
        if method == "DELETE" and not rest:
            if order["status"] in FINAL:
                return _refusal(400, "ERROR_VALUE_INVALID", "order is final")
            self._later(order["orderId"], "CANCELED")
            return _json(200, {"orderId": order["orderId"], "extOrderId": order["extOrderId"], **SUCCESS})
        if method == "GET" and rest == ["refunds"]:
            known = self.refunds.get(order["orderId"])
            return _json(200, known) if known else _refusal(404, "DATA_NOT_FOUND")
        if method == "POST" and rest == ["captures"]:
            return self._capture(order, body)
        if method == "POST" and rest == ["refunds"]:
            return self._refund(order, body["refund"])
        return _refusal(404, "DATA_NOT_FOUND")

    def _capture(self, order: dict[str, Any], part: dict[str, str]) -> Answer:
        if order["status"] != "WAITING_FOR_CONFIRMATION":
            return _refusal(400, "ERROR_VALUE_INVALID", "nothing to capture")
        if part:
            is_less = 0 < int(part["amount"]) < int(order["totalAmount"])
            if not is_less or not self.points_of_sale[order["merchantPosId"]].captures_partly:
                return _refusal(400, "ERROR_VALUE_INVALID", "partial capture is not allowed")
            self.captured[order["orderId"]] = int(part["amount"])
        self._later(order["orderId"], "COMPLETED")
        return _json(200, SUCCESS)

    def _refund(self, order: dict[str, Any], request: dict[str, str]) -> Answer:
        """Create a refund. The same request again returns the same refund."""
        order_id, key = order["orderId"], request.get("extRefundId")
        refund = next((one for one in self.refunds.get(order_id, []) if key and one.get("extRefundId") == key), None)
        if refund and not request.items() <= refund.items():
            return _refusal(400, "OPENPAYU_BUSINESS_ERROR", "another request", "REFUND_IDEMPOTENCY_MISMATCH")
        left = self.captured.get(order_id, 0) - self.count_paid_back(order_id)
        if not refund and not 0 < int(request.get("amount", left)) <= left:
            return _refusal(400, "OPENPAYU_ERROR_VALUE_INVALID", "more than is left", "AMOUNT_TO_BIG")
        refund = refund or self._add_refund(order_id, {"amount": str(left), **request})
        return _json(200, {"orderId": order_id, "refund": refund, **SUCCESS})

    def _add_refund(self, order_id: str, request: dict[str, str]) -> dict[str, str]:
        refund = {"refundId": str(secrets.randbelow(10**9)), "currencyCode": self.orders[order_id]["currencyCode"],
                  "status": "PENDING", "statusDateTime": NOW, **request}  # fmt: skip
        self.refunds.setdefault(order_id, []).append(refund)
        return refund

    def _later(self, order_id: str, status: str) -> None:
        """Set a status and notify in the background, so that the notification races with the API response."""
        self._set_status(order_id, status)
        if self.notifies and "notifyUrl" in self.orders[order_id]:
            self.notifiers.append(threading.Thread(target=self.notify, args=[order_id]))
            self.notifiers[-1].start()

    def _set_status(self, order_id: str, status: str) -> None:
        with self._lock:
            self.orders[order_id]["status"] = status
            if status == "COMPLETED":
                self.captured.setdefault(order_id, int(self.orders[order_id]["totalAmount"]))
            if not self.notifies:
                self.unsent.append((order_id, self.notification(order_id)))

    # --- payment page -------------------------------------------------------------------------------------------------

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


def _check_fields(method: str, resource: str, headers: Any, body: bytes) -> list[str]:
    """Return what is wrong with an API request."""
    rules = {"orders": field_rules.ORDER, "refunds": field_rules.REFUND}
    rule = field_rules.PARTIAL_CAPTURE if resource == "captures" and body else rules.get(resource)
    if headers.get("Content-Type") != "application/json":
        return ["Content-Type"]
    if method != "POST" or rule is None:
        return ["the body"] if body else []
    return [*field_rules.find_violations(json.loads(body), rule)]


def _json(status: int, data: object) -> Answer:
    return status, {"Content-Type": "application/json;charset=UTF-8"}, json.dumps(data).encode()


def _refusal(status: int, word: str, more: str = "", literal: str = "") -> Answer:
    codes = {"statusCode": word, "severity": "ERROR", **({"codeLiteral": literal} if literal else {})}
    return _json(status, {"status": {**codes, "statusDesc": more}})


@contextmanager
def payu_server(address: str = "127.0.0.1", port: int = 0) -> Iterator[PayU]:
    """Run the fake at this address. Port 0 is a free one."""
    world = PayU()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True  # otherwise each body waits 40 ms for a delayed ACK

        def _do(self) -> None:
            parts = urlsplit(self.path)
            body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            if parts.path == "/pay/":
                status, headers, text = world.page(self.command, parse_qs(parts.query) | parse_qs(body.decode()))
            elif parts.path.startswith("/logos/"):
                status, headers, text = 200, {"Content-Type": "image/svg+xml"}, LOGO.encode()
            else:
                world.asked.append(call := f"{self.command} {parts.path}")
                fault = world.take_fault(call)
                status, headers, text = world.answer(self.command, self.path, self.headers, body, fault)
                if fault == "lost":
                    self.close_connection = True
                    return
                if fault == "late":
                    status, headers, text = 504, {}, b"<html>Gateway Timeout</html>"
            self.send_response(status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        do_GET = do_POST = do_DELETE = _do  # noqa: N815

        def log_message(self, *_: object) -> None:
            """Keep the test's output readable."""

    with ThreadingHTTPServer((address, port), Handler) as server:
        world.url = f"http://{address}:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield world
        server.shutdown()
