"""Uploads without object storage outlive their web server. `ssh` runs the real program in a directory for each VM."""

import os
import random
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.schema.shop import Administrator, ShopConfig, Uploads
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.perform import perform
from thems_jobs.ops.roles.web import save_uploads

SSH = """#!/bin/sh
while [ "$2" != -- ]; do shift; done
export THEMS_SHOP="$(dirname "$0")/${1#*@}"
[ -d "$THEMS_SHOP" ] || exit 255
[ -e "$THEMS_SHOP/full" ] && ulimit -f 8
exec sh -c "exec ${3#sudo -u shop }"
"""
SHOP = ShopConfig("http://shop", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "releases")
PLATFORM = replace(make_platform(), shop=SHOP)
PHOTO = random.Random(1).randbytes(1 << 20)


class WebServers:
    """Two serving web servers. The first is about to be stopped."""

    def __init__(self, folder: Path) -> None:
        self.facts = sound_facts(PLATFORM)
        self.leaving, staying = self.facts.list_machines("web")
        self.old, self.new = (folder / machine.address / "shared" for machine in (self.leaving, staying))
        for shared in (self.old, self.new):
            (shared / "uploads").mkdir(parents=True)
        (folder / "key").touch()
        ssh = Ssh("thems", folder / "key", folder)
        ssh.trust_host_keys({machine.address: "ssh-ed25519 AAAA" for machine in (self.leaving, staying)})
        unused: Any = None
        self.clients = Clients(unused, ssh, unused, unused, unused, unused, SystemClock(), {})

    def save(self) -> str:
        return save_uploads(PLATFORM, self.clients, self.facts, self.leaving)


@pytest.fixture
def web(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> WebServers:
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return WebServers(tmp_path)


def write(folder: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def read(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_every_file_is_copied_once_and_none_is_overwritten(web: WebServers) -> None:
    assert web.save() == ""
    own = {"uploads/2026/12/suknia żółta.jpg": PHOTO, "uploads/private/.htaccess": b"deny", "content/forms/a": b""}
    write(web.old, {**own, "uploads/logo.png": b"old", "uploads/same": b"same", "local/cache/page": b"disposable"})
    (web.old / "uploads" / "link").symlink_to("same")
    write(web.new, theirs := {"uploads/logo.png": b"new", "uploads/same": b"same", "content/forms/b": b"b"})
    assert web.save().startswith("4 uploads copied")
    assert read(web.new) == {**own, **theirs, "uploads/logo.cba06b5736fa.png": b"old"}
    assert (web.new / "uploads/2026/12/suknia żółta.jpg").stat().st_mode & 0o004, "Apache can read it"
    assert web.save() == ""


@pytest.mark.parametrize("action", [Action.STOP, Action.SWITCH_OFF])
@pytest.mark.parametrize("fault", ["full", "down"])
def test_a_web_server_is_not_stopped_until_another_has_its_files(web: WebServers, action: Action, fault: str) -> None:
    """The clients have no Proxmox: a step that went on would crash."""
    write(web.old, {"uploads/photo.jpg": PHOTO})
    there = web.new.parent
    if fault == "full":
        (there / "full").touch()
    else:
        there = there.rename(there.with_name("away"))
    (result,) = perform(PLATFORM, web.clients, [Step(action, web.leaving.name)], web.facts).values()
    assert result.error
    assert (result.error.reference, read(there / "shared")) == ("uploads-not-copied", {})
    assert fault == "down" or "File too large" in result.error.detail
    (there.rename(web.new.parent) / "full").unlink(missing_ok=True)
    web.save()
    assert read(web.new) == {"uploads/photo.jpg": PHOTO}


def test_the_plan_says_that_a_dead_web_server_takes_its_uploads_along() -> None:
    facts = sound_facts(PLATFORM, web=3)
    dead = facts.list_machines("web")[-1].updated(running=False, ssh_open=False)
    broken = replace(facts, machines={**facts.machines, dead.name: dead})
    with_store = replace(PLATFORM, shop=replace(SHOP, uploads=Uploads("uploads", "files", "shop")))
    cases = (PLATFORM, broken), (PLATFORM, facts), (with_store, broken)
    said = [" ".join(plan_tiers(platform, seen, {"web": 2}).warnings) for platform, seen in cases]
    assert ["uploads that only it holds" in text for text in said] == [True, False, False]
