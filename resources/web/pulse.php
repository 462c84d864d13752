<?php

// Reports WooCommerce's latest order time, its orders per hour, and its overdue Action Scheduler actions.
// zabbix-sync sends this script after a line that sets $asked: `since` (Unix time).
// Prints one line of JSON, or nothing without WooCommerce or if a query fails.

if (!class_exists('WooCommerce')) {
    exit;
}
$new = get_option('woocommerce_custom_orders_table_enabled') === 'yes';
[$table, $at, $type, $status] = $new ? ['wc_orders', 'date_created_gmt', 'type', 'status'] : ['posts', 'post_date_gmt', 'post_type', 'post_status'];
$hours = $wpdb->get_results($wpdb->prepare(
    "SELECT TIMESTAMPDIFF(HOUR, '1970-01-01', $at) * 3600 AS hour, COUNT(*) AS orders, TIMESTAMPDIFF(SECOND, '1970-01-01', MAX($at)) AS last
     FROM {$wpdb->prefix}$table WHERE $type = 'shop_order' AND $at >= %s AND $status IN ('wc-processing', 'wc-on-hold', 'wc-completed',
     'wc-refunded') GROUP BY 1 ORDER BY 1",
    gmdate('Y-m-d H:i:s', (int) $asked['since'])
));
if ($wpdb->last_error) {
    exit(1);
}
// Action Scheduler runs every minute, so an action is overdue after 15 minutes.
$late = $wpdb->get_row($wpdb->prepare(
    "SELECT COUNT(*) AS actions, TIMESTAMPDIFF(SECOND, '1970-01-01', MIN(scheduled_date_gmt)) AS since
     FROM {$wpdb->prefix}actionscheduler_actions WHERE status = 'pending' AND scheduled_date_gmt < %s",
    gmdate('Y-m-d H:i:s', time() - 900)
));
if ($wpdb->last_error) {
    exit(1);
}
$last = $hours ? (int) end($hours)->last : 0;
echo json_encode(['hours' => array_map(static fn($row) => [(int) $row->hour, (int) $row->orders], $hours), 'last' => $last,
    'reopened' => max(0, -(int) get_option('thems_maintenance')),  // see maintenance.php
    'late' => (int) ($late->actions ?? 0), 'late_since' => (int) ($late->since ?? 0)]);
