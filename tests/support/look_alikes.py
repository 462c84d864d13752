"""Small plugins that behave like popular ones toward the page cache and paid downloads."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.loopback_shop import LoopbackShop

# Like a multilingual plugin: it remembers the language in a cookie, by JavaScript if it knows of a page cache.
LANGUAGES = """
add_action('wp', fn() => WP_CACHE || setcookie('pll_language', 'en'));
add_action('wp_footer', fn() => WP_CACHE && print('<script>document.cookie = "pll_language=en"</script>'));
"""
# Like WooCommerce: /?download_file=PATH is a paid download, which PHP sends unless someone else does.
DOWNLOADS = """
class WC_Download_Handler {
    static function parse_file_path($path) { return ['remote_file' => false, 'file_path' => $path]; }
}
add_action('init', function () {
    if ($path = $_GET['download_file'] ?? '') {
        do_action('woocommerce_download_file_force', wp_get_upload_dir()['basedir'] . "/$path", 'book.zip');
        exit('sent by PHP');
    }
});
"""


@contextmanager
def run_plugin(shop: LoopbackShop, name: str, code: str) -> Iterator[None]:
    """Run PHP code as a must-use plugin. `name` must be new, because OPcache remembers files."""
    file = shop.release / "wp-content" / "mu-plugins" / f"zz-{name}.php"
    file.write_text(f"<?php {code}")
    try:
        yield
    finally:
        file.unlink()
