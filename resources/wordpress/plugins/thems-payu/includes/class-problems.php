<?php
/**
 * Payment problems that need manual review.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The ways in which payments can conflict with their order, each with instructions for shop staff.
 */
final class Problems {

	public const AMOUNT          = 'amount';
	public const TOTAL           = 'total';
	public const OVERPAID        = 'overpaid';
	public const UNPAID          = 'unpaid';
	public const CANCELED        = 'canceled';
	public const GONE            = 'gone';
	public const TWICE           = 'twice';
	public const REFUND          = 'refund';
	public const REFUND_UNKNOWN  = 'refund-unknown';
	public const CAPTURE         = 'capture';
	public const CAPTURE_UNKNOWN = 'capture-unknown';
	public const VOID            = 'void';
	public const KEYS            = 'keys';
	public const STUCK           = 'stuck';

	/**
	 * The problems that paying their amount back to the buyer resolves.
	 */
	public const REFUNDABLE = array( self::AMOUNT, self::OVERPAID, self::CANCELED, self::GONE, self::TWICE, self::REFUND );

	/**
	 * Return a payment's problem and its remedy in the current locale, followed by PayU's error, if any.
	 *
	 * @param Payment $payment The payment.
	 */
	public static function describe( Payment $payment ): string {
		$texts = array(
			/* translators: %s: an amount with its currency. */
			self::AMOUNT          => __( 'The buyer has paid %s, which is not the order\'s currency. Check it in PayU\'s panel before you ship anything.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::TOTAL           => __( 'The buyer has paid %s less than the order total. Ask for the rest, correct the order, or refund it.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::OVERPAID        => __( 'The buyer has paid %s more than the order total. Pay it back, or correct the order.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::UNPAID          => __( 'The order is marked as paid, but PayU has not received its %s. Ask the buyer to pay, or correct the status or the payment method.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::CANCELED        => __( 'The buyer has paid %s, but the order is cancelled or not marked as paid. Set it to "Processing", or pay the money back.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::GONE            => __( 'The buyer has paid %s for an order that was deleted, or lost in a restore. Bring the order back, or pay the money back.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::TWICE           => __( 'The order was paid twice. Pay %s back.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::REFUND          => __( 'The order shows a refund of %s that PayU has not paid. Pay it back, or delete the refund. If you have paid it another way, press "Done".', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::REFUND_UNKNOWN  => __( 'PayU has refunded %s, but the refund could not be added to the order. Enter it manually.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::CAPTURE         => __( 'The order is marked as paid, but %s is only authorised. The shop keeps trying to capture it. If PayU refuses a partial capture, restore the total, then refund the difference.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::CAPTURE_UNKNOWN => __( 'PayU has not confirmed that exactly %s was captured. Check the captured amount in PayU\'s panel.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::VOID            => __( 'PayU still holds %s that the order does not need. The shop keeps trying to void it.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::KEYS            => __( 'A payment of %s cannot be checked, because its point of sale is no longer in the settings. Add it again, or check PayU\'s panel.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::STUCK           => __( 'A payment of %s has been open for over two days. If it is authorised, process or cancel the order before the authorisation expires.', 'thems-payu' ),
		);
		return trim( sprintf( $texts[ $payment->problem ] ?? '%s', Money::format( $payment->problem_units, $payment->currency ) ) . " $payment->error" );
	}
}
