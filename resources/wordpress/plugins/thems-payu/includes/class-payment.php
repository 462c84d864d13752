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
	 * The statuses in which the buyer has paid, whether or not the money is captured.
	 */
	public const FUNDED = array( self::HELD, self::COMPLETED );

	/**
	 * How long a capture that PayU has accepted counts as done, before the order's status confirms it.
	 */
	private const CAPTURE_GRACE_S = 600;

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
	 * `live` or `sandbox`.
	 *
	 * @var string
	 */
	public $mode;

	/**
	 * The amount in hundredths.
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
	 * The amount of our capture request in hundredths; 0 if there was none. PayU's order does not show it.
	 *
	 * @var int
	 */
	public $capture_units;

	/**
	 * When PayU accepted our capture request, as Unix time; 0 if it has not.
	 *
	 * @var int
	 */
	public $captured_at;

	/**
	 * Whether a partial capture request got no response, so that the captured amount is a guess.
	 *
	 * @var bool
	 */
	public $is_unsure;

	/**
	 * The refunds at PayU, and at most one that PayU has not confirmed.
	 *
	 * @var Refund[]
	 */
	public $refunds;

	/**
	 * How much of the order's refunds staff have paid another way, in hundredths.
	 *
	 * @var int
	 */
	public $paid_outside;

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
	 * The amount that the problem is about, in hundredths.
	 *
	 * @var int
	 */
	public $problem_units;

	/**
	 * The problem and its amount that staff have dismissed, such as `refund 5000`; otherwise empty.
	 *
	 * @var string
	 */
	public $dismissed;

	/**
	 * Why the latest request to PayU failed; empty if it succeeded.
	 *
	 * @var string
	 */
	public $error;

	/**
	 * The creation time, as Unix time.
	 *
	 * @var int
	 */
	public $created_at;

	/**
	 * Until when the buyer can start to pay, as Unix time; 0 if unknown.
	 *
	 * @var int
	 */
	public $valid_until;

	/**
	 * When reconciliation is due, as Unix time.
	 *
	 * @var int
	 */
	public $ask_at;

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
		foreach ( array( 'id', 'order_id', 'units', 'capture_units', 'captured_at', 'paid_outside', 'problem_units', 'created_at', 'valid_until', 'ask_at', 'asked_at' ) as $number ) {
			$this->$number = (int) ( $row->$number ?? 0 );
		}
		foreach ( array( 'reference', 'payu_id', 'pos_id', 'mode', 'currency', 'status', 'problem', 'dismissed', 'error' ) as $text ) {
			$this->$text = (string) ( $row->$text ?? '' );
		}
		$this->is_settled = ! empty( $row->settled );
		$this->is_unsure  = ! empty( $row->unsure );
		$this->refunds    = array_map( static fn( array $one ) => new Refund( $one ), (array) json_decode( $row->refunds ?? '', true ) );
	}

	/**
	 * Return the amount for display, such as 19.99 EUR.
	 */
	public function amount(): string {
		return Money::format( $this->units, $this->currency );
	}

	/**
	 * Whether PayU has captured money.
	 */
	public function is_captured(): bool {
		return self::COMPLETED === $this->status || ( self::HELD === $this->status && $this->captured_at > time() - self::CAPTURE_GRACE_S );
	}

	/**
	 * Whether the buyer can still pay, or PayU holds money that is neither captured nor voided.
	 */
	public function is_open(): bool {
		return '' !== $this->payu_id && self::CANCELED !== $this->status && ! $this->is_captured();
	}

	/**
	 * Whether this payment was made at a point of sale. One of version 1 that is not migrated yet has no mode.
	 *
	 * @param Point_Of_Sale $pos The point of sale.
	 */
	public function is_at( Point_Of_Sale $pos ): bool {
		return $pos->id === $this->pos_id && in_array( $this->mode, array( '', $pos->mode ), true );
	}

	/**
	 * Whether this is a sandbox payment.
	 */
	public function is_test(): bool {
		return 'sandbox' === $this->mode;
	}

	/**
	 * Return what PayU has captured, in hundredths.
	 */
	public function get_captured(): int {
		return $this->is_captured() ? min( $this->units, $this->capture_units > 0 ? $this->capture_units : $this->units ) : 0;
	}

	/**
	 * Return what PayU has captured and is not paying back, in hundredths.
	 */
	public function get_kept(): int {
		return $this->get_captured() - array_sum( array_column( $this->list_refunds( Refund::PENDING, Refund::FINALIZED ), 'units' ) );
	}

	/**
	 * Return the refunds that have one of these statuses.
	 *
	 * @param string ...$statuses Constants of Refund.
	 * @return Refund[]
	 */
	public function list_refunds( string ...$statuses ): array {
		return array_values( array_filter( $this->refunds, static fn( Refund $one ): bool => in_array( $one->status, $statuses, true ) ) );
	}
}
