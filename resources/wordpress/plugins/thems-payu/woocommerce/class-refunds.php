<?php
/**
 * Refunds issued from the shop.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Requests refunds from PayU.
 */
final class Refunds {

	/**
	 * Refund an order in part or in full.
	 *
	 * Every failure must be returned as a WP_Error, so that WooCommerce deletes its refund record. An uncaught Error
	 * would leave the record in place although no money was refunded.
	 *
	 * @param int    $order_id The order.
	 * @param string $amount   The amount, such as 19.99.
	 * @param string $reason   The reason, shown to the buyer.
	 * @return true|\WP_Error
	 */
	public static function make( int $order_id, string $amount, string $reason ) {
		try {
			Lock::hold( $order_id, static fn() => self::ask_payu( $order_id, $amount, $reason ) );
			return true;
		} catch ( Failure $failure ) {
			Log::write( 'warning', "Order $order_id could not be refunded: " . $failure->getMessage() );
			return new \WP_Error( 'thems_payu_refund', self::in_words( $failure ) );
		} catch ( \Throwable $error ) {
			Log::write( 'error', "Order $order_id could not be refunded: " . get_class( $error ) . '.' );
			return new \WP_Error( 'thems_payu_refund', __( 'The refund failed because of an error in the shop. Nothing was refunded. See WooCommerce\'s log for details.', 'thems-payu' ) );
		}
	}

	/**
	 * Send the refund request. Needs the order lock: two concurrent refunds both pass WooCommerce's balance check.
	 *
	 * @param int    $order_id The order.
	 * @param string $amount   The amount, such as 19.99.
	 * @param string $reason   The reason, shown to the buyer.
	 * @throws Failure If the refund is invalid or PayU rejects it.
	 */
	private static function ask_payu( int $order_id, string $amount, string $reason ): void {
		$order   = wc_get_order( $order_id );
		$payment = Payments::find( 'payu_id', $order->get_transaction_id() );
		if ( null === $payment ) {
			throw new Failure( Failure::UNAUTHORISED, 'No payment is recorded for it.' );
		}
		$units = Money::units( $amount, $payment->currency );
		if ( $units < 1 || Money::units( (string) $order->get_total_refunded(), $payment->currency ) > $payment->units ) {
			throw new Failure( Failure::MONEY, "$amount is zero or exceeds the refundable amount." );
		}
		$refund = self::newest( $order, $units, $payment );
		$answer = Client::of( $payment )->refund(
			$payment->payu_id,
			$units,
			/* translators: %s: the order's number. */
			'' === $reason ? sprintf( __( 'Refund for order %s', 'thems-payu' ), $order->get_order_number() ) : mb_substr( $reason, 0, 255 ),
			"$payment->reference-" . ( null === $refund ? bin2hex( random_bytes( 4 ) ) : $refund->get_id() )
		);
		if ( null !== $refund ) {
			$refund->update_meta_data( Woo_Orders::REFUND_ID, (string) ( $answer['refundId'] ?? '' ) );
			$refund->save();
		}
	}

	/**
	 * Return the matching WooCommerce refund, or null. WooCommerce has already saved it but does not pass its ID.
	 *
	 * @param \WC_Order $order   The order.
	 * @param int       $units   The refund's amount in minor units.
	 * @param Payment   $payment The payment.
	 */
	private static function newest( \WC_Order $order, int $units, Payment $payment ): ?\WC_Order_Refund {
		foreach ( $order->get_refunds() as $refund ) {
			if ( ! $refund->get_meta( Woo_Orders::REFUND_ID ) && Money::units( $refund->get_amount(), $payment->currency ) === $units ) {
				return $refund;
			}
		}
		return null;
	}

	/**
	 * Return the error message for shop staff.
	 *
	 * @param Failure $failure The cause.
	 */
	private static function in_words( Failure $failure ): string {
		switch ( $failure->reason ) {
			case Failure::UNREACHABLE:
				return __( 'PayU did not respond, so it is not known whether the buyer was refunded. If so, the refund will appear here within a few minutes. Wait for that, or check PayU\'s panel, before you try again.', 'thems-payu' );
			case Failure::BUSY:
				return __( 'This order is being updated by another request. Nothing was refunded. Try again in a moment.', 'thems-payu' );
			case Failure::MONEY:
				return __( 'This amount cannot be refunded: it is zero, exceeds the remaining amount, or has too many decimals for the currency.', 'thems-payu' );
			case Failure::UNAUTHORISED:
				return __( 'This order\'s point of sale is missing from the settings, or PayU rejects its credentials. Nothing was refunded.', 'thems-payu' );
			default:
				/* translators: %s: PayU's error code, such as ERROR_VALUE_INVALID. */
				return sprintf( __( 'PayU refused the refund (%s). Nothing was refunded.', 'thems-payu' ), $failure->word );
		}
	}
}
