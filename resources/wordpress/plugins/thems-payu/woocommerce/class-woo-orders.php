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
	 * The statuses in which an order waits for its money.
	 */
	public const UNPAID = array( 'pending', 'failed', 'on-hold', 'checkout-draft' );

	/**
	 * Link the payment to its order, and mark the order as paid if it waits for the money and the amount is enough.
	 *
	 * @param Payment $payment The completed payment.
	 * @throws Failure If the order could not be marked as paid, so that PayU resends the notification.
	 */
	public function paid( Payment $payment ): void {
		$order = self::load( $payment->order_id );
		if ( null === $order || ! self::link( $order, $payment ) ) {
			return;
		}
		if ( $order->is_paid() ) {
			// The order went ahead before the money arrived, or a request died before it reduced the stock.
			wc_maybe_reduce_stock_levels( $order->get_id() );
		} elseif ( ! $order->has_status( self::UNPAID ) || $order->get_date_paid() ) {
			return;
		} elseif ( ! self::read_ledger( $payment->order_id )->is_covered() ) {
			$order->update_status( 'on-hold' ); // So that it is neither shipped nor cancelled as unpaid.
		} else {
			$order->payment_complete( $order->get_transaction_id() );
			// The return value is unreliable, so reload the order and verify.
			if ( ! self::read_state( self::load( $payment->order_id ) )->has_date_paid ) {
				throw new Failure( Failure::DATABASE, "Order $payment->order_id could not be marked as paid." );
			}
		}
	}

	/**
	 * Put the order on hold until the authorised payment is captured.
	 *
	 * @param Payment $payment The authorised payment.
	 */
	public function authorised( Payment $payment ): void {
		$order = self::load( $payment->order_id );
		if ( null !== $order && $order->needs_payment() ) {
			/* translators: %s: an amount with its currency. */
			$note = __( 'PayU holds %s for this order. To capture it, set the order to "Processing" or "Completed"; to void it, cancel the order.', 'thems-payu' );
			self::adopt( $order, $payment );
			$order->update_status( 'on-hold', sprintf( $note, $payment->amount() ) . " (PayU: $payment->payu_id)" );
		}
	}

	/**
	 * Mark the order as failed because its payment was cancelled or has expired.
	 *
	 * @param Payment $payment The cancelled payment.
	 */
	public function not_paid( Payment $payment ): void {
		$order = self::load( $payment->order_id );
		if ( null !== $order && Method_Gateway::is_ours( $order ) && $order->has_status( array( 'pending', 'on-hold' ) ) ) {
			$order->update_status( 'failed', __( 'The payment at PayU was cancelled or has expired. The buyer can pay again.', 'thems-payu' ) );
		}
	}

	/**
	 * Add an order note about the end of a refund.
	 *
	 * @param Payment $payment The refunded payment.
	 * @param Refund  $refund  The refund as reported by PayU.
	 */
	public function refunded( Payment $payment, Refund $refund ): void {
		/* translators: %s: an amount with its currency. */
		$note = Refund::FINALIZED === $refund->status ? __( 'PayU has refunded %s.', 'thems-payu' ) : __( 'PayU could not refund %s.', 'thems-payu' );
		self::add_note( $payment, sprintf( $note, Money::format( $refund->units, $payment->currency ) ) );
	}

	/**
	 * Make an order and its payments agree, or flag the difference.
	 *
	 * @param int $order_id The order.
	 */
	public function balance( int $order_id ): void {
		Books::balance( $order_id );
	}

	/**
	 * Return the URL to show the buyer after PayU's page.
	 *
	 * @param Payment $payment The payment.
	 */
	public function page_after( Payment $payment ): string {
		return Buyer::page_after( $payment, self::load( $payment->order_id ) );
	}

	/**
	 * Add a note to a payment's order, if it still exists.
	 *
	 * @param Payment $payment The payment.
	 * @param string  $note    Plain text.
	 */
	public static function add_note( Payment $payment, string $note ): void {
		$order = self::load( $payment->order_id );
		if ( null !== $order ) {
			$order->add_order_note( esc_html( $note ) . ( '' === $payment->payu_id ? '' : " (PayU: $payment->payu_id)" ) );
		}
	}

	/**
	 * Return the order as it is in the database now, or null if it was deleted or trashed.
	 *
	 * @param int $order_id The order.
	 * @throws Failure If the database query fails.
	 */
	public static function load( int $order_id ): ?\WC_Order {
		global $wpdb;
		wp_cache_flush_runtime();
		$wpdb->last_error = '';
		$order            = wc_get_order( $order_id );
		if ( '' !== $wpdb->last_error ) {
			throw new Failure( Failure::DATABASE, "Order $order_id could not be read." );
		}
		return $order instanceof \WC_Order && ! $order->has_status( 'trash' ) ? $order : null;
	}

	/**
	 * Return the ledger of an order as it is in the database now.
	 *
	 * @param int $order_id The order.
	 */
	public static function read_ledger( int $order_id ): Ledger {
		return new Ledger( self::read_state( self::load( $order_id ) ), Payments::of_order( $order_id ) );
	}

	/**
	 * Return what an order shows.
	 *
	 * @param \WC_Order|null $order The order, or null if it is gone.
	 */
	private static function read_state( ?\WC_Order $order ): Order_State {
		$state = new Order_State();
		if ( null === $order ) {
			return $state;
		}
		if ( $order->has_status( array( 'cancelled', 'failed', 'refunded' ) ) ) {
			$state->stage = Order_State::CLOSED;
		} elseif ( $order->has_status( array( 'pending', 'checkout-draft' ) ) ) {
			$state->stage = Order_State::PENDING;
		} else {
			$state->stage = $order->is_paid() ? Order_State::PAID : Order_State::WAITING;
		}
		$state->is_ours       = Method_Gateway::is_ours( $order ) || null !== self::find_linked( $order );
		$state->has_date_paid = null !== $order->get_date_paid();
		$state->total         = Money::round_to_units( $order->get_total() );
		$state->refunded      = Money::round_to_units( $order->get_total_refunded() );
		$state->currency      = $order->get_currency();
		// WooCommerce rounds a stored total to the number of decimals that the shop has now.
		$state->tolerance = intdiv( 10 ** max( 0, 2 - wc_get_price_decimals() ), 2 );
		return $state;
	}

	/**
	 * Make a payment the order's transaction, unless it has one. Return false if the order was paid another way.
	 *
	 * @param \WC_Order $order   The order.
	 * @param Payment   $payment The completed payment.
	 */
	private static function link( \WC_Order $order, Payment $payment ): bool {
		if ( null !== self::find_linked( $order ) ) {
			return true;
		}
		if ( ! Method_Gateway::is_ours( $order ) && ( $order->is_paid() || $order->get_date_paid() ) ) {
			return false;
		}
		self::adopt( $order, $payment );
		$order->set_transaction_id( $payment->payu_id );
		$order->set_date_paid( $order->is_paid() ? $order->get_date_paid() ?? time() : null );
		$order->save();
		return true;
	}

	/**
	 * Make PayU the order's payment method. The buyer may have chosen another one after the payment started.
	 *
	 * @param \WC_Order $order   The order, which is not saved.
	 * @param Payment   $payment The payment.
	 */
	private static function adopt( \WC_Order $order, Payment $payment ): void {
		if ( ! Method_Gateway::is_ours( $order ) ) {
			$order->set_payment_method( Gateway::ID );
			$order->set_payment_method_title( 'PayU' );
		}
		Sandbox::mark( $order, $payment->is_test() );
	}

	/**
	 * Return the captured payment that is the order's transaction, or null.
	 *
	 * @param \WC_Order $order The order.
	 */
	private static function find_linked( \WC_Order $order ): ?Payment {
		$payment = Payments::find( 'payu_id', $order->get_transaction_id() );
		return null !== $payment && $payment->order_id === $order->get_id() && $payment->is_captured() ? $payment : null;
	}
}
