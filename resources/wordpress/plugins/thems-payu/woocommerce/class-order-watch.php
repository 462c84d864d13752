<?php
/**
 * Order status changes that affect open payments.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Captures held money when an order proceeds, and cancels payments that are no longer needed.
 */
final class Order_Watch {

	/**
	 * Register the WooCommerce hooks.
	 */
	public static function start(): void {
		add_action( 'woocommerce_order_status_changed', array( self::class, 'follow' ), 10, 4 );
		add_filter( 'woocommerce_cancel_unpaid_order', array( self::class, 'may_be_cancelled' ), 10, 2 );
	}

	/**
	 * Capture or cancel an order's open payments to match its new status.
	 *
	 * @param int       $order_id The order.
	 * @param string    $from     The old status.
	 * @param string    $to       The new status.
	 * @param \WC_Order $order    The order.
	 */
	public static function follow( $order_id, $from, $to, $order ): void {
		$goes_on    = in_array( $to, array( 'processing', 'completed' ), true );
		$needs_none = 'cancelled' === $to || ( Gateway::ID !== $order->get_payment_method() && ( $goes_on || 'on-hold' === $to ) );
		if ( Lock::is_held( (int) $order_id ) || ( ! $goes_on && ! $needs_none ) ) {
			return; // This plugin changed the status itself, or there is nothing to do.
		}
		foreach ( Payments::of_order( (int) $order_id ) as $payment ) {
			if ( $payment->is_settled || '' === $payment->payu_id ) {
				continue;
			}
			try {
				if ( $needs_none ) {
					Client::of( $payment )->cancel( $payment->payu_id );
				} elseif ( Payment::HELD === $payment->status ) {
					Client::of( $payment )->capture( $payment->payu_id );
					$order->add_order_note( __( 'The money that PayU holds is being collected.', 'thems-payu' ) );
				}
			} catch ( Failure $failure ) {
				Log::write( 'warning', "Payment $payment->reference could not be captured or cancelled: " . $failure->getMessage() );
				self::add_failure_note( $order, $payment );
			}
		}
	}

	/**
	 * Whether WooCommerce may cancel an unpaid order that timed out. Not while a payment is in progress at PayU.
	 *
	 * @param bool      $may   WooCommerce's own decision.
	 * @param \WC_Order $order The order.
	 */
	public static function may_be_cancelled( $may, $order ): bool {
		if ( ! $may || Gateway::ID !== $order->get_payment_method() ) {
			return (bool) $may;
		}
		foreach ( Payments::of_order( $order->get_id() ) as $payment ) {
			if ( $payment->is_settled || '' === $payment->payu_id ) {
				continue;
			}
			try {
				$payment = Settlement::ask( $payment );
			} catch ( Failure $failure ) {
				return false; // The status is unknown; retry on the next run.
			}
			if ( Payment::COMPLETED === $payment->status || ( ! $payment->is_settled && Payment::NEW_ONE !== $payment->status ) ) {
				return false;
			}
		}
		return true;
	}

	/**
	 * Add an order note that the capture or cancellation failed.
	 *
	 * @param \WC_Order $order   The order.
	 * @param Payment   $payment Its payment.
	 */
	private static function add_failure_note( \WC_Order $order, Payment $payment ): void {
		if ( Payment::HELD === $payment->status ) {
			/* translators: %s: an amount with its currency. */
			$note = __( 'PayU still holds %s: it was neither collected nor released. Put the order on hold and then set its new status again, or use PayU\'s panel.', 'thems-payu' );
		} else {
			/* translators: %s: an amount with its currency. */
			$note = __( 'The buyer may still pay %s at PayU: the payment could not be cancelled. You will be notified if the money arrives.', 'thems-payu' );
		}
		$order->add_order_note( sprintf( $note, $payment->amount() ) );
	}
}
