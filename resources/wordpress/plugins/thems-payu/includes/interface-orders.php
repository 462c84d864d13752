<?php
/**
 * The interface between this plugin and a shop's orders.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Implemented by the shop. All methods but page_after() run under the order lock, and may be repeated after a crash.
 */
interface Orders {

	/**
	 * Mark the order as paid. Must be idempotent.
	 *
	 * @param Payment $payment The completed payment.
	 */
	public function paid( Payment $payment ): void;

	/**
	 * Record that PayU holds the money until the shop captures it.
	 *
	 * @param Payment $payment The authorised payment.
	 */
	public function authorised( Payment $payment ): void;

	/**
	 * Record that the payment was cancelled and the order has no other open payment.
	 *
	 * @param Payment $payment The cancelled payment.
	 */
	public function not_paid( Payment $payment ): void;

	/**
	 * Record that PayU has finalised or cancelled a refund.
	 *
	 * @param Payment $payment The refunded payment.
	 * @param Refund  $refund  The refund as reported by PayU.
	 */
	public function refunded( Payment $payment, Refund $refund ): void;

	/**
	 * Make an order and its payments agree, or flag the difference. It follows every change on either side.
	 *
	 * @param int $order_id The shop's order ID.
	 */
	public function balance( int $order_id ): void;

	/**
	 * Return the URL to show the buyer after PayU's page.
	 *
	 * @param Payment $payment The payment in its current state.
	 */
	public function page_after( Payment $payment ): string;
}
