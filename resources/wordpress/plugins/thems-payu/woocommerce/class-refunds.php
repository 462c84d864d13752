<?php
/**
 * Refunds issued from the shop.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Requests refunds from PayU. Each is stored before it is sent, and repeated with the same idempotency key.
 */
final class Refunds {

	/**
	 * Pay back a refund that WooCommerce has just saved.
	 *
	 * Every failure must be returned as a WP_Error, so that WooCommerce deletes its refund record. If PayU's response is
	 * lost, the record stays and reconciliation finishes the refund: an error would invite staff to refund again.
	 *
	 * @param int    $order_id The order.
	 * @param string $amount   The amount, such as 19.99.
	 * @param string $reason   The reason, shown to the buyer.
	 * @return true|\WP_Error
	 */
	public static function make( int $order_id, string $amount, string $reason ) {
		return self::run(
			$order_id,
			static function ( Ledger $ledger, Ledger $before ) use ( $order_id, $amount, $reason ): void {
				$units = Money::to_units( $amount, Woo_Orders::load( $order_id )->get_currency() );
				if ( $ledger->get_unbooked() > $before->get_unbooked() ) {
					throw new \RangeException( __( 'PayU has a refund that this order did not show yet. Reload the page before you refund more.', 'thems-payu' ) );
				}
				self::start( array_reverse( self::sort_linked_last( $ledger, $order_id ) ), $units, $reason );
			}
		);
	}

	/**
	 * Pay back the amount of a payment's problem, such as a second payment. The order gets a refund only if it needs one.
	 *
	 * @param Payment $payment The flagged payment.
	 * @param int     $units   The amount that staff have seen, in hundredths.
	 * @return true|\WP_Error
	 */
	public static function pay_back( Payment $payment, int $units ) {
		return self::run(
			$payment->order_id,
			static function ( Ledger $ledger ) use ( $payment, $units ): void {
				list( $problem, $owed ) = $ledger->find_problem( Payments::find( 'id', $payment->id ) ) ?? array( '', 0 );
				if ( ! in_array( $problem, Problems::REFUNDABLE, true ) || $owed !== $units ) {
					throw new \RangeException( __( 'The amount has changed in the meantime. Nothing was refunded.', 'thems-payu' ) );
				}
				foreach ( self::sort_linked_last( $ledger, $payment->order_id ) as $one ) {
					$part   = min( $units, $one->get_kept() );
					$units -= $part;
					if ( $part > 0 && ! self::start( array( $one ), $part, '' ) ) {
						throw new \RangeException( __( 'PayU did not confirm the refund. Go back and reload the page. If the notice is still there, try again: PayU pays only once.', 'thems-payu' ) );
					}
				}
			}
		);
	}

	/**
	 * Send a payment's unconfirmed refund again, or drop it if the buyer is no longer owed that much.
	 *
	 * @param Ledger  $ledger  The order's ledger.
	 * @param Payment $payment The payment, whose refunds were just fetched.
	 */
	public static function retry( Ledger $ledger, Payment $payment ): void {
		$refund = $payment->list_refunds( Refund::UNCONFIRMED )[0];
		if ( -$ledger->get_unbooked() >= $refund->units ) {
			self::send( $payment, $refund );
		} else {
			self::drop_unconfirmed( $payment );
		}
	}

	/**
	 * Fetch the order's payments and refunds, then run a refund under the lock: two at once both pass WooCommerce's check.
	 *
	 * @param int      $order_id The order.
	 * @param callable $refund   Receives the ledger after and before the fetch. Throws RangeException with a text for staff.
	 * @return true|\WP_Error
	 */
	private static function run( int $order_id, callable $refund ) {
		Order_Watch::notice( $order_id );
		try {
			Settlement::hold_balance(
				$order_id,
				static function () use ( $order_id, $refund ): void {
					$before = Woo_Orders::read_ledger( $order_id );
					array_map( array( Settlement::class, 'refresh' ), $before->payments );
					$refund( Woo_Orders::read_ledger( $order_id ), $before );
				}
			);
			return true;
		} catch ( \RangeException $refusal ) {
			return new \WP_Error( 'thems_payu_refund', $refusal->getMessage() );
		} catch ( Failure $failure ) {
			Log::write( 'warning', "Order $order_id could not be refunded: " . $failure->getMessage() );
			return new \WP_Error( 'thems_payu_refund', self::describe( $failure ) );
		} catch ( \Throwable $error ) {
			Log::write( 'error', "Order $order_id could not be refunded: " . get_class( $error ) . '.' );
			return new \WP_Error( 'thems_payu_refund', __( 'The refund failed because of an error in the shop. Reload the page before you try again. See WooCommerce\'s log for details.', 'thems-payu' ) );
		}
	}

	/**
	 * Return an order's captured payments, with the one that is its transaction last.
	 *
	 * @param Ledger $ledger   The order's ledger.
	 * @param int    $order_id The order.
	 * @return Payment[]
	 */
	private static function sort_linked_last( Ledger $ledger, int $order_id ): array {
		$order  = Woo_Orders::load( $order_id );
		$linked = array( 'payu_id' => null === $order ? '' : $order->get_transaction_id() );
		return array_merge( wp_list_filter( $ledger->captured, $linked, 'NOT' ), wp_list_filter( $ledger->captured, $linked ) );
	}

	/**
	 * Store a new refund and send it. Return true if PayU has accepted it, and false if that is not known.
	 *
	 * @param Payment[] $captured The order's captured payments. The first that has enough left is refunded.
	 * @param int       $units    The amount in hundredths.
	 * @param string    $reason   The reason, shown to the buyer; empty for a standard one.
	 * @throws \RangeException If no payment can be refunded now.
	 * @throws Failure If PayU refuses.
	 */
	private static function start( array $captured, int $units, string $reason ): bool {
		if ( array() === $captured ) {
			throw new \RangeException( __( 'PayU has captured nothing for this order. To take less of an authorised payment, edit the order; to take nothing, cancel it.', 'thems-payu' ) );
		}
		if ( array_filter( $captured, static fn( Payment $one ): bool => ! $one->is_settled || $one->list_refunds( Refund::UNCONFIRMED ) ) ) {
			throw new \RangeException( __( 'PayU has not confirmed the previous capture or refund yet. Nothing was refunded. Try again in five minutes.', 'thems-payu' ) );
		}
		$payment = current( array_filter( $captured, static fn( Payment $one ): bool => $one->get_kept() >= $units ) );
		$kept    = array_map( static fn( Payment $one ): int => $one->get_kept(), $captured );
		if ( false === $payment && array_sum( $kept ) >= $units ) {
			/* translators: %s: an amount with its currency. */
			throw new \RangeException( sprintf( __( 'This order has several payments. Refund at most %s at a time.', 'thems-payu' ), Money::format( max( $kept ), $captured[0]->currency ) ) ); // phpcs:ignore WordPress.Security.EscapeOutput.ExceptionNotEscaped -- It is escaped on output.
		}
		if ( $units < 1 || false === $payment ) {
			throw new Failure( Failure::MONEY, 'The amount is zero, or exceeds what is left of the payment.' );
		}
		$refund = new Refund(
			array(
				// The same until PayU lists another refund, so that a repeated click is a repeated request.
				'extRefundId' => "$payment->reference-" . count( $payment->refunds ) . "-$units",
				'amount'      => $units,
				'status'      => Refund::UNCONFIRMED,
				/* translators: %s: the order's number. */
				'description' => '' === trim( $reason ) ? sprintf( __( 'Refund for order %s', 'thems-payu' ), $payment->order_id % Payments::WITHOUT_ORDER ) : mb_substr( $reason, 0, 255 ),
			)
		);
		Payments::store_refunds( $payment, array_merge( $payment->refunds, array( $refund ) ) );
		try {
			self::send( $payment, $refund );
			return true;
		} catch ( Failure $failure ) {
			if ( Failure::UNREACHABLE !== $failure->reason ) {
				throw $failure;
			}
			Log::write( 'warning', "A refund of payment $payment->reference is unconfirmed: " . $failure->getMessage() );
			return false;
		}
	}

	/**
	 * Send a stored refund, and record the response. It stays unconfirmed if there is none.
	 *
	 * @param Payment $payment The payment.
	 * @param Refund  $refund  Its unconfirmed refund.
	 * @throws Failure If PayU refuses or does not respond.
	 */
	private static function send( Payment $payment, Refund $refund ): void {
		try {
			Settlement::learn_refunds( $payment, array( Client::of( $payment )->refund( $payment->payu_id, $refund ) ) );
		} catch ( Failure $failure ) {
			if ( in_array( $failure->reason, array( Failure::REFUSED, Failure::UNAUTHORISED ), true ) ) {
				self::drop_unconfirmed( $payment );
			}
			throw $failure;
		}
	}

	/**
	 * Forget a payment's unconfirmed refund.
	 *
	 * @param Payment $payment The payment.
	 */
	private static function drop_unconfirmed( Payment $payment ): void {
		Payments::store_refunds( $payment, $payment->list_refunds( Refund::PENDING, Refund::FINALIZED, Refund::CANCELED ) );
	}

	/**
	 * Return the error message for shop staff.
	 *
	 * @param Failure $failure The cause.
	 */
	private static function describe( Failure $failure ): string {
		switch ( $failure->reason ) {
			case Failure::BUSY:
				return __( 'This order is being updated by another request. Nothing was refunded. Try again in a moment.', 'thems-payu' );
			case Failure::MONEY:
				return __( 'This amount cannot be refunded: it is zero, exceeds the remaining amount, or has too many decimals for the currency.', 'thems-payu' );
			default:
				/* translators: %s: an error message, such as PayU's. */
				return sprintf( __( 'Nothing was refunded. %s', 'thems-payu' ), $failure->getMessage() );
		}
	}
}
