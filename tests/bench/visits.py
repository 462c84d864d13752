"""Visit a multilingual shop on loopback, and print the counts as JSON. See test_conventions.py.

Usage: python visits.py FOLDER PLUGIN_CODE. The shop is that of the checkout on PYTHONPATH, which may be an earlier one.
"""

import json
import os
import re
import shutil
import sys
from html import unescape
from pathlib import Path

from tests.support.loopback_shop import LoopbackShop, loopback_shop

POLYLANG = os.environ.get("POLYLANG", "")
VISITORS, LATER_S = 30, 86400
STATIC = re.compile(r"""/wp-(?:content|includes)/[^"'\s)\\]+\.(?:css|js|png|jpg|webp|svg|woff2)(?:\?[^"'\s)\\]*)?""")
LANGUAGES = """
foreach (['en' => 'en_US', 'de' => 'de_DE'] as $slug => $locale) {
    PLL()->model->add_language(['name' => $slug, 'slug' => $slug, 'locale' => $locale, 'rtl' => 0, 'term_group' => 0]);
}
"""
PAGES = """
foreach (['en', 'de'] as $language) foreach (['about', 'hats', 'coats', 'delivery'] as $name) {
    $id = wp_insert_post(['post_type' => 'page', 'post_status' => 'publish', 'post_title' => "$name $language"]);
    function_exists('pll_set_post_language') && pll_set_post_language($id, $language);
    echo wp_make_link_relative(get_permalink($id)), ' ';
}
update_option('woocommerce_coming_soon', 'no');
delete_option('rewrite_rules');
"""


def add_languages(shop: LoopbackShop, look_alike: str) -> list[str]:
    """Install Polylang or its look-alike, and return the paths of pages in two languages."""
    plugin = shop.release / "wp-content" / "mu-plugins" / "languages.php"
    plugin.write_text("<?php PHP_SAPI === 'cli' && define('PLL_ADMIN', true);" if POLYLANG else f"<?php {look_alike}")
    if POLYLANG:
        shutil.copytree(POLYLANG, shop.release / "wp-content" / "plugins" / "polylang")
        release = json.loads((shop.release / ".release.json").read_text())
        release["plugins"].append("polylang/polylang.php")
        (shop.release / ".release.json").write_text(json.dumps(release))
        assert "error" not in (told := shop.run("plugins")), told
        shop.php(LANGUAGES)
    return shop.php(PAGES).split()


def count_hits(shop: LoopbackShop, paths: list[str]) -> dict[str, int]:
    """Let each visitor open each page, with the plugin's cookie from the second page on."""
    hits = 0
    for visitor in range(VISITORS):
        for number, path in enumerate(paths):
            cookie = {"Cookie": "pll_language=de"} if number else {}
            page = shop.ask(path, visitor=f"192.0.2.{visitor + 1}", headers=cookie)
            assert page.status_code == 200, (path, page.status_code)
            assert not POLYLANG or f'lang="{"de" if path.startswith("/de/") else "en"}-' in page.text, path
            hits += page.headers.get("X-Cache-Status") == "HIT"
    return {"views": VISITORS * len(paths), "hits": hits}


def count_downloads(shop: LoopbackShop, path: str) -> dict[str, int]:
    """Fetch a page's static files, and again a day later as a browser would: by max-age, or else by ETag."""
    counts = dict.fromkeys(("files", "requests", "downloads"), 0)
    for url in set(STATIC.findall(unescape(shop.ask(path).text))):
        if (first := shop.ask(url)).status_code != 200:
            continue
        counts["files"] += 1
        max_age = re.search(r"max-age=(\d+)", first.headers.get("Cache-Control", ""))
        if not max_age or int(max_age[1]) <= LATER_S:
            counts["requests"] += 1
            counts["downloads"] += shop.ask(url, headers={"If-None-Match": first.headers["ETag"]}).status_code != 304
    return counts


if __name__ == "__main__":
    with loopback_shop(Path(sys.argv[1]), balancer_cache_ttl_s=600) as running:
        pages = add_languages(running, sys.argv[2])
        print(json.dumps(count_hits(running, pages) | count_downloads(running, pages[0])))
