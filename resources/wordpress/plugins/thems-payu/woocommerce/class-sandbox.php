<?php
/**
 * Marks everything that happens in PayU's sandbox.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Marks sandbox orders as tests: at checkout, in wp-admin, in emails and in the order's meta data.
 */
final class Sandbox {

	private const META = '_thems_payu_sandbox';

	/**
	 * Register the hooks. The mark in the payment method's title reaches the order's pages, emails and invoices.
	 */
	public static function start(): void {
		add_filter( 'woocommerce_admin_order_buyer_name', array( self::class, 'prefix' ), 10, 2 );
		foreach ( array( 'new', 'cancelled', 'failed', 'customer_processing', 'customer_completed', 'customer_on_hold', 'customer_refunded', 'customer_failed', 'customer_cancelled' ) as $email ) {
			add_filter( "woocommerce_email_subject_{$email}_order", array( self::class, 'prefix' ), 10, 2 );
		}
	}

	/**
	 * Whether a payment is from the sandbox, and the shop has gone live since.
	 *
	 * @param Payment $payment The payment.
	 */
	public static function is_over( Payment $payment ): bool {
		return $payment->is_test() && 'live' === Settings::mode();
	}

	/**
	 * Add the mark to a payment method's title, or remove it.
	 *
	 * @param string $title   The title.
	 * @param bool   $is_test Whether it is for the sandbox.
	 */
	public static function label( string $title, bool $is_test ): string {
		return str_replace( ' [TEST]', '', $title ) . ( $is_test ? ' [TEST]' : '' );
	}

	/**
	 * Mark an order as a test, or remove the mark.
	 *
	 * @param \WC_Order $order   The order, which is not saved.
	 * @param bool      $is_test Whether its payment is in the sandbox.
	 */
	public static function mark( \WC_Order $order, bool $is_test ): void {
		$order->set_payment_method_title( self::label( $order->get_payment_method_title( 'edit' ), $is_test ) );
		if ( ! $is_test ) {
			$order->delete_meta_data( self::META );
		} elseif ( ! $order->get_meta( self::META ) ) {
			$order->update_meta_data( self::META, 'yes' );
			$order->add_order_note( __( 'This is a test order in PayU\'s sandbox. No money moves. Do not ship it.', 'thems-payu' ) );
		}
	}

	/**
	 * Put the mark before a text about a test order.
	 *
	 * @param string $text  An email's subject, or the buyer's name in the list of orders.
	 * @param mixed  $order The order.
	 */
	public static function prefix( $text, $order ): string {
		return ( $order instanceof \WC_Order && self::is_test( $order ) ? '[TEST] ' : '' ) . $text;
	}

	/**
	 * Whether an order is marked as a test.
	 *
	 * @param \WC_Order $order The order.
	 */
	public static function is_test( \WC_Order $order ): bool {
		return $order->get_meta( self::META ) && Method_Gateway::is_ours( $order );
	}
}
