<?php

// The cart part of the synthetic check (role shop_check): writes to the database as a buyer's request does.
//
// Responds with the URLs of a product and of the cart, or with 503 and an error. It is public, so it writes at most
// every two seconds, always the same rows, and reveals no error text. The load balancers log and strip X-Orders.
const THEMS_WRITE_INTERVAL_S = 2;
const THEMS_STAMP = 'thems_shop_check';

function thems_respond(int $status, array $result): never
{
    http_response_code($status);
    header('Content-Type: application/json');
    header('Cache-Control: no-store');
    exit(json_encode($result) . "\n");
}

function thems_write(string $what, string $statement, mixed ...$values): void
{
    global $wpdb;
    // The second attempt is for a conflict with another check.
    if ($wpdb->query($wpdb->prepare($statement, ...$values)) === false && $wpdb->query($wpdb->prepare($statement, ...$values)) === false) {
        $reason = preg_match('/read.only/i', $wpdb->last_error) ? 'is read-only' : 'refuses writes';
        thems_respond(503, ['error' => "$what cannot be stored, the database $reason"]);
    }
}

/** Return the orders' table, its column with the creation time in UTC, and a condition; null without a shop plugin. */
function thems_find_orders(): ?array
{
    global $wpdb;
    $placed = "NOT IN ('wc-checkout-draft', 'auto-draft', 'wc-failed')";
    return match (true) {
        !class_exists('WooCommerce') => defined('Thems\Shop\CART') ? ["{$wpdb->prefix}thems_orders", 'placed_at', '1'] : null,
        get_option('woocommerce_custom_orders_table_enabled') === 'yes'
            => ["{$wpdb->prefix}wc_orders", 'date_created_gmt', "type = 'shop_order' AND status $placed"],
        default => [$wpdb->posts, 'post_date_gmt', "post_type = 'shop_order' AND post_status $placed"],
    };
}

function thems_check_writes(): void
{
    global $wpdb;
    if (class_exists('WooCommerce')) {
        thems_write('carts', "INSERT INTO {$wpdb->prefix}woocommerce_sessions (session_key, session_value, session_expiry)
            VALUES (%s, 'a:0:{}', %d) ON DUPLICATE KEY UPDATE session_expiry = VALUES(session_expiry)", THEMS_STAMP, time());
    }
    if ([$table, $created, $condition] = thems_find_orders()) {
        thems_write('orders', "UPDATE $table SET id = id WHERE id = %d", 0);  // no such order: it tests locks and privileges
        // Only the newest rows are read, so that this is fast without an index.
        header('X-Orders: ' . (int) $wpdb->get_var($wpdb->prepare(
            "SELECT COUNT(*) FROM (SELECT $created AS created, $condition AS is_order FROM $table ORDER BY id DESC LIMIT 2000) AS newest
             WHERE is_order AND created > %s",
            gmdate('Y-m-d H:i:s', time() - 60)
        )));
    }
    thems_write('carts', "INSERT INTO $wpdb->options (option_name, option_value, autoload) VALUES (%s, %d, 'no')
        ON DUPLICATE KEY UPDATE option_value = VALUES(option_value)", THEMS_STAMP, time());
}

/** Return why nobody can pay, or ''. A gateway answers through the filter, from a cache: this page is public. */
function thems_find_payment_problem(): string
{
    $is_enabled = static fn($gateway): bool => $gateway->enabled === 'yes' && !str_starts_with($gateway->id, 'thems_payu_');
    $has_none = class_exists('WooCommerce') && !array_filter(WC()->payment_gateways()->payment_gateways(), $is_enabled);
    return $has_none ? 'no payment method is enabled' : (string) apply_filters('thems_payment_problem', '');
}

if (!is_file('/srv/shop/current/wp-load.php')) {
    thems_respond(503, ['error' => 'a web server has no release']);
}
require realpath('/srv/shop/current/wp-load.php');
$wpdb->hide_errors();
$written_at = (int) $wpdb->get_var($wpdb->prepare("SELECT option_value FROM $wpdb->options WHERE option_name = %s", THEMS_STAMP));
if (abs(time() - $written_at) >= THEMS_WRITE_INTERVAL_S) {
    thems_check_writes();
}
$products = get_posts(['post_type' => 'product', 'numberposts' => 1, 'has_password' => false]);
$cart = class_exists('WooCommerce') ? wc_get_page_id('cart') : get_page_by_path('cart')?->ID;
// Carts and logins need cookies. A caller can check that one arrives; it expires at once.
$cookie = isset($_GET['cookie']) ? THEMS_STAMP : '';
if ($cookie) {
    header("Set-Cookie: $cookie=1; Max-Age=0", false);
}
thems_respond(200, [
    'cookie' => $cookie,
    'payments' => isset($_GET['payments']) && ($products || !class_exists('WooCommerce')) ? thems_find_payment_problem() : '',
    'product' => $products ? get_permalink($products[0]) : '',
    'cart' => $cart > 0 && get_post_status($cart) === 'publish' ? get_permalink($cart) : '',
]);
