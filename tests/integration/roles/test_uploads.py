"""The uploads mount with real PHP and S3: plugins see an ordinary directory shared by all web servers."""

import io
import os
import re
import socket
import time
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from minio.error import S3Error

from tests.support.balancer_lab import BalancerLab
from tests.support.ports import free_port
from tests.support.s3_server import HEALTH_PATH, login
from tests.support.uploads_machines import BUCKETS, Machine, machine_with_uploads, store_of_uploads, way_to

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not Path("/dev/fuse").exists(), reason="needs root and /dev/fuse")


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with store_of_uploads(tmp_path_factory.mktemp("s3")) as endpoint:
        yield endpoint


@pytest.fixture(scope="module")
def machines(endpoint: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Machine, Machine]]:
    """Two web servers that reach object storage through a load balancer. One of two storage addresses is unused."""
    balancer = BalancerLab(
        tmp_path_factory.mktemp("balancer"), balancer_media={"/wp-content/uploads/": "uploads"},
        balancer_store_nodes=[f"127.0.0.1:{free_port()}", endpoint],
        balancer_store_health_path=HEALTH_PATH,
        balancer_uploads_port=free_port(), balancer_uploads_for=["127.0.0.1"],
    )  # fmt: skip
    balancer.start()
    (port,) = re.findall(r"frontend uploads\n    bind 127\.0\.0\.1:(\d+)", balancer.config.read_text())
    with ExitStack() as running:
        running.callback(balancer.stop)
        place = f"http://127.0.0.1:{port}"
        one, other = (
            running.enter_context(machine_with_uploads(tmp_path_factory.mktemp("web"), place)) for _ in range(2)
        )
        yield one, other


def test_what_one_web_server_writes_another_reads_changes_and_deletes(machines: tuple[Machine, Machine]) -> None:
    one, other = machines
    name = "UPLOADS . '/2026/12/ein Hut é 😀 %#+.svg'"
    assert one.php(f"@mkdir(UPLOADS . '/2026/12', 0777, true); return file_put_contents({name}, 'hat');") == 3
    assert other.php(f"return file_get_contents({name});") == "hat"
    assert other.php(f"file_put_contents({name}, '!', FILE_APPEND); return filesize({name});") == 4
    assert one.php(f"return [file_get_contents({name}), unlink({name})];") == ["hat!", True]
    assert other.php(f"return file_exists({name});") is False


def test_a_web_server_with_a_new_secret_falls_back_to_the_old_one(endpoint: str, tmp_path: Path) -> None:
    with machine_with_uploads(
        tmp_path / "web", f"http://{endpoint}", "the store does not know this one yet"
    ) as machine:
        name = "UPLOADS . '/2026/12/secret.txt'"
        assert machine.php(f"@mkdir(UPLOADS . '/2026/12', 0777, true); return file_put_contents({name}, 'hat');") == 3
        assert machine.php(f"return [file_get_contents({name}), unlink({name})];") == ["hat", True]


def test_a_write_succeeds_while_storage_nodes_have_different_secrets(endpoint: str, tmp_path: Path) -> None:
    """The first node rejects the new secret, and the next one rejects the old secret."""
    refused = list[bytes]()

    def goes_on(_passed: int, data: bytes, client: socket.socket) -> bool:
        if not data.startswith(b"PUT ") or len(refused) == 2:
            return True
        refused.append(data)
        client.sendall(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        return False

    with (
        way_to(endpoint, goes_on) as place,
        machine_with_uploads(tmp_path / "web", f"http://{place}", "the store does not know this one yet") as machine,
    ):
        name = "UPLOADS . '/changing.txt'"
        assert machine.php(f"file_put_contents({name}, 'hat'); return file_get_contents({name});") == "hat"
    assert len(refused) == 2


def test_plugins_find_an_ordinary_directory(machines: tuple[Machine, Machine]) -> None:
    one, other = machines
    result = one.php("""
        $folder = UPLOADS . '/page-builder/v1.2';
        mkdir("$folder/empty", 0777, true);
        foreach (['b.css', 'a', 'more/c.csv'] as $name) { @mkdir(dirname("$folder/$name")); touch("$folder/$name"); }
        rename("$folder/b.css", "$folder/d.css");
        $temporary = tempnam($folder, 'x');
        file_put_contents($temporary, 'local');
        rename($temporary, "$folder/kept.txt");
        $file = fopen("$folder/kept.txt", 'r+');
        fseek($file, 2);
        fwrite($file, 'GI');
        fclose($file);
        return [is_dir($folder), is_writable($folder), is_dir("$folder/a"), is_file("$folder/a"), scandir($folder),
            array_map('basename', glob("$folder/*.css")), is_dir(UPLOADS . '/forms'),
            realpath("$folder/../v1.2") === $folder,
            file_get_contents("$folder/kept.txt"), @rmdir($folder), rmdir("$folder/empty"), @fopen("$folder/a", 'x')];
    """)
    names = [".", "..", "a", "d.css", "empty", "kept.txt", "more"]
    assert result == [True, True, False, True, names, ["d.css"], False, True, "loGIl", False, True, False]
    assert other.php("""
        rename(UPLOADS . '/page-builder/v1.2', UPLOADS . '/page-builder/v1.3');
        return array_map('basename', glob(UPLOADS . '/page-builder/v1.3/{*,more/*}', GLOB_BRACE));
    """) == ["a", "d.css", "kept.txt", "more", "c.csv"]


def test_month_directories_always_exist(machines: tuple[Machine, Machine]) -> None:
    """If two uploads race to create the month's directory, WordPress rejects the second one."""
    one, other = machines
    assert one.php("return array_map(fn($name) => is_dir(UPLOADS . $name), ['/2031', '/2031/01', '/2031/1']);") == [
        True, True, False,
    ]  # fmt: skip
    assert one.php("return file_put_contents(UPLOADS . '/2031/01/hat.png', 'hat');") == 3
    assert other.php("return scandir(UPLOADS . '/2031/01');") == [".", "..", "hat.png"]


def test_touch_updates_the_mtime_on_all_web_servers(machines: tuple[Machine, Machine]) -> None:
    """Plugins use the mtime to detect whether a task is still running."""
    before = machines[0].php("file_put_contents(UPLOADS . '/at-work', 'x'); return filemtime(UPLOADS . '/at-work');")
    machines[0].php("sleep(3); return touch(UPLOADS . '/at-work');")
    result = machines[1].php("return [filemtime(UPLOADS . '/at-work'), file_get_contents(UPLOADS . '/at-work')];")
    assert (result[0] > before, result[1]) == (True, "x")


def test_a_directory_is_as_old_as_its_newest_file(machines: tuple[Machine, Machine]) -> None:
    """After each request, Contact Form 7 deletes the directories of attachments that are over a minute old."""
    began = int(time.time())
    machines[0].php("mkdir(UPLOADS . '/sent/1', 0777, true); mkdir(UPLOADS . '/sent/2');")
    written = machines[0].php("touch(UPLOADS . '/sent/2/a.txt'); return filemtime(UPLOADS . '/sent/2/a.txt');")
    for machine in machines:
        times = machine.php("return array_map('filemtime', [UPLOADS, ...glob(UPLOADS . '/sent/*')]);")
        assert (len(times), min(times) >= began - 1) == (3, True)
    assert times[2] == pytest.approx(written, abs=1)


def test_a_large_file_arrives_intact(machines: tuple[Machine, Machine], tmp_path: Path) -> None:
    picture = tmp_path / "large.zip"
    picture.write_bytes(bytes(range(256)) * 40_000)
    machines[0].php(f"return copy('{picture}', UPLOADS . '/2026/12/large.zip');")
    checksums = machines[1].php(f"return [md5_file(UPLOADS . '/2026/12/large.zip'), md5_file('{picture}')];")
    assert checksums[0] == checksums[1]


def test_plugins_that_lock_a_file_lose_nothing(endpoint: str, tmp_path: Path) -> None:
    """Responses overtake each other while processes open the file. It grows, so a stale size loses data too."""
    count = """
        for ($round = 0; $round < 25; $round++) {
            $file = fopen(UPLOADS . '/count.txt', 'c+');
            flock($file, LOCK_EX);
            $marks = stream_get_contents($file);
            ftruncate($file, 0);
            rewind($file);
            fwrite($file, "$marks|");
            fclose($file);
        }
        return true;
    """
    with (
        way_to(endpoint, lambda *_: True, delays_s=(0, 0, 0, 0, 0, 0, 0.08)) as slow,
        machine_with_uploads(tmp_path, f"http://{slow}") as machine,
        ThreadPoolExecutor(4) as pool,
    ):
        assert all(pool.map(machine.php, [count] * 4))
    with machine_with_uploads(tmp_path / "other", f"http://{endpoint}") as other:
        assert other.php("return file_get_contents(UPLOADS . '/count.txt');") == "|" * 100


def test_closing_a_deleted_file_does_not_drop_its_successor(machines: tuple[Machine, Machine]) -> None:
    one, other = machines
    code = f"""
        file_put_contents(UPLOADS . '/run.log', 'old');
        $old = fopen(UPLOADS . '/run.log', 'r');
        unlink('{other.folder}/run.log');
        sleep(1);
        $new = fopen(UPLOADS . '/run.log', 'w');
        fclose($old);
        sleep(11);  // closed files leave the cache at the next open
        file_put_contents(UPLOADS . '/other.log', 'x');
        file_get_contents(UPLOADS . '/other.log');
        return [fwrite($new, 'new'), fclose($new)];
    """
    assert one.php(code) == [3, True]
    assert other.php("return file_get_contents(UPLOADS . '/run.log');") == "new"


def test_only_files_that_pages_need_go_to_the_public_bucket(machines: tuple[Machine, Machine], endpoint: str) -> None:
    shown = ["2026/12/hat.svg", "logo.svg", "list.pdf", "elementor/css/post-5.css", "fonts/a.woff2"]
    shown += ["woo-feed/google/xml/hats.xml", "wppfm-feeds/hats.csv"]
    kept = ["woocommerce_uploads/2026/book.png", "wc-product-export.csv", "invoices/1.pdf", "wpforms/cache/x.json"]
    kept += ["feedback/ann.csv", "breastfeeding/orders.csv", "woo-feed/logs/run.txt", "debug.log", "shop.sql.gz"]
    kept += ["1234/contract.pdf", "woocommerce_transient_files/receipt.png"]
    shown += ["catalog/hat.jpg", "blogs/hat.jpg", "logo.sql.png", "2026/12/talk.key"]
    machines[0].php(
        f"""
        foreach ({shown + kept} as $name) {{
            @mkdir(dirname(UPLOADS . "/$name"), 0777, true);
            file_put_contents(UPLOADS . "/$name", $name);
        }}
    """.replace("'", '"')
    )
    store = login(endpoint, "thems")
    assert [store.stat_object("uploads", name).size for name in shown] == [len(name) for name in shown]
    assert store.stat_object("uploads", shown[3]).content_type == "text/css"
    assert [store.stat_object("shop-files", name).size for name in kept] == [len(name) for name in kept]
    for name in kept:
        with pytest.raises(S3Error):
            store.stat_object("uploads", name)


def test_files_denied_by_htaccess_go_to_the_private_bucket(machines: tuple[Machine, Machine], endpoint: str) -> None:
    """On ordinary hosting, Apache enforces these rules."""
    all_but_pictures = "deny from all\n<FilesMatch '\\.(jpg|png)$'>\nOrder Allow,Deny\nAllow from all\n</FilesMatch>"
    rules = {
        "forms": "<IfModule authz_core_module>\n  Require all denied\n</IfModule>", "downloads": all_but_pictures,
        "guarded": "Options -Indexes\n<Files *.php>\n  deny from all\n</Files>", "late": "",
    }  # fmt: skip
    names = ["forms/passport.jpg", "forms/2026/passport.jpg", "downloads/film.mp4", "late/passport.jpg"]
    names += ["downloads/hat.jpg", "guarded/hat.jpg"]
    for folder, text in rules.items():
        path, encoded = f"UPLOADS . '/{folder}'", b64encode(text.encode()).decode()
        machines[0].php(f"mkdir({path}); return file_put_contents({path} . '/.htaccess', base64_decode('{encoded}'));")
    for name in names:
        path = f"UPLOADS . '/{name}'"
        machines[0].php(f"@mkdir(dirname({path}), 0777, true); return file_put_contents({path}, 'x');")
    machines[0].php("""
        file_put_contents(UPLOADS . '/late/.htaccess', 'Deny from all');
        return file_get_contents(UPLOADS . '/late/passport.jpg');
    """)
    store = login(endpoint, "thems")
    found = {
        bucket: {one.object_name for one in store.list_objects(bucket, recursive=True)} for bucket in BUCKETS.values()
    }
    assert set(names) - found["uploads"] == set(names[:4])
    assert set(names) - found["shop-files"] == set(names[4:])


def test_uploads_can_be_read_but_not_executed(machines: tuple[Machine, Machine]) -> None:
    ran, read = machines[0].php("""
        foreach (['page.php', 'hat.jpg', 'backup.zip', 'shop.sql', 'words.txt', 'no-ending'] as $name) {
            $file = UPLOADS . "/$name";
            file_put_contents($file, '<?php return 42;');
            $read[] = file_get_contents($file);
            foreach (['%s', 'compress.zlib://%s', 'php://filter/resource=%s', 'phar://%s/page.php'] as $way) {
                $path = sprintf($way, $file);
                $ran[$path] = [@include $path, @include_once $path];
            }
        }
        return [$ran, $read];
    """)
    assert len(ran) == 6 * 4
    assert [path for path, results in ran.items() if 42 in results] == []
    assert read == ["<?php return 42;"] * 6


def test_php_only_executes_files_that_root_owns(machines: tuple[Machine, Machine], tmp_path: Path) -> None:
    assert machines[0].php(f"""
        $folder = '{tmp_path}/folder';
        mkdir("$folder/copied", 0777, true);
        file_put_contents("$folder/copied/page.php", '<?php return 42;');
        foreach ([$folder, "$folder/copied", "$folder/copied/page.php"] as $theirs) {{
            chown($theirs, 'nobody');
            $ran[] = @include "$folder/copied/page.php";
            chown($theirs, 'root');
        }}
        return [...$ran, include "$folder/copied/page.php"];
    """) == [False, False, False, 42]


def test_php_executes_archives_that_root_owns(machines: tuple[Machine, Machine], tmp_path: Path) -> None:
    code = """
        $archive = new Phar('%s/lib.phar');
        $archive['a.php'] = '<?php return require __DIR__ . "/src/b.php";';
        $archive['src/b.php'] = '<?php return 42;';
        $archive->setStub('<?php Phar::mapPhar("lib"); return require "phar://lib/a.php"; __HALT_COMPILER();');
        file_put_contents('%s/plain.php', '<?php return 42;');
        return copy('%s/lib.phar', UPLOADS . '/lib.phar');
    """
    machines[0].php(code.replace("%s", str(tmp_path)), "-dphar.readonly=0")
    paths = {
        f"phar://{tmp_path}/lib.phar/a.php": 42, f"{tmp_path}/lib.phar": 42, f"file://{tmp_path}/plain.php": 42,
        f"phar://{machines[0].folder}/lib.phar/src/b.php": False, f"file://{machines[0].folder}/lib.phar": False,
    }  # fmt: skip
    assert {path: machines[0].php(f"return @include '{path}';") for path in paths} == paths


def test_a_protected_directory_stays_private_when_it_is_renamed(
    machines: tuple[Machine, Machine], endpoint: str
) -> None:
    machines[0].php("""
        mkdir($folder = UPLOADS . '/scans');
        foreach (['.htaccess', '#1.jpg', 'z.jpg'] as $name) file_put_contents("$folder/$name", 'Deny from all');
        return rename($folder, "$folder-old");
    """)
    assert list(login(endpoint, "thems").list_objects("uploads", "scans", recursive=True, include_version=True)) == []
    assert machines[1].php("return count(scandir(UPLOADS . '/scans-old'));") == 5


def test_a_public_file_in_the_private_bucket_is_found_and_published(
    machines: tuple[Machine, Machine], endpoint: str, tmp_path: Path
) -> None:
    store = login(endpoint, "thems")
    (tmp_path / "old.css").write_text("a {}")
    store.fput_object("shop-files", "elementor/css/old.css", str(tmp_path / "old.css"))
    assert machines[0].php("return file_get_contents(UPLOADS . '/elementor/css/old.css');") == "a {}"
    assert store.stat_object("uploads", "elementor/css/old.css").content_type == "text/css"


@contextmanager
def dying_machine(endpoint: str, after: int, deaths: list[int], silently: bool) -> Iterator[str]:
    """Proxy to object storage, and fail once during the first write of more than `after` bytes.

    A crashed process closes its connections. A VM without power (`silently`) just stops responding.
    """

    def goes_on(passed: int, _data: bytes, client: socket.socket) -> bool:
        if passed <= after or deaths:
            return True
        deaths.append(passed)
        while silently and client.recv(65536):
            pass
        return False

    with way_to(endpoint, goes_on) as place:
        yield place


@pytest.mark.parametrize("silently", [False, True])
def test_a_write_survives_the_failure_of_a_storage_node(endpoint: str, tmp_path: Path, silently: bool) -> None:
    deaths = list[int]()
    with (
        dying_machine(endpoint, 1_000_000, deaths, silently) as place,
        machine_with_uploads(tmp_path / "web", f"http://{place}") as machine,
    ):
        intact = machine.php("""
            $film = str_repeat('0123456789', 400000);
            file_put_contents(UPLOADS . '/film.mp4', $film);
            return md5_file(UPLOADS . '/film.mp4') === md5($film);
        """)
        assert (intact, len(deaths)) == (True, 1)
    assert login(endpoint, "thems").stat_object("uploads", "film.mp4").size == 4_000_000


def test_a_delayed_write_does_not_overwrite_a_newer_one(endpoint: str, tmp_path: Path) -> None:
    held = list[float]()

    def goes_on(_passed: int, data: bytes, _client: socket.socket) -> bool:
        if data.startswith(b"PUT ") and not held:
            held.append(time.monotonic())
            time.sleep(8)  # long enough for a retry on another node
        return True

    with way_to(endpoint, goes_on) as place, machine_with_uploads(tmp_path / "web", f"http://{place}") as machine:
        for content in ("one", "two"):
            machine.php(f"return file_put_contents(UPLOADS . '/steps.txt', '{content}');")
        time.sleep(max(0.0, held[0] + 10 - time.monotonic()))
        assert machine.php("return file_get_contents(UPLOADS . '/steps.txt');") == "two"


@pytest.mark.parametrize(
    ("before", "waits"),
    [
        pytest.param("", False, id="page"),
        pytest.param("scandir($prefix);", True, id="media upload"),
        pytest.param("scandir($prefix); rmdir($prefix);", False, id="page after an upload"),
        pytest.param("file_put_contents(UPLOADS . '/2026/12/first.zip', 'hat');", True, id="plugin that writes"),
    ],
)
def test_only_uploads_wait_for_a_stalled_listing(
    endpoint: str, tmp_path: Path, capfd: pytest.CaptureFixture[str], before: str, waits: bool
) -> None:
    """After a node has died, SeaweedFS 4.48 can stall listings on the other nodes for 20 s."""
    login(endpoint, "shop").put_object("uploads", "2026/12/stalled.zip", io.BytesIO(b"hat"), 3)
    asked_at = list[float]()

    def goes_on(_passed: int, data: bytes, _client: socket.socket) -> bool:
        if b"stalled" in data:
            asked_at.append(time.monotonic())
            time.sleep(max(0.0, asked_at[0] + 10 - time.monotonic()))
        return True

    with way_to(endpoint, goes_on) as place, machine_with_uploads(tmp_path / "web", f"http://{place}") as machine:
        code = f"$prefix = UPLOADS . '/2026/12/.prefix=hat'; {before}"
        assert machine.php(f"{code} return file_exists(UPLOADS . '/2026/12/stalled.zip');") is waits
    assert ("GET in the bucket uploads failed" in capfd.readouterr().err) is not waits


def test_no_page_hangs_while_object_storage_is_down(tmp_path: Path) -> None:
    with machine_with_uploads(tmp_path, f"http://127.0.0.1:{free_port()}") as machine:
        began = time.monotonic()
        assert (
            machine.php(
                'foreach (range(1, 300) as $n) $found[] = file_exists(UPLOADS . "/$n"); return array_sum($found);'
            )
            == 0
        )
        assert time.monotonic() - began < 15, "every call waited for its own timeout"
