<?php

/*
Plugin Name: Page cache hints
Description: Tells the page cache which pages differ between visitors, by the conventions of WordPress and WooCommerce.
*/

// $is_fill: the page cache asks, on behalf of all anonymous visitors.
(static function (bool $is_fill): void {
    [$is_complete, $is_local] = [false, false];

    // Prices depend on the visitor's country if WooCommerce or a currency plugin looks it up. "With page caching
    // support", the URL has a hash of the location, and WooCommerce redirects visitors whose location is another.
    $has_hash = static fn(): bool => get_option('woocommerce_default_customer_address') === 'geolocation_ajax';
    add_filter('woocommerce_geolocate_ip', static function (mixed $country) use (&$is_local, $has_hash): mixed {
        $is_local = $is_local || !$has_hash();
        return $country;
    });
    add_action('init', static function () use (&$is_local, $is_fill, $has_hash): void {
        $is_local = $is_local || get_option('woocommerce_default_customer_address') === 'geolocation'
            || ($is_fill && isset($_GET['v']) && !$has_hash());
    });

    $mark = static function () use (&$is_complete, &$is_local, $is_fill): void {
        $is_local && header('Vary: X-Forwarded-For', false);
        // If the headers leave before the page is complete, the rest of it may still forbid caching.
        $is_private = (defined('DONOTCACHEPAGE') && DONOTCACHEPAGE) || ($is_fill && !$is_complete);
        if ($is_private && !preg_grep('/^cache-control:.*(private|no-cache|no-store)/i', headers_list())) {
            header('Cache-Control: no-cache, private');
        }
    };
    header_register_callback($mark);
    add_action('shutdown', static function () use (&$is_complete, $mark): void {
        $is_complete = true;
        headers_sent() || $mark();  // PHP has only one header callback, and a plugin may have replaced ours
    }, PHP_INT_MIN);

    // A shortcode or a footer may define DONOTCACHEPAGE or call nocache_headers(). So hold the page back, up to 8 MiB.
    $is_fill && ob_start(null, 8 << 20);
})(str_ends_with($_SERVER['HTTP_USER_AGENT'] ?? '', ', for all'));
