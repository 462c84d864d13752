<?php
// Reports orders, revenue and units sold. daily-report sends this script after a line that sets $asked: `spans` (pairs
// of Unix times) and `paths` (whose titles to look up). Prints one line of JSON, or nothing without WooCommerce.
// It queries the orders directly, because WooCommerce Analytics may lag by twelve hours.

$_SERVER += ['HTTP_HOST' => 'localhost', 'REQUEST_METHOD' => 'GET', 'REQUEST_URI' => '/', 'SERVER_PROTOCOL' => ''];
ob_start();
require '/srv/shop/current/wp-load.php';
ob_end_clean();
if (!function_exists('get_woocommerce_currency')) {
    exit;
}
$currency = get_woocommerce_currency();
$no_orders = "'auto-draft', 'trash', 'wc-pending', 'wc-failed', 'wc-cancelled', 'wc-checkout-draft', 'wc-trash'";
// A refund is stored as a separate order with a negative total.
$orders = Automattic\WooCommerce\Utilities\OrderUtil::custom_orders_table_usage_is_enabled()
    ? "SELECT id, type, currency, total_amount AS total FROM {$wpdb->prefix}wc_orders
       WHERE type IN ('shop_order', 'shop_order_refund') AND status NOT IN ($no_orders) AND date_created_gmt >= %s AND date_created_gmt < %s"
    : "SELECT ID AS id, post_type AS type, c.meta_value AS currency, t.meta_value AS total FROM $wpdb->posts
       LEFT JOIN $wpdb->postmeta t ON t.post_id = ID AND t.meta_key = '_order_total'
       LEFT JOIN $wpdb->postmeta c ON c.post_id = ID AND c.meta_key = '_order_currency'
       WHERE post_type IN ('shop_order', 'shop_order_refund') AND post_status NOT IN ($no_orders) AND post_date_gmt >= %s AND post_date_gmt < %s";

$spans = [];
foreach ($asked['spans'] as $span) {
    $within = $wpdb->prepare($orders, array_map(static fn($at) => gmdate('Y-m-d H:i:s', (int) $at), $span));
    $row = $wpdb->get_row($wpdb->prepare(
        "SELECT COUNT(IF(type = 'shop_order', 1, NULL)) AS orders, COALESCE(SUM(IF(currency = %s, total, 0)), 0) AS turnover,
         COUNT(IF(type = 'shop_order' AND currency <> %s, 1, NULL)) AS others FROM ($within) o",
        $currency,
        $currency
    ));
    $spans[] = ['orders' => (int) $row->orders, 'turnover' => round((float) $row->turnover, 2), 'foreign' => (int) $row->others];
    $first ??= $within;
}
$sold = $wpdb->get_results(
    "SELECT p.meta_value AS id, SUM(q.meta_value) AS pieces FROM ($first) o
     JOIN {$wpdb->prefix}woocommerce_order_items i ON i.order_id = o.id AND i.order_item_type = 'line_item' AND o.type = 'shop_order'
     JOIN {$wpdb->prefix}woocommerce_order_itemmeta p ON p.order_item_id = i.order_item_id AND p.meta_key = '_product_id'
     JOIN {$wpdb->prefix}woocommerce_order_itemmeta q ON q.order_item_id = i.order_item_id AND q.meta_key = '_qty' GROUP BY p.meta_value",
    OBJECT_K
);
$pages = [];
foreach ($asked['paths'] as $path) {
    $id = url_to_postid(home_url($path));
    if ($id && get_post_status($id) === 'publish') {
        $pages[$path] = ['title' => html_entity_decode(wp_strip_all_tags(get_the_title($id)), ENT_QUOTES | ENT_HTML5, 'UTF-8'),
            'product' => get_post_type($id) === 'product', 'sold' => (int) ($sold[$id]->pieces ?? 0)];
    }
}
$hanging = json_decode((string) get_option('thems_payu_hanging'), true)['orders'] ?? 0;
echo json_encode(['currency' => $currency, 'hanging' => $hanging, 'spans' => $spans, 'pages' => (object) $pages]);
