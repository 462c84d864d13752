<?php
/**
 * What a shop shows about an order.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The facts of an order that its payments must agree with. The defaults describe a deleted order.
 */
final class Order_State {

	public const GONE    = 'gone';    // Deleted, or in the trash.
	public const CLOSED  = 'closed';  // Cancelled, failed or refunded.
	public const PENDING = 'pending'; // The buyer can pay it.
	public const WAITING = 'waiting'; // On hold, or another status that is not a paid one.
	public const PAID    = 'paid';

	/**
	 * One of the constants above.
	 *
	 * @var string
	 */
	public $stage = self::GONE;

	/**
	 * Whether PayU is its payment method.
	 *
	 * @var bool
	 */
	public $is_ours = false;

	/**
	 * Whether it has a payment date, which outlasts a paid status.
	 *
	 * @var bool
	 */
	public $has_date_paid = false;

	/**
	 * The total in hundredths.
	 *
	 * @var int
	 */
	public $total = 0;

	/**
	 * The sum of its refunds in hundredths.
	 *
	 * @var int
	 */
	public $refunded = 0;

	/**
	 * ISO 4217 code.
	 *
	 * @var string
	 */
	public $currency = '';

	/**
	 * The largest difference, in hundredths, that the shop's rounding explains.
	 *
	 * @var int
	 */
	public $tolerance = 0;
}
