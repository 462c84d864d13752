<?php
/**
 * WooCommerce's orders.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Applies PayU's results to WooCommerce orders. Orders are always reloaded under the lock: WooCommerce does not
 * detect two requests completing the same order, and saving a stale order object would undo the payment.
 */
final class Woo_Orders implements Orders {

	/**
	 * Meta keys of a WooCommerce refund: PayU's refund ID, and its final status.
	 */
	public const REFUND_ID    = '_thems_payu_refund';
	private const REFUND_DONE = '_thems_payu_refund_status';

	/**
	 * Mark the order as paid. Return an empty string, or a constant of Problems.
	 *
	 * @param Payment $payment The completed payment.
	 * @throws Failure If the order could not be marked as paid, so that PayU resends the notification.
	 */
	public function paid( Payment $payment ): string {
		$order = self::order( $payment );
		if ( null === $order ) {
			return Problems::GONE;
		}
		if ( $order->get_transaction_id() === $payment->payu_id && $order->get_date_paid() ) {
			// The order proceeded while PayU held the money, or a request died before it reduced the stock.
			wc_maybe_reduce_stock_levels( $order->get_id() );
			return '';
		}
		$problem = self::find_problem( $order, $payment );
		if ( '' !== $problem ) {
			$this->hold( $payment, $problem );
			return $problem;
		}
		$order->payment_complete( $payment->payu_id );
		// The return value is unreliable, so reload the order and verify.
		wp_cache_flush_runtime();
		$order = self::order( $payment );
		if ( null === $order || $order->get_transaction_id() !== $payment->payu_id || ! $order->get_date_paid() ) {
			throw new Failure( Failure::DATABASE, "Order $payment->order_id could not be marked as paid." );
		}
		return '';
	}

	/**
	 * Put the order on hold until the authorised payment is captured.
	 *
	 * @param Payment $payment The authorised payment.
	 */
	public function authorised( Payment $payment ): void {
		$order = self::order( $payment );
		if ( null !== $order && $order->needs_payment() ) {
			/* translators: %s: an amount with its currency. */
			$note = __( 'PayU holds %s for this order. To collect it, set the order to "Processing" or "Completed"; to release it, cancel the order.', 'thems-payu' );
			$order->set_transaction_id( $payment->payu_id );
			$order->update_status( 'on-hold', sprintf( $note, $payment->amount() ) );
		}
	}

	/**
	 * Mark the order as failed because its payment was cancelled or has expired.
	 *
	 * @param Payment $payment The cancelled payment.
	 */
	public function not_paid( Payment $payment ): void {
		$order = self::order( $payment );
		if ( null !== $order && Gateway::ID === $order->get_payment_method() && $order->has_status( array( 'pending', 'on-hold' ) ) ) {
			$order->update_status( 'failed', __( 'The payment at PayU was cancelled or has expired. The buyer can pay again.', 'thems-payu' ) );
		}
	}

	/**
	 * Record the outcome of a refund. Return an empty string, or a constant of Problems.
	 *
	 * @param Payment $payment The refunded payment.
	 * @param Refund  $refund  The refund as reported by PayU.
	 */
	public function refunded( Payment $payment, Refund $refund ): string {
		$order = self::order( $payment );
		if ( null === $order || $order->get_transaction_id() !== $payment->payu_id ) {
			return $payment->problem; // The order was deleted, or this payment was never applied to it.
		}
		foreach ( $order->get_refunds() as $known ) {
			if ( $known->get_meta( self::REFUND_ID ) === $refund->id ) {
				return self::end_refund( $order, $known, $payment, $refund );
			}
		}
		return 'FINALIZED' === $refund->status ? self::add_refund( $order, $payment, $refund ) : $payment->problem;
	}

	/**
	 * Put an order on hold for manual review. A paid or cancelled order only gets a note.
	 *
	 * @param Payment $payment The payment.
	 * @param string  $problem A constant of Problems.
	 */
	public function hold( Payment $payment, string $problem ): void {
		$order = self::order( $payment );
		if ( null === $order ) {
			return;
		}
		$words = Problems::in_words( $problem, $payment ) . " (PayU: $payment->payu_id)";
		if ( $order->has_status( array( 'pending', 'failed', 'checkout-draft' ) ) ) {
			$order->update_status( 'on-hold', $words );
		} else {
			$order->add_order_note( $words );
		}
	}

	/**
	 * Return the URL to show the buyer after PayU's page.
	 *
	 * @param Payment $payment The payment.
	 */
	public function page_after( Payment $payment ): string {
		return Buyer::page_after( $payment, self::order( $payment ) );
	}

	/**
	 * Return the order, or null if it was deleted or trashed.
	 *
	 * @param Payment $payment One of its payments.
	 * @throws Failure If the database query fails.
	 */
	private static function order( Payment $payment ): ?\WC_Order {
		global $wpdb;
		$wpdb->last_error = '';
		$order            = wc_get_order( $payment->order_id );
		if ( '' !== $wpdb->last_error ) {
			throw new Failure( Failure::DATABASE, "Order $payment->order_id could not be read." );
		}
		return $order instanceof \WC_Order && ! $order->has_status( 'trash' ) ? $order : null;
	}

	/**
	 * Return the problem that prevents this payment from completing the order, or an empty string.
	 *
	 * @param \WC_Order $order   The current order.
	 * @param Payment   $payment The payment as it was sent to PayU.
	 */
	private static function find_problem( \WC_Order $order, Payment $payment ): string {
		if ( $order->get_date_paid() || $order->has_status( 'refunded' ) ) {
			return Problems::TWICE;
		}
		if ( $order->has_status( 'cancelled' ) ) {
			return Problems::CANCELED;
		}
		// The shop's number of decimals may have been reduced since the payment started.
		$paid = round( (float) Money::amount( $payment->units, $payment->currency ), wc_get_price_decimals() );
		return $order->get_currency() !== $payment->currency || $paid < round( (float) $order->get_total(), wc_get_price_decimals() )
			? Problems::TOTAL : '';
	}

	/**
	 * Record the final status of a refund that the order already has.
	 *
	 * @param \WC_Order        $order   The order.
	 * @param \WC_Order_Refund $known   The refund in the shop.
	 * @param Payment          $payment The payment.
	 * @param Refund           $refund  The refund as reported by PayU.
	 */
	private static function end_refund( \WC_Order $order, \WC_Order_Refund $known, Payment $payment, Refund $refund ): string {
		if ( 'PENDING' === $refund->status || $known->get_meta( self::REFUND_DONE ) ) {
			return $payment->problem;
		}
		$known->update_meta_data( self::REFUND_DONE, $refund->status );
		$known->save();
		$amount = Money::amount( $refund->units, $refund->currency ) . " $refund->currency";
		if ( 'FINALIZED' === $refund->status ) {
			/* translators: %s: an amount with its currency. */
			$order->add_order_note( sprintf( __( 'PayU has refunded %s.', 'thems-payu' ), $amount ) );
			return $payment->problem;
		}
		/* translators: %s: an amount with its currency. */
		$order->add_order_note( sprintf( __( 'PayU could not refund %s, although the order shows this refund. Refund it in PayU\'s panel, or delete the refund here.', 'thems-payu' ), $amount ) );
		return Problems::REFUND;
	}

	/**
	 * Add a refund that was issued in PayU's panel to the order.
	 *
	 * @param \WC_Order $order   The order.
	 * @param Payment   $payment The payment.
	 * @param Refund    $refund  The refund as reported by PayU.
	 */
	private static function add_refund( \WC_Order $order, Payment $payment, Refund $refund ): string {
		$made = wc_create_refund(
			array(
				'order_id'       => $order->get_id(),
				'amount'         => Money::amount( $refund->units, $refund->currency ),
				'reason'         => '' === $refund->reason ? __( 'Refund from PayU\'s panel', 'thems-payu' ) : sanitize_text_field( $refund->reason ),
				'refund_payment' => false,
				'restock_items'  => false,
			)
		);
		if ( is_wp_error( $made ) ) {
			$order->add_order_note( Problems::in_words( Problems::REFUND_UNKNOWN, $payment ) );
			return Problems::REFUND_UNKNOWN;
		}
		$made->update_meta_data( self::REFUND_ID, $refund->id );
		$made->update_meta_data( self::REFUND_DONE, $refund->status );
		$made->save();
		return $payment->problem;
	}
}
