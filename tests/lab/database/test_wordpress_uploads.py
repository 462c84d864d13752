"""WordPress uploads go to object storage and are available on every web server at once."""

import json
import struct
import time
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
import requests

from tests.lab.database_shop import DatabaseShop
from tests.lab.stages import restore
from tests.lab.wordpress_shop import Browser, paths_of, picture, upload
from tests.support.waiting import eventually
from thems_jobs.lab.first_day import change_platform

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def database_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    """A shop whose uploads go to three storage nodes, and whose cached pages soon become stale."""
    with restore("uploads", tmp_path_factory.mktemp("shop")) as shop:
        change_platform(shop.layout, {"balancing.page_cache_ttl_s": 2})
        shop.run("provision", "--yes")
        yield shop


@pytest.fixture(scope="module")
def editor(database_shop: DatabaseShop) -> Browser:
    browser = Browser(database_shop)
    browser.log_in(database_shop)
    return browser


def look(shop: DatabaseShop, path: str) -> requests.Response:
    """Request a page as an anonymous visitor."""
    return Browser(shop, cached=True).visit("GET", path)


def test_an_image_is_in_the_store_with_all_its_sizes(editor: Browser, database_shop: DatabaseShop) -> None:
    media = upload(editor, "hat.png", picture()).json()
    paths = paths_of(media)
    assert {"thumbnail", "medium", "large", "full"} <= paths.keys()
    unseen = paths.pop("medium")
    for size, path in paths.items():
        shown, kind = look(database_shop, path), "image/png" if size == "full" else "image/webp"
        assert (shown.status_code, shown.headers["Content-Type"]) == (200, kind), path
    for vm in database_shop.tier("web"):
        assert not database_shop.ssh(vm, "sudo find /srv/shop/shared/uploads -type f").strip(), vm.name
    again = upload(editor, "hat.png", picture(300, 300)).json()
    assert again["source_url"] != media["source_url"], "two uploads of one name"
    for one in (media, again):
        assert editor.visit("DELETE", f"/wp-json/wp/v2/media/{one['id']}?force=true").status_code == 200
    gone = look(database_shop, unseen)  # the load balancers cache requested images for an hour
    assert gone.status_code in (403, 404), "it was deleted"


def test_the_sandbox_starts_beside_a_hung_mount_and_gets_the_new_one(
    editor: Browser, database_shop: DatabaseShop
) -> None:
    for vm in database_shop.tier("web"):
        database_shop.ssh(vm, "sudo systemctl kill --signal=STOP thems-uploads && sudo thems-sandbox shop true")
        database_shop.ssh(vm, "sudo systemctl kill --signal=KILL thems-uploads")

    def are_stored() -> bool:
        return {upload(editor, "after-a-crash.png", picture(60, 40)).status_code for _ in range(6)} == {201}

    eventually(are_stored, "PHP does not see the new mount", 60)


def test_a_purged_image_is_deleted_everywhere(editor: Browser, database_shop: DatabaseShop) -> None:
    """All its sizes are removed, also from the cache of every load balancer."""
    shop, paths = database_shop, paths_of(upload(editor, "scarf.png", picture()).json())
    assert {look(shop, path).status_code for path in paths.values()} == {200}
    told = json.loads(shop.run("purge", paths["full"], "--yes", "--json").output)
    assert {answer["who"] for answer in told if answer["has"] is False} == {vm.name for vm in shop.tier("balancer")}
    assert {look(shop, path).status_code for path in paths.values()} <= {403, 404}


def test_any_web_server_can_crop_an_image(editor: Browser, database_shop: DatabaseShop) -> None:
    media = upload(editor, "coat.png", picture(600, 400)).json()
    half = {"type": "crop", "args": {"left": 0, "top": 0, "width": 50, "height": 100}}
    for _ in database_shop.tier("web"):
        url = f"{editor.computer}/wp-json/wp/v2/media/{media['id']}/edit"
        cropped = editor.post(url, json={"src": media["source_url"], "modifiers": [half]}, timeout=60).json()
        shown = look(database_shop, urlsplit(cropped["source_url"]).path)
        assert struct.unpack(">II", shown.content[16:24]) == (300, 400), cropped


@pytest.mark.parametrize(
    ("name", "kind"),
    [("evil.php", "image/png"), ("evil.phtml", "text/html"), ("evil.svg", "image/svg+xml"), ("evil.html", "text/html")],
)
def test_scripts_and_html_uploads_are_refused(editor: Browser, name: str, kind: str) -> None:
    answer = upload(editor, name, b"<?php echo 6*7; ?><svg onload='alert(1)'/>", kind)
    assert answer.status_code in (400, 403, 500), answer.text
    assert "not allowed to upload this file type" in answer.text


def test_an_image_with_a_double_extension_is_never_executed(editor: Browser, database_shop: DatabaseShop) -> None:
    program = picture(64, 64) + b"<?php echo 6*7; ?>"
    media = upload(editor, "evil.php.png", program).json()
    shown = look(database_shop, urlsplit(media["source_url"]).path)
    assert shown.content == program
    assert shown.headers["X-Content-Type-Options"] == "nosniff"


def test_anonymous_visitors_get_cached_pages_while_all_web_servers_and_a_load_balancer_are_down(
    editor: Browser, database_shop: DatabaseShop
) -> None:
    eventually(lambda: look(database_shop, "/").headers.get("X-Cache-Status") == "HIT", "there is no cache hit", 10)
    machines = database_shop.tier("web")
    holder = next(vm for vm in database_shop.tier("balancer") if database_shop.table(vm)["holds"])
    for vm in machines:
        database_shop.ssh(vm, "sudo systemctl stop thems.target; sudo systemctl stop apache2")
    try:
        time.sleep(5)
        assert "Evening dress" in look(database_shop, "/").text
        assert editor.visit("GET", "/").status_code == 503
        database_shop.fault(do="kill", vm=holder.vmid)
        eventually(
            lambda: "Evening dress" in look(database_shop, "/").text,
            "the other load balancer has no pages",
            15,
        )
    finally:
        database_shop.client.await_task(
            database_shop.client.call("POST", f"/nodes/{holder.node}/qemu/{holder.vmid}/status/start")
        )
        for vm in machines:
            database_shop.ssh(vm, "sudo systemctl start thems.target")
    eventually(lambda: editor.visit("GET", "/").status_code == 200, "the web servers are not back", 60)
