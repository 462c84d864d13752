<?php
/**
 * Deletes the plugin's settings, locks and caches. Orders are kept. So is the payments table, which is an
 * accounting record, unless WC_REMOVE_ALL_DATA is set.
 *
 * @package Thems\PayU
 */

defined( 'WP_UNINSTALL_PLUGIN' ) || exit;

global $wpdb;
delete_option( 'woocommerce_thems_payu_settings' );
delete_option( 'thems_payu_hanging' );
delete_option( 'thems_payu_methods' );
delete_option( 'thems_payu_removed' );
delete_option( 'thems_payu_restore' );
wp_clear_scheduled_hook( 'thems_payu_reconcile' );
foreach ( array( 'woocommerce_thems_payu_', 'thems_payu_lock_', '_transient_thems_payu_', '_transient_timeout_thems_payu_' ) as $thems_payu_start ) {
	$wpdb->query( $wpdb->prepare( "DELETE FROM $wpdb->options WHERE option_name LIKE %s", $wpdb->esc_like( $thems_payu_start ) . '%' ) );
}
if ( defined( 'WC_REMOVE_ALL_DATA' ) && true === WC_REMOVE_ALL_DATA ) {
	$wpdb->query( "DROP TABLE IF EXISTS {$wpdb->prefix}thems_payu_payments" );
	delete_option( 'thems_payu_schema' );
}
