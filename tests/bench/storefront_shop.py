"""Run a shop with 1,000 products with photos until stdin ends. See test_storefront.py.

Usage: python storefront_shop.py FOLDER KIND. The shop is that of the checkout on PYTHONPATH, possibly an earlier one.
It prints one line of JSON: its `address`, the `port` to connect to, the web server's `pids`, and the `id_offset`.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import requests

from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.ports import free_port
from tests.support.waiting import eventually

KINDS: dict[str, dict[str, Any]] = {
    "default": {"balancer_cache_ttl_s": 14400}, "uncached": {"balancer_cache_host": ""},
    "ten-seconds": {"balancer_cache_ttl_s": 10}, "fastcgi": {"balancer_cache_host": ""},
}  # fmt: skip
PHOTOS = """
update_option('woocommerce_default_country', 'DE:DE-BE');
wc_set_hooked_blocks_version();  // as when a block theme is activated: its header gets the mini-cart
$ids = [];
$photos = glob(WC_ABSPATH . 'assets/images/pattern-placeholders/*.jpg');
foreach (array_filter($photos, fn($file) => filesize($file) > 100000) as $photo) {
    copy($photo, $file = ABSPATH . '../photo.jpg');
    $ids[] = media_handle_sideload(['name' => basename($photo), 'tmp_name' => $file], 0);
}
$wpdb->query("INSERT INTO $wpdb->postmeta (post_id, meta_key, meta_value) SELECT ID, '_thumbnail_id', "
    . 'ELT(1 + ID DIV 1000 % ' . count($ids) . ', ' . implode(', ', $ids) . ') '
    . "FROM $wpdb->posts WHERE post_type = 'product'");
$wpdb->query("UPDATE $wpdb->postmeta SET meta_value = 'yes' WHERE meta_key = '_virtual'");
"""
# The usual single server. Its cache keeps pages for an hour, and nothing purges it.
SINGLE_SERVER = """
user {user}; pid {home}/single.pid; events {{}}
http {{
    include /etc/nginx/mime.types; access_log off; sendfile on; gzip on; gzip_types text/css application/javascript;
    fastcgi_cache_path {home}/fastcgi keys_zone=pages:8m inactive=1h;
    {temporary}
    fastcgi_buffers 16 32k; fastcgi_buffer_size 32k;
    map "$request_method $request_uri $http_cookie" $skip {{
        default 0; "~^POST|^GET /(cart|checkout|my-account|wp-json)|^GET \\S*\\?|woocommerce_|wordpress_logged_in" 1;
    }}
    server {{
        listen 127.0.0.1:{port}; root {home}/release;
        location = /favicon.ico {{ return 204; }}
        location / {{ try_files $uri /index.php$is_args$args; }}
        location ~ \\.php$ {{
            include /etc/nginx/fastcgi.conf; fastcgi_param HTTP_HOST $http_host;
            fastcgi_pass unix:{home}/srv/run/shop.sock;
            fastcgi_cache pages; fastcgi_cache_key $request_uri; fastcgi_cache_valid 200 1h; fastcgi_cache_lock on;
            fastcgi_cache_bypass $skip; fastcgi_no_cache $skip;
        }}
    }}
}}
"""


def fill(shop: LoopbackShop) -> int:
    """Create the products. Product number N has the ID N * 1000 + the result; the first 400 are simple."""
    shop.wear("twentytwentyfive")
    (shop.release / "wp-content" / "uploads").symlink_to(shop.home / "srv" / "shared" / "uploads")
    catalog = Path(__file__).with_name("catalog.php").read_text()
    return int(shop.php(catalog.replace("seq_1_to_2000", "seq_1_to_1000").replace("<= 800", "<= 400") + PHOTOS))


def start_single_server(home: Path, port: int) -> subprocess.Popen[bytes]:
    names = ("client_body", "proxy", "fastcgi", "scgi", "uwsgi")
    temporary = " ".join(f"{name}_temp_path {home}/{name}-temp;" for name in names)
    (config := home / "single.conf").write_text(
        SINGLE_SERVER.format(user="root", home=home, port=port, temporary=temporary)
    )
    nginx = subprocess.Popen(["nginx", "-c", config, "-e", "stderr", "-g", "daemon off;"])
    eventually(lambda: requests.get(f"http://127.0.0.1:{port}/favicon.ico", timeout=10).ok, "nginx is down", 30)
    return nginx


def main(home: Path, kind: str) -> None:
    with loopback_shop(home, balancer_rate_limits={}, **KINDS[kind]) as shop:
        shop.configure(page_cache=kind != "uncached")
        id_offset, port = fill(shop), free_port() if kind == "fastcgi" else shop.port
        single = start_single_server(home, port) if kind == "fastcgi" else None
        children = Path(f"/proc/{os.getpid()}/task/{os.getpid()}/children").read_text().split()
        names = {int(pid): Path(f"/proc/{pid}/comm").read_text() for pid in children}
        pids = [
            pid
            for pid, name in names.items()
            if name.startswith(("php-fpm", "apache2")) or (single and pid == single.pid)
        ]
        print(json.dumps({"address": shop.address, "port": port, "pids": pids, "id_offset": id_offset}), flush=True)
        sys.stdin.read()
        if single:
            single.terminate()


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
