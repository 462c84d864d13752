<?php

// Tags a page with what was read for it (see log.php), and gives it the long TTL. Only cache fills load this file.

namespace Thems\PageCache;

const MAX_HEADER_BYTES = 8000;  // HAProxy passes 16 kB of headers

(static function (): void {
    // All that the page shows must be read after the position, but WordPress has loaded the options already.
    $position = read_position();
    wp_using_ext_object_cache() || wp_cache_flush();
    [$tags, $options, $ttl_s] = [[], [], (int) THEMS_PAGE_CACHE_TTL_S];

    add_filter('pre_option', static function (mixed $value, mixed $name = '') use (&$options): mixed {
        $options[(string) $name] = true;
        return $value;
    }, 10, 2);
    add_filter('get_post_metadata', static function (mixed $value, mixed $id, mixed $key) use (&$tags): mixed {
        $tags['p' . (int) $id] = $tags[($key === '_stock' ? 'q' : 'p') . (int) $id] = true;
        return $value;
    }, 10, 3);
    foreach (['product', 'product_variation'] as $kind) {
        add_filter("woocommerce_{$kind}_get_stock_quantity", static function (mixed $quantity, object $product) use (&$tags): mixed {
            $tags['q' . ($product->get_parent_id() ?: $product->get_id())] = true;
            return $quantity;
        }, 10, 2);
    }
    add_action('pre_get_posts', static function (\WP_Query $query) use (&$tags): void {
        foreach (array_filter((array) $query->get('post_type'), 'is_string') as $type) {
            $tags[hash_tag('y', $type)] = true;
        }
    }, PHP_INT_MAX);
    // A nonce is valid for at least half of its life, and an edge may serve a page at twice the TTL.
    add_filter('nonce_life', static function (mixed $life_s) use (&$ttl_s): mixed {
        $ttl_s = min($ttl_s, intdiv((int) $life_s, 4));
        return $life_s;
    }, PHP_INT_MAX);

    add_action('shutdown', static function () use (&$tags, &$options, &$ttl_s, $position): void {
        if (headers_sent() || !in_array(http_response_code(), [200, 404], true)) {
            return;
        }
        $named = array_filter(array_keys($options), static fn(string $name): bool => !is_internal_option($name));
        $all = [...find_list_tags(), ...array_keys($tags), ...array_map(static fn(string $name) => hash_tag('o', $name), $named)];
        $header = implode(' ', $all);
        $origin = "{$_SERVER['REQUEST_TIME']} $position " . basename(realpath(ABSPATH));
        header("X-Cache-Tags: $origin " . (strlen($header) > MAX_HEADER_BYTES ? 'any' : $header));
        // A point in time, because the caches fill each other. 404 pages keep the short TTL, or bots would fill the cache.
        http_response_code() === 404 || preg_grep('/^x-accel-expires:/i', headers_list()) || header('X-Accel-Expires: @' . (time() + $ttl_s));
    }, PHP_INT_MIN);
})();

/** Return the tags for products that are not on the page, but may come onto it. */
function find_list_tags(): array
{
    if (Response::$is_empty_cart || !did_action('wp') || is_favicon() || is_singular('product')) {
        return [];
    }
    return is_tax(get_object_taxonomies('product') ?: ['product_cat']) ? ['t' . get_queried_object_id()] : ['lists'];
}
