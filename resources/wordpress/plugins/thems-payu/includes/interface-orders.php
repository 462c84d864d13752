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
	 * @return string Empty, or a constant of Problems if the payment needs manual review.
	 */
	public function paid( Payment $payment ): string;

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
	 * Record the outcome of a refund.
	 *
	 * @param Payment $payment The refunded payment.
	 * @param Refund  $refund  The refund as reported by PayU.
	 * @return string Empty, or a constant of Problems.
	 */
	public function refunded( Payment $payment, Refund $refund ): string;

	/**
	 * Flag the order for manual review, and prevent it from being shipped or cancelled.
	 *
	 * @param Payment $payment The payment.
	 * @param string  $problem A constant of Problems.
	 */
	public function hold( Payment $payment, string $problem ): void;

	/**
	 * Return the URL to show the buyer after PayU's page.
	 *
	 * @param Payment $payment The payment in its current state.
	 */
	public function page_after( Payment $payment ): string;
}
