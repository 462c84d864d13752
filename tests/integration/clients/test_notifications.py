"""Notifications through the real Apprise, to a local chat webhook and SMTP relay."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from email import message_from_bytes, policy
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import trustme
from aiosmtpd.controller import Controller

from tests.support.platform_files import without_database
from tests.support.ports import free_port
from thems_jobs.clients import notifications
from thems_jobs.errors import UsageError


class Chat:
    """A chat webhook that accepts JSON messages while `status` is 200."""

    def __init__(self) -> None:
        self.got: list[dict[str, Any]] = []
        self.status = 200
        chat = self

        class Answers(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                if chat.status == 200:
                    chat.got.append(body)
                self.send_response(chat.status)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Keep the test's output clean."""

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Answers)
        self.address = f"json://anna:{SECRET}@127.0.0.1:{self.server.server_port}"


SECRET = "s3cret-of-the-chat"


@pytest.fixture
def chat() -> Iterator[Chat]:
    chat = Chat()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(chat.server.serve_forever)
        yield chat
        chat.server.shutdown()


class Post:
    """An SMTP handler that stores the emails it receives."""

    def __init__(self) -> None:
        self.mails: list[Any] = []

    async def handle_DATA(self, _server: object, _session: object, envelope: Any) -> str:  # noqa: N802 - aiosmtpd's
        self.mails.append(message_from_bytes(envelope.content, policy=policy.default))
        return "250 OK"


def test_every_recipient_gets_the_same_text(chat: Chat, tmp_path: Path) -> None:
    post = Post()
    relay = Controller(post, hostname="127.0.0.1", port=free_port())
    relay.start()
    try:
        file = tmp_path / "messages"
        file.write_text(
            f"# on call\n{chat.address}\n\nmailto://127.0.0.1:{relay.port}?from=shop@example.com&to=ops@example.com\n"
        )
        title, text = "shop: <b>_halted_</b> & waiting", "• web-1: *no* [space](left) <br> \\o/\nTo go on: thems-jobs x"
        answers = notifications.send(str(file), title, text)
    finally:
        relay.stop()
    assert list(answers.values()) == ["", ""], answers
    assert SECRET not in str(answers)
    (message,), (mail,) = chat.got, post.mails
    assert (message["title"], message["message"]) == (title, text)
    assert mail["Subject"] == title
    assert mail.get_body(("plain",)).get_content().splitlines() == text.splitlines()


def test_a_failed_recipient_is_named_without_its_secrets(chat: Chat, tmp_path: Path) -> None:
    chat.status = 500
    (tmp_path / "messages").write_text(chat.address)
    ((address, reason),) = notifications.send(str(tmp_path / "messages"), "a", "b").items()
    assert "127.0.0.1" in address
    assert "500" in reason
    assert SECRET not in address + reason


def test_an_invalid_url_is_reported_without_showing_it(tmp_path: Path) -> None:
    (tmp_path / "messages").write_text("json://127.0.0.1\ntelegramm://TOKEN\n")
    with pytest.raises(UsageError, match="line 2: expected an Apprise URL") as caught:
        notifications.send(str(tmp_path / "messages"), "a", "b")
    assert "TOKEN/CHAT" in str(caught.value)
    assert "telegramm" not in str(caught.value)


def run_scheduled(chat: Chat, tmp_path: Path, *words: str, **variables: str) -> "subprocess.CompletedProcess[str]":
    """Run a command as Jenkins does. The cluster is unreachable, so no job can even start."""
    text = without_database().replace("10.77.0.1:8006", "127.0.0.1:9").replace("reach:\n  netns: netns\n", "")
    text = text.replace("api_s: 15", "api_s: 1") + "notifications: {urls_file: messages}\n"
    (tmp_path / "platform.yaml").write_text(text)
    trustme.CA().cert_pem.write_to_path(tmp_path / "ca.pem")
    for name in ("token", "ssh_key"):
        (tmp_path / name).write_text("secret")
        (tmp_path / name).chmod(0o600)
    (tmp_path / "messages").write_text(chat.address)
    program, report = Path(sys.executable).parent / "thems-jobs", tmp_path / "report"
    run = [program, *words, "--yes", "--report-dir", report, "--platform", tmp_path / "platform.yaml"]
    environment = {**os.environ, "XDG_STATE_HOME": str(tmp_path / "state"), "BUILD_URL": "https://jenkins/7/"}
    return subprocess.run(run, env=environment | variables, capture_output=True, text=True, check=False)


def test_each_invalid_commit_is_notified_once(chat: Chat, tmp_path: Path) -> None:
    for commit in ("0a1b2c3d", "0a1b2c3d", "4e5f6a7b"):
        run_scheduled(chat, tmp_path, "routine", "--once", THEMS_REJECTED=f"Commit {commit} is invalid. Line 3: typo.")
    told = [message["message"].split()[1] for message in chat.got if "is invalid" in message["message"]]
    assert told == ["0a1b2c3d", "4e5f6a7b"]


def test_a_repeated_failure_of_a_scheduled_run_is_notified_once(chat: Chat, tmp_path: Path) -> None:
    for _ in range(2):
        done = run_scheduled(chat, tmp_path, "scale", "--expire")
        assert done.returncode == 4, done.stderr
    (message,) = chat.got
    assert message["title"] == "shop: scale was refused"
    assert "127.0.0.1:9 cannot be reached" in message["message"]
    assert "thems-jobs scale --expire" in message["message"]
    assert message["message"].endswith("https://jenkins/7/")
