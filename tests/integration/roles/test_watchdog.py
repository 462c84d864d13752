"""The monitoring watchdog on the load balancers, and the email that it sends."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.watchdog_world import Machine, Post, start_watch


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    machine = Machine(tmp_path)
    yield machine
    machine.stop()
    machine.pages.shutdown()


@pytest.fixture
def post(machine: Machine, tmp_path: Path) -> Iterator[Post]:
    post = Post()
    watch = start_watch(tmp_path, machine, post)
    machine.await_poll()
    yield post
    watch.kill()
    watch.wait(10)
    post.relay.stop()


def test_one_email_names_the_failed_service_and_another_the_recovery(machine: Machine, post: Post) -> None:
    time.sleep(2)
    assert not post.mails
    machine.store = (500, "")
    assert post.said(0) == "shop: monitoring is down: The log server does not respond."
    machine.store = (200, "")
    assert post.said(1) == "shop: monitoring has recovered: All monitoring services respond again."
    machine.sender = (503, {"troubles": ["Telegram rejects the bot token"], "away_until": 0})
    assert post.said(2) == "shop: monitoring is down: Telegram rejects the bot token"
    machine.sender = (200, {"troubles": [], "away_until": 0})
    post.said(3)
    machine.stop()
    assert post.said(4).startswith("shop: monitoring is down: The monitoring VM is unreachable")
    time.sleep(1)
    assert len(post.mails) == 5


def test_the_watchdog_waits_while_the_monitoring_vm_is_upgraded(machine: Machine, post: Post) -> None:
    away_until = time.time() + 8
    machine.sender = (200, {"troubles": [], "away_until": away_until})
    machine.await_poll()
    machine.sender = (503, {})  # the notifier stops first
    machine.await_poll()
    machine.stop()
    assert post.said(0).startswith("shop: monitoring is down")
    assert time.time() >= away_until
