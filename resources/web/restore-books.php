<?php

// After a restore: adds a note to each order that was set back, and reconciles the payments with PayU.
// Prints {"set_back": orders, "flagged": orders with a flagged payment, "unchecked": payments that PayU was not asked about}.

$restored = json_decode((string) get_option('thems_restored'), true);
foreach (function_exists('wc_get_order') && empty($restored['is_noted']) ? $restored['orders'] : [] as $id => $status) {
    ($order = wc_get_order($id)) instanceof WC_Order && $order->add_order_note(esc_html(sprintf(
        'The shop was restored to %s. Later changes of this order are lost. Its status was "%s".',
        wp_date('Y-m-d H:i:s', $restored['point']),
        wc_get_order_status_name($status)
    )));
}
update_option('thems_restored', json_encode(['is_noted' => true] + $restored), false);

ob_start();
do_action('thems_payu_reconcile');
ob_end_clean();
wp_cache_delete('thems_payu_restore', 'options');
$left = json_decode((string) get_option('thems_payu_restore'), true);  // an older plugin leaves it for its next version
$unchecked = has_action('thems_payu_reconcile') ? $wpdb->get_var("SELECT COUNT(*) FROM {$wpdb->prefix}thems_payu_payments WHERE asked_at = 1") : 0;
$unchecked += count($left['payments'] ?? []);
update_option('thems_restored', json_encode(['is_noted' => true, 'is_unreconciled' => $unchecked > 0] + $restored), false);
echo json_encode([
    'set_back' => count($restored['orders']),
    'flagged' => json_decode((string) get_option('thems_payu_hanging'), true)['orders'] ?? 0,
    'unchecked' => $unchecked,
]);
