"""A fake Telegram Bot API with one bot in one group. Its restrictions and error texts come from the source code of
Telegram's Bot API server."""

import json
import re
import threading
import time
from collections import deque
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlsplit

TOKEN = "123456:AAF-a_secret"  # noqa: S105 (of the fake bot)
CHAT, SUPERGROUP = -4001, -1001234567890
BOT = {"id": 123456, "is_bot": True, "first_name": "Watch", "username": "watch_bot"}
LONGEST = 4096  # characters
A_MINUTE, A_SECOND = 20, 1  # rate limits for messages to a group
HTML_TAGS = {
    "b", "strong", "i", "em", "u", "ins", "s", "strike", "del", "span", "tg-spoiler", "a", "code", "pre", "blockquote",
}  # fmt: skip


class Failed(Exception):
    """An error response."""

    def __init__(self, status: int, text: str, **parameters: int) -> None:
        super().__init__(text)
        self.status, self.parameters = status, parameters


class Message(NamedTuple):
    """A delivered message. `rings` is false for a silent notification."""

    number: int
    text: str
    rings: bool
    at: float


class Telegram:
    """The server and the group's state.

    `minute_s` shortens the rate limit window for tests. Each message is appended to `chat_file` as a line of JSON.
    """

    def __init__(
        self, minute_s: float = 60.0, host: str = "127.0.0.1", port: int = 0, chat_file: Path | None = None
    ) -> None:
        self.minute_s, self._chat_file = minute_s, chat_file
        self.messages, self.refused = list[Message](), list[str]()
        self.away = 0  # 500 or more: respond with that status; -1: close the connection
        self.status = "administrator"  # the bot's, in the group
        self.chat, self.webhook = CHAT, False
        self._updates, self._next, self._allowed = deque[dict[str, Any]](), 7000, {"message"}
        self._sent, self._wait_until = deque[float](), 0.0
        self._polling, self._lock = 0, threading.Condition()
        telegram = self

        class Answers(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                self.do_POST()

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                if telegram.away < 0:
                    self.close_connection = True
                    return
                status, answer = telegram.answer(self.path, self.headers.get("Content-Type", ""), body)
                text = json.dumps(answer).encode() if telegram.away == 0 else b"<html>502 Bad Gateway</html>"
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            def log_message(self, *_: object) -> None:
                """Suppress the request log."""

        class Server(ThreadingHTTPServer):
            daemon_threads = True

            def handle_error(self, *_: object) -> None:
                """Ignore errors from clients that were killed."""

        self.server = Server((host, port), Answers)
        self.url = f"http://{host}:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()

    # User actions

    def thumb(self, message: int, who: str = "Anna", emoji: str = "👍") -> None:
        """React to a message. The bot gets the update only if it is an administrator and subscribes to reactions."""
        reaction = {"new_reaction": [{"type": "emoji", "emoji": emoji}], "old_reaction": [], "message_id": message}
        if self.status == "administrator":
            self._happens("message_reaction", {**reaction, "user": {"id": 5, "first_name": who}})

    def reply(self, message: int, text: str, who: str = "Anna", chat: int = 0) -> None:
        """Reply to a message of the bot. No administrator status is needed for this update."""
        said = {"text": text, "reply_to_message": {"message_id": message}, "from": {"id": 5, "first_name": who}}
        self._happens("message", said, chat)

    def grow(self) -> None:
        """Make the group a supergroup, which has another id."""
        self.chat = SUPERGROUP

    def _happens(self, kind: str, what: dict[str, Any], chat: int = 0) -> None:
        with self._lock:
            if kind in self._allowed:
                self._next += 1
                update = {"update_id": self._next, kind: {**what, "chat": {"id": chat or self.chat}, "date": 0}}
                self._updates.append(update)
                self._lock.notify_all()

    # Bot API methods

    def answer(self, path: str, kind: str, body: bytes) -> tuple[int, dict[str, Any]]:
        """Return status and JSON for a request."""
        try:
            return 200, {"ok": True, "result": self._carry_out(path, kind, body)}
        except Failed as error:
            self.refused.append(str(error))
            answer = {"ok": False, "error_code": error.status, "description": str(error)}
            return error.status, answer | ({"parameters": error.parameters} if error.parameters else {})

    def _carry_out(self, path: str, kind: str, body: bytes) -> Any:
        if self.away:
            raise Failed(self.away, "Bad Gateway")
        address = urlsplit(path)
        match = re.fullmatch(r"/bot([^/]*)/(\w+)", address.path)
        if not match:
            raise Failed(404, "Not Found")
        if match[1] != TOKEN:
            raise Failed(401, "Unauthorized" if ":" in match[1] else "Unauthorized: invalid token specified")
        asked = dict(parse_qsl(address.query))
        asked |= json.loads(body) if "json" in kind else dict(parse_qsl(body.decode()))
        method = getattr(self, f"_{match[2].lower()}", None)
        if method is None:
            raise Failed(404, "Not Found: method not found")
        return method(asked)

    def _getme(self, _asked: Mapping[str, Any]) -> dict[str, Any]:
        return BOT

    def _getchat(self, asked: Mapping[str, Any]) -> dict[str, Any]:
        self._check_chat(asked, writes=False)
        return {"id": self.chat, "type": "group" if self.chat == CHAT else "supergroup", "title": "On call"}

    def _getchatmember(self, asked: Mapping[str, Any]) -> dict[str, Any]:
        self._check_chat(asked, writes=False)
        return {"status": self.status, "user": BOT}

    def _sendchataction(self, asked: Mapping[str, Any]) -> bool:
        self._check_chat(asked, writes=True)
        return True

    def _check_chat(self, asked: Mapping[str, Any], writes: bool) -> None:
        wanted = str(asked.get("chat_id", ""))
        if not wanted:
            raise Failed(400, "Bad Request: chat_id is empty")
        if wanted not in (str(CHAT), str(self.chat)):
            raise Failed(400, "Bad Request: chat not found")
        if wanted != str(self.chat) and writes:
            raise Failed(400, "Bad Request: group chat was upgraded to a supergroup chat", migrate_to_chat_id=self.chat)
        kind = "group" if self.chat == CHAT else "supergroup"
        if writes and self.status == "kicked":
            raise Failed(403, f"Forbidden: bot was kicked from the {kind} chat")
        if writes and self.status == "left":
            raise Failed(403, f"Forbidden: bot is not a member of the {kind} chat")

    def _sendmessage(self, asked: Mapping[str, Any]) -> dict[str, Any]:
        with self._lock:
            self._check_chat(asked, writes=True)
            text = str(asked.get("text", ""))
            if not text.strip():
                raise Failed(400, "Bad Request: message text is empty")
            if re.search("[\ud800-\udfff]", text):
                raise Failed(400, "Bad Request: strings must be encoded in UTF-8")
            text = without_markup(text, str(asked.get("parse_mode", "")).lower())
            if len(text) > LONGEST:
                raise Failed(400, "Bad Request: message is too long")
            self._count()
            silent = asked.get("disable_notification") in (True, "true", "True", "1")
            self.messages.append(Message(len(self.messages) + 100, text, not silent, time.time()))
            if self._chat_file:
                with self._chat_file.open("a") as file:
                    file.write(json.dumps(self.messages[-1]) + "\n")
            return {"message_id": self.messages[-1].number, "chat": {"id": self.chat}, "date": 0, "text": text}

    def _count(self) -> None:
        """Apply the rate limits. Retrying too early extends the wait."""
        now = time.monotonic()
        second_s = self.minute_s / 60
        while self._sent and self._sent[0] < now - self.minute_s:
            self._sent.popleft()
        if len(self._sent) >= A_MINUTE:
            self._wait_until = max(self._wait_until, self._sent[0] + self.minute_s)
        elif len([at for at in self._sent if at > now - second_s]) >= A_SECOND:
            self._wait_until = max(self._wait_until, now + 3 * second_s)
        if now < self._wait_until:
            self._wait_until += second_s
            wait_s = int(self._wait_until - now) + 1
            raise Failed(429, f"Too Many Requests: retry after {wait_s}", retry_after=wait_s)
        self._sent.append(now)

    def _getupdates(self, asked: Mapping[str, Any]) -> list[dict[str, Any]]:
        if self.webhook:
            raise Failed(
                409, "Conflict: can't use getUpdates method while webhook is active; use deleteWebhook to delete the "
                "webhook first",
            )  # fmt: skip
        with self._lock:
            self._polling += 1
            mine, until = self._polling, time.monotonic() + float(asked.get("timeout", 0))
            self._lock.notify_all()  # there is one reader at a time
            wanted = asked.get("allowed_updates")
            if wanted:
                self._allowed = set(json.loads(wanted) if isinstance(wanted, str) else wanted)
            offset = int(asked.get("offset", 0))
            while self._updates and self._updates[0]["update_id"] < offset:
                self._updates.popleft()
            while not self._updates and self._polling == mine and (left_s := until - time.monotonic()) > 0:
                self._lock.wait(left_s)
            if self._polling != mine:
                raise Failed(
                    409, "Conflict: terminated by other getUpdates request; make sure that only one bot instance is "
                    "running",
                )  # fmt: skip
            return list(self._updates)


def without_markup(text: str, mode: str) -> str:
    """Return the text as displayed. Raise Failed for markup that Telegram cannot parse."""
    if mode == "html":
        opened = list[str]()
        for tag in re.finditer(r"<(/?)([^\s>]*)[^>]*>?", text):
            name, where = tag[2].lower(), len(text[: tag.start()].encode())
            if not tag[1] and name not in HTML_TAGS:
                raise _unparsed(f'Unsupported start tag "{name}" at byte offset {where}')
            if tag[1] and (not opened or opened.pop() != name):
                raise _unparsed(f"Unexpected end tag at byte offset {where}")
            if not tag[1]:
                opened.append(name)
        if opened:
            raise _unparsed(f'Can\'t find end tag corresponding to start tag "{opened[-1]}"')
        text = re.sub(r"<[^>]*>", "", text)
        for name, letter in (("&lt;", "<"), ("&gt;", ">"), ("&quot;", '"'), ("&amp;", "&")):
            text = text.replace(name, letter)
    elif mode == "markdown":
        for letter in "*_`":
            places = [found.start() for found in re.finditer(rf"(?<!\\){re.escape(letter)}", text)]
            if len(places) % 2:
                where = len(text[: places[-1]].encode())
                raise _unparsed(f"Can't find end of the entity starting at byte offset {where}")
        text = re.sub(r"(?<!\\)[*_`]", "", text)
    elif mode == "markdownv2":
        if found := re.search(r"(?<!\\)[\[\]()~>#+\-=|{}.!]", text):
            raise _unparsed(f"Character '{found[0]}' is reserved and must be escaped with the preceding '\\'")
        text = re.sub(r"\\(.)", r"\1", re.sub(r"(?<!\\)[*_`]", "", text))
    elif mode:
        raise Failed(400, "Bad Request: unsupported parse_mode")
    return text


def _unparsed(reason: str) -> Failed:
    return Failed(400, f"Bad Request: can't parse entities: {reason}")
