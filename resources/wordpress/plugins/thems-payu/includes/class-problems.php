<?php
/**
 * Payment problems that need manual review.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The ways in which a payment can conflict with its order, each with instructions for shop staff.
 */
final class Problems {

	public const AMOUNT         = 'amount';
	public const TOTAL          = 'total';
	public const CANCELED       = 'canceled';
	public const GONE           = 'gone';
	public const TWICE          = 'twice';
	public const REFUND         = 'refund';
	public const REFUND_UNKNOWN = 'refund-unknown';

	/**
	 * Return the problem's description and remedy, in the current locale.
	 *
	 * @param string  $problem One of the constants above.
	 * @param Payment $payment The payment.
	 */
	public static function in_words( string $problem, Payment $payment ): string {
		$texts = array(
			/* translators: %s: an amount with its currency. */
			self::AMOUNT         => __( 'PayU received a different amount than the %s of this payment. Check it in PayU\'s panel before you ship anything.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::TOTAL          => __( 'The buyer has paid %s, but the order total has increased since. Ask for the rest, or refund the payment.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::CANCELED       => __( '%s arrived after the order had been cancelled. Ship the goods if you still have them, or refund the payment.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::GONE           => __( '%s arrived for an order that has been deleted. Refund it in PayU\'s panel, or restore the order.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::TWICE          => __( 'The order was already paid, and a second payment of %s arrived. Refund it in PayU\'s panel.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::REFUND         => __( 'PayU could not carry out a refund that the order shows. The buyer is still owed money from the payment of %s.', 'thems-payu' ),
			/* translators: %s: an amount with its currency. */
			self::REFUND_UNKNOWN => __( 'Part of the %s was refunded in PayU\'s panel, but the refund could not be added to the order. Enter it manually.', 'thems-payu' ),
		);
		return sprintf( $texts[ $problem ] ?? '%s', $payment->amount() );
	}
}
