"""The API clients for Zabbix and Telegram."""

import http.client
import json
import re
import ssl
import urllib.error
import urllib.request
from typing import Any

from thems_vm.monitoring.alerts.messages import THUMB

RETRY_S = 15.0  # unless the response gives retry_after

TLS = ssl.create_default_context()
TLS.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 would reject a CA without keyUsage


class Unavailable(Exception):
    """A temporary failure: no response, or an unusable one. `wait_s` is the delay before a retry."""

    def __init__(self, reason: str, wait_s: float = RETRY_S) -> None:
        super().__init__(reason)
        self.wait_s = wait_s


class Refused(Exception):
    """A permanent failure: Telegram or Zabbix rejected the request."""


def post(url: str, body: Any, headers: dict[str, str], timeout_s: float) -> tuple[int, Any]:
    """POST JSON and return (status, parsed body). Raise Unavailable, omitting the URL because it contains a secret."""
    data = json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json", **headers})
    try:
        with urllib.request.urlopen(request, timeout=timeout_s, context=TLS) as response:
            status, text = response.status, response.read()
    except urllib.error.HTTPError as error:
        with error:
            status, text = error.code, error.read()
    except (OSError, http.client.HTTPException) as error:
        reason = getattr(error, "reason", error)
        detail = reason if isinstance(reason, OSError) else type(error).__name__
        raise Unavailable(f"does not respond ({detail})") from None
    try:
        return status, json.loads(text)
    except ValueError:
        raise Unavailable(f"returned HTTP {status} without JSON") from None


class Zabbix:
    """A Zabbix API client."""

    def __init__(self, url: str, token: str) -> None:
        self.url, self.headers = url, {"Authorization": f"Bearer {token}"}

    def call(self, method: str, **parameters: Any) -> Any:
        body = {"jsonrpc": "2.0", "method": method, "params": parameters, "id": 1}
        status, reply = post(self.url, body, self.headers, 60)
        if status != 200 or not isinstance(reply, dict):
            raise Unavailable(f"returned HTTP {status}")
        if error := reply.get("error"):
            text = f"{error.get('message', '')} {error.get('data', '')}".strip()
            if error.get("code") == -32602:  # invalid parameters, or no permission
                raise Refused(text)
            raise Unavailable(text)
        if reply.get("result") is None:
            raise Unavailable(f"gives an unexpected response to {method}")
        return reply["result"]


class Telegram:
    """A Telegram bot in one chat. It follows the chat's new ID when a group is migrated to a supergroup."""

    def __init__(self, url: str, token: str, chat: str) -> None:
        self.chat, self.read_until = chat, 0
        self._url = f"{url.rstrip('/')}/bot{token}/" if re.fullmatch(r"\d+:[\w-]+", token) else ""

    def call(self, method: str, timeout_s: float = 30, **parameters: Any) -> Any:
        """Call a Bot API method. Raise Unavailable if a retry may help, otherwise Refused."""
        if not self._url:
            raise Unavailable("bot token is malformed: tokens from @BotFather look like 123456:ABC-def")
        status, reply = post(self._url + method, parameters, {}, timeout_s)
        if not isinstance(reply, dict) or (reply.get("ok") and reply.get("result") is None):
            raise Unavailable(f"gives an unexpected response to {method}")
        if status == 200 and reply.get("ok"):
            return reply["result"]
        text, more = str(reply.get("description", "")), reply.get("parameters") or {}
        if "migrate_to_chat_id" in more and parameters.get("chat_id") == self.chat:
            self.chat = str(more["migrate_to_chat_id"])
            print(f"The chat ID has changed to {self.chat}: update it in the platform file.", flush=True)
            return self.call(method, timeout_s, **{**parameters, "chat_id": self.chat})
        if status == 429:
            raise Unavailable("is rate-limiting the bot", float(more.get("retry_after", RETRY_S)))
        if status in (401, 404):
            raise Unavailable("rejects the bot token: get the correct one from @BotFather")
        if status == 403 or "chat not found" in text:
            raise Unavailable(f"does not let the bot write to chat {self.chat}: add it, or correct the ID ({text})")
        if status in (400, 409):
            raise Refused(text)
        raise Unavailable(f"returned HTTP {status} {text}".strip())

    def send(self, text: str, is_urgent: bool) -> int:
        """Send a plain-text message and return its ID."""
        sent = self.call(
            "sendMessage", chat_id=self.chat, text=text, disable_notification=not is_urgent,
            link_preview_options={"is_disabled": True},
        )  # fmt: skip
        return int(sent["message_id"])

    def poll_acks(self, wait_s: int) -> list[tuple[int, int, str]]:
        """Long-poll for updates; return (next offset, ID of the acknowledged message or 0, user name) for each."""
        updates = self.call(
            "getUpdates", wait_s + 30, offset=self.read_until, timeout=wait_s,
            allowed_updates=["message", "message_reaction"],
        )  # fmt: skip
        found = []
        for update in updates:
            number, message = int(update["update_id"]) + 1, 0
            reply = update.get("message_reaction") or update.get("message") or {}
            if THUMB in [reaction.get("emoji") for reaction in reply.get("new_reaction", ())]:
                message = reply["message_id"]
            elif str(reply.get("text", "")).startswith(THUMB):
                message = reply.get("reply_to_message", {}).get("message_id", 0)
            if str(reply.get("chat", {}).get("id")) != self.chat:
                message = 0
            user = reply.get("user") or reply.get("from") or reply.get("actor_chat") or {}
            found.append((number, message, user.get("first_name") or user.get("title") or "unknown user"))
        return found
