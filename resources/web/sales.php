<?php

// Reports orders, revenue and units sold. daily-report sends this script after a line that sets $asked: `spans` (pairs
// of Unix times) and `paths` (whose titles to look up). Best sellers and units sold are those of the first span.
// Prints one line of JSON, or nothing if there is neither WooCommerce nor the sample shop.
// It queries the orders directly, because WooCommerce Analytics may lag by twelve hours.

// $orders selects a span's orders. $items selects what they contain, and takes that selection as `o`.
if (function_exists('get_woocommerce_currency')) {
    $currency = get_woocommerce_currency();
    $no_orders = "'auto-draft', 'trash', 'wc-pending', 'wc-failed', 'wc-cancelled', 'wc-checkout-draft', 'wc-trash'";
    $tests = "meta_key = '_thems_payu_sandbox'";  // no money moves in PayU's sandbox
    // A refund is stored as a separate order with a negative total.
    $orders = Automattic\WooCommerce\Utilities\OrderUtil::custom_orders_table_usage_is_enabled()
        ? "SELECT id, type, currency, total_amount AS total FROM {$wpdb->prefix}wc_orders
           WHERE type IN ('shop_order', 'shop_order_refund') AND status NOT IN ($no_orders) AND date_created_gmt >= %s AND date_created_gmt < %s
           AND IF(type = 'shop_order', id, parent_order_id) NOT IN (SELECT order_id FROM {$wpdb->prefix}wc_orders_meta WHERE $tests AND order_id)"
        : "SELECT ID AS id, post_type AS type, c.meta_value AS currency, t.meta_value AS total FROM $wpdb->posts
           LEFT JOIN $wpdb->postmeta t ON t.post_id = ID AND t.meta_key = '_order_total'
           LEFT JOIN $wpdb->postmeta c ON c.post_id = ID AND c.meta_key = '_order_currency'
           WHERE post_type IN ('shop_order', 'shop_order_refund') AND post_status NOT IN ($no_orders) AND post_date_gmt >= %s AND post_date_gmt < %s
           AND IF(post_type = 'shop_order', ID, post_parent) NOT IN (SELECT post_id FROM $wpdb->postmeta WHERE $tests)";
    // A deleted product keeps its name in the order. Imported orders may have the product ID 0.
    $items = "SELECT p.meta_value AS id, COALESCE(MAX(product.post_title), MAX(i.order_item_name)) AS title, SUM(q.meta_value) AS pieces FROM o
        JOIN {$wpdb->prefix}woocommerce_order_items i ON i.order_id = o.id AND i.order_item_type = 'line_item' AND o.type = 'shop_order'
        JOIN {$wpdb->prefix}woocommerce_order_itemmeta p ON p.order_item_id = i.order_item_id AND p.meta_key = '_product_id'
        JOIN {$wpdb->prefix}woocommerce_order_itemmeta q ON q.order_item_id = i.order_item_id AND q.meta_key = '_qty'
        LEFT JOIN $wpdb->posts product ON product.ID = p.meta_value
        GROUP BY p.meta_value, IF(p.meta_value = '0', i.order_item_name, '')";
} elseif (function_exists('Thems\Shop\place_order')) {
    $currency = 'EUR';
    $orders = "SELECT id, 'shop_order' AS type, 'EUR' AS currency, cents / 100 AS total FROM {$wpdb->prefix}thems_orders
        WHERE placed_at >= %s AND placed_at < %s";
    $items = "SELECT slug AS id, MAX(name) AS title, SUM(number) AS pieces FROM o
        JOIN {$wpdb->prefix}thems_order_lines ON order_id = o.id JOIN {$wpdb->prefix}thems_products USING (slug) GROUP BY slug";
} else {
    exit;
}
$plain = static fn(string $html): string => html_entity_decode(wp_strip_all_tags($html), ENT_QUOTES | ENT_HTML5, 'UTF-8');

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
$products = $wpdb->get_results("WITH o AS ($first) $items ORDER BY pieces DESC, title");
$sold = array_column($products, 'pieces', 'id');
$best = array_map(
    static fn($product) => ['title' => $plain($product->title), 'sold' => (int) $product->pieces],
    array_slice($products, 0, 8)
);
$pages = [];
foreach ($asked['paths'] as $path) {
    $id = url_to_postid(home_url($path));
    if ($id && get_post_status($id) === 'publish') {
        $pages[$path] = ['title' => $plain(get_the_title($id)),
            'product' => get_post_type($id) === 'product', 'sold' => (int) ($sold[$id] ?? 0)];
    }
}
$hanging = json_decode((string) get_option('thems_payu_hanging'), true)['orders'] ?? 0;
echo json_encode(['currency' => $currency, 'hanging' => $hanging, 'spans' => $spans, 'pages' => (object) $pages, 'best' => $best]);
