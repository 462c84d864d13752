"""On staging, PHP records refused writes, and thems-release reports them with the headers that visitors get."""

import json
import os
import shutil
import subprocess
import threading
from argparse import Namespace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from tests.support.release_machine import ROLE
from thems_jobs.core.shop.inspection import explain_uncached
from thems_vm.web.release import staging, wordpress

# As much of WordPress as the recorder needs.
INDEX = """<?php
define('ABSPATH', __DIR__ . '/');
function wp_mkdir_p($path) { return @mkdir($path, 0777, true); }
set_error_handler(function () { $GLOBALS['handled'] = 'handled'; return true; });  // another plugin's
$wp_filter['plugin_loaded'][PHP_INT_MAX][0]['function']();
require ABSPATH . 'wp-content/plugins/hats/hats.php';
is_writable(ABSPATH . 'not-a-plugin');
echo $handled;
"""
PLUGIN = """<?php
wp_mkdir_p(ABSPATH . 'wp-content/cache/hats/');
@file_put_contents(__DIR__ . '/../../hats/a.log', 'a');
@fopen(ABSPATH . 'ads.txt', 'w');
@copy(__FILE__, ABSPATH . 'wp-content/object-cache.php');
is_writable(ABSPATH . 'wp-content') && exit('writable');
// None of these is a refused write.
@fopen(ABSPATH . 'missing.txt', 'r');
@mkdir(ABSPATH . 'wp-content');
is_writable(ABSPATH . 'wp-content/uploads') || exit('not writable');
is_writable(ABSPATH . 'wp-content/uploads/missing');
@file_put_contents(ABSPATH . 'wp-content/uploads/missing/a.txt', 'a');
"""


class Shop(BaseHTTPRequestHandler):
    """A shop whose front page redirects, and whose product sets a cookie."""

    def do_GET(self) -> None:
        self.send_response(302 if self.path == "/" else 200)
        for path, header in (("/", ("Location", "https://shop.example/en/")), ("/hat/", ("Set-Cookie", "seen=1"))):
            if self.path == path:
                self.send_header(*header)
        self.end_headers()
        self.wfile.write(b'[{"permalink": "https://shop.example/hat/"}]')

    def log_message(self, *_: object) -> None:
        """Keep the test's output readable."""


def list_php_options(folder: Path) -> list[str]:
    """Return the options with which thems-release records writes, for a staging-writes.php in this folder."""
    return [option.replace(str(wordpress.WORDPRESS.parent), str(folder)) for option in wordpress.RECORD_WRITES]


def run_plugin(home: Path) -> str:
    """Run the plugin in a release that it cannot change, as thems-release does, and return the output."""
    release = home / "release"
    for folder in ("plugins/hats", "uploads"):
        (release / "wp-content" / folder).mkdir(parents=True)
    (release / "index.php").write_text(INDEX)
    (release / "wp-content/plugins/hats/hats.php").write_text(PLUGIN)
    (release / ".release.json").write_text('{"pages": ["/"]}')
    (home / "writes").write_text("not JSON\n")
    shutil.copy(ROLE / "files" / "staging-writes.php", home)
    for path, mode in (("writes", 0o666), ("release/wp-content/uploads", 0o777), ("release/wp-content", 0o555)):
        (home / path).chmod(mode)
    release.chmod(0o555)
    for folder in (home, *home.parents):
        if os.geteuid() == 0 and not folder.stat().st_mode & 0o001:  # pytest's folders are private
            folder.chmod(folder.stat().st_mode | 0o011)
    options = list_php_options(home)
    return subprocess.run(
        ["php", *options, release / "index.php"], env={**os.environ, "THEMS_SITE": str(home / "settings.json")},
        user="nobody" if os.geteuid() == 0 else None, cwd=home, capture_output=True, text=True, check=True,
    ).stdout  # fmt: skip


def test_hidden_write_errors_and_uncached_pages_are_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert run_plugin(tmp_path) == "handled"
    (tmp_path / "settings.json").write_text(json.dumps({"address": "https://shop.example"}))
    for name, path in (("STAGING", "release"), ("STAGING_WRITES", "writes"), ("SETTINGS", "settings.json")):
        monkeypatch.setattr(staging, name, tmp_path / path)
    with HTTPServer(("127.0.0.1", 0), Shop) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setattr(staging, "STAGING_AT", f"127.0.0.1:{server.server_address[1]}")
        found = staging.inspect(Namespace())
        server.shutdown()
    assert found.writes == [
        ("plugins/hats", "ads.txt", "file"),
        ("plugins/hats", "wp-content", "check"),
        ("plugins/hats", "wp-content/cache/hats", "directory"),
        ("plugins/hats", "wp-content/hats/a.log", "file"),
        ("plugins/hats", "wp-content/object-cache.php", "file"),
    ]
    reasons = {page: explain_uncached(*response) for page, response in found.pages.items()}
    assert reasons == {"/": "", "/hat/": "sets the cookie seen"}


def test_the_processes_that_run_activation_hooks_record_writes_too(tmp_path: Path) -> None:
    shutil.copy(ROLE / "files" / "lifecycle.php", tmp_path)
    report = "json_encode([(new ReflectionFunction('is_writable'))->getFileName()])"
    (tmp_path / "wordpress.php").write_text(f"<?php fread(STDIN, 99); file_put_contents('php://fd/3', {report});")
    (tmp_path / "main.php").write_text(
        "<?php require __DIR__ . '/lifecycle.php';"
        "echo (new ReflectionMethod('Lifecycle', 'spawn'))->invoke(null, ['folder' => '.'])[0];"
    )
    done = subprocess.run(
        ["php", *list_php_options(ROLE / "files"), tmp_path / "main.php"], capture_output=True, check=True
    )
    assert done.stdout.endswith(b"/staging-writes.php")
