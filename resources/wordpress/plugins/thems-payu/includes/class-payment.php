<?php
/**
 * One attempt to pay an order.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The data sent to PayU and its latest status. The order itself may change after the payment has started.
 */
final class Payment {

	public const NEW_ONE   = 'NEW';
	public const PENDING   = 'PENDING';
	public const HELD      = 'WAITING_FOR_CONFIRMATION';
	public const COMPLETED = 'COMPLETED';
	public const CANCELED  = 'CANCELED';

	/**
	 * The row ID.
	 *
	 * @var int
	 */
	public $id;

	/**
	 * The shop's order ID.
	 *
	 * @var int
	 */
	public $order_id;

	/**
	 * The globally unique reference sent to PayU as `extOrderId`.
	 *
	 * @var string
	 */
	public $reference;

	/**
	 * PayU's order ID; empty if its response was lost.
	 *
	 * @var string
	 */
	public $payu_id;

	/**
	 * The POS ID of the point of sale.
	 *
	 * @var string
	 */
	public $pos_id;

	/**
	 * The amount in minor units.
	 *
	 * @var int
	 */
	public $units;

	/**
	 * ISO 4217 code.
	 *
	 * @var string
	 */
	public $currency;

	/**
	 * The latest status from PayU: one of the constants above.
	 *
	 * @var string
	 */
	public $status;

	/**
	 * Whether a final status has been applied to the order.
	 *
	 * @var bool
	 */
	public $is_settled;

	/**
	 * A constant of Problems if the payment needs manual review; otherwise empty.
	 *
	 * @var string
	 */
	public $problem;

	/**
	 * The creation time, as Unix time.
	 *
	 * @var int
	 */
	public $created_at;

	/**
	 * When PayU was last queried, as Unix time; 0 if never.
	 *
	 * @var int
	 */
	public $asked_at;

	/**
	 * Read a row.
	 *
	 * @param object $row From the table.
	 */
	public function __construct( object $row ) {
		$this->id         = (int) $row->id;
		$this->order_id   = (int) $row->order_id;
		$this->reference  = (string) $row->reference;
		$this->payu_id    = (string) $row->payu_id;
		$this->pos_id     = (string) $row->pos_id;
		$this->units      = (int) $row->units;
		$this->currency   = (string) $row->currency;
		$this->status     = (string) $row->status;
		$this->is_settled = (bool) $row->settled;
		$this->problem    = (string) $row->problem;
		$this->created_at = (int) $row->created_at;
		$this->asked_at   = (int) $row->asked_at;
	}

	/**
	 * Return the amount for display, such as 19.99 EUR.
	 */
	public function amount(): string {
		return Money::amount( $this->units, $this->currency ) . " $this->currency";
	}
}
