<?php

/*
Plugin Name: After a restore
Description: Shows staff the orders that `thems-jobs restore` has set back, and the scheduled actions that it holds.
*/

namespace Thems\Restore;

const OPTION = 'thems_restored';
const HELD_UNTIL = 4102444800;  // 2100-01-01; see clients/mysql/carry_over.py
const CAPABILITY = 'edit_shop_orders';
const MAX_LISTED = 50;
const RPO_S = 180;  // the binlog's upload, the replication's interval, and its pass

function read_restore(): array
{
    return (array) json_decode((string) get_option(OPTION), true);
}

function may_decide(): bool
{
    return current_user_can(CAPABILITY) || current_user_can('manage_options');
}

/** Return the end of a statement on Action Scheduler's held actions: its table, then $set, then the condition. */
function select_held(string $set = ''): string
{
    global $wpdb;
    return "{$wpdb->prefix}actionscheduler_actions $set WHERE status = 'pending' AND scheduled_date_gmt = '" . gmdate('Y-m-d H:i:s', HELD_UNTIL) . "'";
}

/** Return the number of held actions and WP-Cron events, by hook. */
function count_held(): array
{
    global $wpdb;
    $held = array_map('count', _get_cron_array()[HELD_UNTIL] ?? []);
    foreach (class_exists('ActionScheduler') ? $wpdb->get_results('SELECT hook, COUNT(*) AS number FROM ' . select_held() . ' GROUP BY hook') : [] as $row) {
        $held[$row->hook] = ($held[$row->hook] ?? 0) + $row->number;
    }
    return $held;
}

/** Run the held work of one hook now, or cancel it. */
function release(string $hook, bool $runs): void
{
    global $wpdb;
    if (class_exists('ActionScheduler')) {
        $set = $wpdb->prepare('SET status = %s, scheduled_date_gmt = UTC_TIMESTAMP(), scheduled_date_local = %s', $runs ? 'pending' : 'canceled', current_time('mysql'));
        $wpdb->query('UPDATE ' . select_held($set) . $wpdb->prepare(' AND hook = %s', $hook));
    }
    foreach (_get_cron_array()[HELD_UNTIL][$hook] ?? [] as $event) {
        wp_unschedule_event(HELD_UNTIL, $hook, $event['args']);
        $runs && wp_schedule_single_event(time(), $hook, $event['args']);
    }
}

/** Return how many payments PayU has not been asked about since the restore. At 0, stop counting. */
function count_unreconciled(array $restore): int
{
    global $wpdb;
    if (empty($restore['is_unreconciled']) || !has_action('thems_payu_reconcile')) {
        return 0;
    }
    $count = count(json_decode((string) get_option('thems_payu_restore'), true)['payments'] ?? [])
        + $wpdb->get_var("SELECT COUNT(*) FROM {$wpdb->prefix}thems_payu_payments WHERE asked_at = 1");
    $count || update_option(OPTION, json_encode(['is_unreconciled' => false] + $restore), false);
    return $count;
}

function render_button(string $label, string $choice, string $hook = ''): string
{
    $url = wp_nonce_url(admin_url('admin-post.php?' . http_build_query(['action' => OPTION] + compact('choice', 'hook'))), OPTION);
    return sprintf('<a class="button button-small" href="%s">%s</a>', esc_url($url), esc_html($label));
}

function render_order(int $id, string $status): string
{
    $order = wc_get_order($id);
    $link = $order instanceof \WC_Order ? sprintf('<a href="%s">#%s</a>', esc_url($order->get_edit_order_url()), esc_html($order->get_order_number())) : "#$id";
    if ($order instanceof \WC_Order && $order->has_status(preg_replace('/^wc-/', '', $status))) {
        return "$link (same status as before)";
    }
    return $link . ' (was ' . esc_html(wc_get_order_status_name($status)) . ')';
}

add_action('admin_notices', static function (): void {
    if (!may_decide() || !($restore = read_restore())) {
        return;
    }
    $start = '<div class="notice notice-warning"><p><strong>The shop was restored to ' . wp_date('Y-m-d H:i:s', $restore['point']) . '.</strong> ';
    if ($count = count_unreconciled($restore)) {
        echo $start, "Payments that are not reconciled with PayU yet: $count. Their orders may have been paid or refunded since. ",
            'Ship no PayU order until this notice is gone. If it stays, add the points of sale that were added after that time again.</p></div>';
    }
    if ($restore['orders'] && function_exists('wc_get_order')) {
        $listed = array_slice($restore['orders'], 0, MAX_LISTED, true);
        $more = count($restore['orders']) > MAX_LISTED ? ', and all others marked [SET BACK]' : '';
        echo $start, 'These orders were set back. Check them before you ship: ', implode(', ', array_map(render_order(...), array_keys($listed), $listed)),
            "$more.</p><p>", render_button('Done', 'done'), '</p></div>';
    }
    if ($held = count_held()) {
        echo $start, 'These scheduled actions may have run already, so they are held.</p><ul>';
        foreach ($held as $hook => $number) {
            printf('<li>%s %s %d × <code>%s</code></li>', render_button('Run', 'run', $hook), render_button('Cancel', 'cancel', $hook), $number, esc_html($hook));
        }
        echo '</ul></div>';
    }
});

add_action('admin_post_' . OPTION, static function (): void {
    check_admin_referer(OPTION);
    may_decide() || wp_die('Only users who manage orders can do this.', '', ['response' => 403]);
    $choice = $_GET['choice'] ?? '';
    $choice === 'done' ? update_option(OPTION, json_encode(['orders' => []] + read_restore()), false)
        : release((string) wp_unslash($_GET['hook'] ?? ''), $choice === 'run');
    wp_safe_redirect(wp_get_referer() ?: admin_url());
    exit;
});

add_filter('woocommerce_admin_order_buyer_name', static function (string $name, \WC_Order $order): string {
    static $orders;
    $orders ??= read_restore()['orders'] ?? [];
    return (isset($orders[$order->get_id()]) ? '[SET BACK] ' : '') . $name;
}, 10, 2);

// If the site is lost before a new payment is in the replica, PayU's notification is its only trace.
add_filter('thems_payu_unconfirmed_s', static fn(): int => RPO_S);

// A drill has production's keys and customers. It must reach neither. The option is autoloaded.
add_filter('pre_http_request', static fn(mixed $response): mixed => empty(wp_load_alloptions()['thems_drill'])
    ? $response : new \WP_Error('http_request_not_executed', 'This is a DR drill.'), PHP_INT_MAX);
add_filter('pre_wp_mail', static fn(mixed $result): mixed => empty(wp_load_alloptions()['thems_drill']) ? $result : false, PHP_INT_MIN);
