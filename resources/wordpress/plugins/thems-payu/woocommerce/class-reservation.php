<?php
/**
 * The stock and the cart of an order that is being paid.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Keeps an order's stock reserved while PayU can deliver its money, and takes its items out of the cart afterwards.
 */
final class Reservation {

	/**
	 * An upper limit: a transfer that began in time can take days. WooCommerce releases the stock as soon as the order is
	 * paid, failed or cancelled, and an order fails when its payment expires.
	 */
	private const RESERVE_S = 14 * 86400;

	private const SESSION_KEY = 'thems_payu_cart';

	/**
	 * Register the hooks.
	 */
	public static function start(): void {
		// WooCommerce only ignores a failed order's reservation. A retry would revive it without checking the stock.
		add_action( 'woocommerce_order_status_failed', static fn( $id, $order ) => Method_Gateway::is_ours( $order ) && wc_release_stock_for_order( $order ), 10, 2 );
		add_action( 'woocommerce_cart_loaded_from_session', array( self::class, 'remove_paid_items' ) );
		add_action( 'woocommerce_cart_emptied', static fn() => WC()->session && WC()->session->set( self::SESSION_KEY, null ) );
	}

	/**
	 * Return how long a buyer has to start paying, in seconds: WooCommerce's "Hold stock", or else PayU's default.
	 */
	public static function get_validity_s(): int {
		$minutes = 'yes' === get_option( 'woocommerce_manage_stock' ) ? (int) get_option( 'woocommerce_hold_stock_minutes', 60 ) : 0;
		return $minutes > 0 ? $minutes * MINUTE_IN_SECONDS : DAY_IN_SECONDS;
	}

	/**
	 * Reserve the stock of an order that has none reserved, such as a failed one. WooCommerce throws if it is sold out.
	 *
	 * @param \WC_Order $order The order.
	 */
	public static function reserve( \WC_Order $order ): void {
		global $wpdb;
		$is_reserved = $wpdb->get_var( $wpdb->prepare( "SELECT 1 FROM $wpdb->wc_reserved_stock WHERE order_id = %d AND expires > NOW()", $order->get_id() ) );
		if ( ! $is_reserved && ! $order->get_data_store()->get_stock_reduced( $order->get_id() ) ) {
			wc_reserve_stock_for_order( $order );
		}
	}

	/**
	 * Extend the reservation of an order whose payment has started, and remember its items in the buyer's session.
	 *
	 * @param \WC_Order $order The order.
	 */
	public static function extend( \WC_Order $order ): void {
		global $wpdb;
		$wpdb->query( $wpdb->prepare( "UPDATE $wpdb->wc_reserved_stock SET expires = NOW() + INTERVAL %d SECOND WHERE order_id = %d", self::RESERVE_S, $order->get_id() ) );
		if ( WC()->session && WC()->cart && ! WC()->cart->is_empty() && $order->has_cart_hash( WC()->cart->get_cart_hash() ) ) {
			$items = wp_list_pluck( WC()->cart->get_cart(), 'quantity' );
			WC()->session->set( self::SESSION_KEY, array( $order->get_id() => $items ) + (array) WC()->session->get( self::SESSION_KEY ) );
		}
	}

	/**
	 * Take the items of paid orders out of the cart. The buyer may never return from the bank's app to the thank-you page.
	 *
	 * @param \WC_Cart $cart The cart.
	 */
	public static function remove_paid_items( $cart ): void {
		$orders   = (array) WC()->session->get( self::SESSION_KEY );
		$has_paid = static fn( Payment $one ): bool => in_array( $one->status, Payment::FUNDED, true );
		try {
			$paid = array_filter( $orders, static fn( int $id ): bool => (bool) array_filter( Payments::of_order( $id ), $has_paid ), ARRAY_FILTER_USE_KEY );
		} catch ( Failure $failure ) {
			return; // The next request tries again.
		}
		if ( array() === $paid ) {
			return;
		}
		WC()->session->set( self::SESSION_KEY, array_diff_key( $orders, $paid ) );
		foreach ( $paid as $items ) {
			foreach ( array_intersect_key( $items, $cart->get_cart_contents() ) as $key => $quantity ) {
				$cart->set_quantity( $key, max( 0, $cart->get_cart_item( $key )['quantity'] - $quantity ), false );
			}
		}
		if ( $cart->is_empty() ) {
			$cart->empty_cart();
		}
		$cart->calculate_totals();
	}
}
