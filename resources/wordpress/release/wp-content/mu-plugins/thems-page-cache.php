<?php

/*
Plugin Name: Page cache
Description: Tells the page cache which pages differ between visitors, what each page shows, and what has changed.
*/

namespace Thems\PageCache;

require_once __DIR__ . '/thems-page-cache/log.php';
require __DIR__ . '/thems-page-cache/changes.php';
require __DIR__ . '/thems-page-cache/sessions.php';

// The page cache asks, on behalf of all anonymous visitors.
define('Thems\PageCache\IS_FILL', str_ends_with($_SERVER['HTTP_USER_AGENT'] ?? '', ', for all'));

/** What the headers say about this response. */
final class Response
{
    public static bool $is_complete = false;
    public static bool $is_local = false;  // it depends on the visitor's country
    public static bool $is_empty_cart = false;  // WooCommerce forbids caching it, but it is the same for all
    private static bool $is_marked = false;

    /** Without output, PHP calls this again after its extensions have shut down. So the second call must use none. */
    public static function mark(): void
    {
        self::$is_local && header('Vary: X-Forwarded-For', false);
        // If the headers leave before the page is complete, the rest of it may still forbid caching.
        $is_private = (defined('DONOTCACHEPAGE') && DONOTCACHEPAGE && !self::$is_empty_cart) || (IS_FILL && !self::$is_complete);
        $says = static fn(string $word): array => array_filter(headers_list(), static fn(string $header): bool =>
            stripos($header, 'cache-control:') === 0 && stripos($header, $word));
        if ($is_private && !array_filter(['private', 'no-cache', 'no-store'], $says)) {
            header('Cache-Control: no-cache, private');
        }
        IS_FILL || self::$is_marked || park_idle_session();
        self::$is_marked = true;
    }

    /** Make the response to a mini-cart cacheable, unless it has the visitor's own address. */
    public static function share_empty_cart(): void
    {
        self::$is_empty_cart = true;
        self::$is_local = self::$is_local || is_geolocated();
        header_remove('Expires');
        header('Cache-Control: max-age=0');
    }
}

function is_geolocated(): bool
{
    return str_starts_with((string) get_option('woocommerce_default_customer_address'), 'geolocation');
}

// Prices depend on the visitor's country if WooCommerce or a currency plugin looks it up. "With page caching
// support", the URL has a hash of the location, and WooCommerce redirects visitors whose location is another.
function has_location_hash(): bool
{
    return get_option('woocommerce_default_customer_address') === 'geolocation_ajax';
}

add_filter('woocommerce_geolocate_ip', static function (mixed $country): mixed {
    Response::$is_local = Response::$is_local || !has_location_hash();
    return $country;
});
add_action('init', static function (): void {
    Response::$is_local = Response::$is_local || (!has_location_hash() && (is_geolocated() || (IS_FILL && isset($_GET['v']))));
});

header_register_callback(Response::mark(...));
add_action('shutdown', static function (): void {
    Response::$is_complete = true;
    headers_sent() || Response::mark();  // PHP has only one header callback, and a plugin may have replaced ours
}, PHP_INT_MIN);

// WordPress redirects to its logo, and a redirect is cached only for seconds.
add_action('do_faviconico', static function (): void {
    $logo = glob(ABSPATH . WPINC . '/images/w-logo-*-white-bg.png');
    if ($logo && !get_site_icon_url()) {
        header('Content-Type: image/png', true, 200);
        header('Cache-Control: max-age=3600');
        exit(file_get_contents(end($logo)));
    }
}, PHP_INT_MAX);

if (IS_FILL) {
    // A shortcode or a footer may define DONOTCACHEPAGE or call nocache_headers(). So hold the page back, up to 8 MiB.
    ob_start(null, 8 << 20);
    if (defined('THEMS_PAGE_CACHE_TTL_S') && THEMS_PAGE_CACHE_TTL_S) {
        require __DIR__ . '/thems-page-cache/tags.php';
    }

    // WordPress forbids caching any 404 page, so a dead link would be rendered twice: for the cache and for the visitor.
    add_filter('pre_handle_404', static function (mixed $is_handled): mixed {
        preg_grep('/^cache-control:/i', headers_list()) || add_action('wp', static function (): void {
            is_404() && array_map('header_remove', ['Cache-Control', 'Expires']);
        }, PHP_INT_MIN);
        return $is_handled;
    }, PHP_INT_MAX);

    add_action('wc_ajax_get_refreshed_fragments', static function (): void {
        Response::share_empty_cart();
        add_filter('nocache_headers', '__return_empty_array', PHP_INT_MAX);  // wp_die() sends them again
    }, PHP_INT_MIN);
    // The Cart-Token names a session, so it is never shared. The nonce is that of all guests.
    add_filter('rest_pre_serve_request', static function (mixed $served, mixed $response, \WP_REST_Request $request): mixed {
        if ($request->get_route() === '/wc/store/v1/cart' && $request->get_method() === 'GET' && !$response->is_error()) {
            header_remove('Cart-Token');
            $varies = array_diff(preg_grep('/^vary:/i', headers_list()), ['Vary: Origin']);  // such requests have none
            header_remove('Vary');
            array_map(static fn(string $header) => header($header, false), $varies);
            Response::share_empty_cart();
        }
        return $served;
    }, PHP_INT_MAX, 3);
}
