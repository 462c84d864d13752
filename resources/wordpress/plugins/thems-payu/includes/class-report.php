<?php
/**
 * An order status as reported by PayU.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * PayU's `order` object, from a notification or a query, and its effect on a payment.
 */
final class Report {

	public const ANOTHER  = 'another';  // It refers to another payment.
	public const MISMATCH = 'mismatch'; // The amount or currency differs from the one sent to PayU.
	public const KNOWN    = 'known';    // A duplicate, or older than the recorded status.
	public const OPEN     = 'open';     // The buyer is still paying.
	public const HELD     = 'held';     // PayU holds the money until the shop captures it.
	public const PAID     = 'paid';
	public const CANCELED = 'canceled';

	/**
	 * PayU's order ID.
	 *
	 * @var string
	 */
	public $payu_id;

	/**
	 * The payment's reference (`extOrderId`).
	 *
	 * @var string
	 */
	public $reference;

	/**
	 * The POS ID.
	 *
	 * @var string
	 */
	private $pos_id;

	/**
	 * The amount in hundredths; -1 if missing or invalid.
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
	 * PayU's order status, such as COMPLETED.
	 *
	 * @var string
	 */
	public $status;

	/**
	 * Read PayU's `order`.
	 *
	 * @param array $order From a notification or an API response.
	 */
	public function __construct( array $order ) {
		$text = static fn( string $key ): string => is_scalar( $order[ $key ] ?? null ) ? (string) $order[ $key ] : '';

		$this->payu_id   = $text( 'orderId' );
		$this->reference = $text( 'extOrderId' );
		$this->pos_id    = $text( 'merchantPosId' );
		$this->units     = Money::parse_units( $order['totalAmount'] ?? null );
		$this->currency  = $text( 'currencyCode' );
		// On older points of sale, a voided order can be REJECTED: PayU still holds the money, until it is voided again.
		$this->status = 'REJECTED' === $text( 'status' ) ? Payment::HELD : $text( 'status' );
	}

	/**
	 * Return this report's outcome for a payment: one of the constants above.
	 *
	 * Notifications may be duplicated and arrive out of order. COMPLETED overrides every other status.
	 *
	 * @param Payment $payment The payment in its current state.
	 */
	public function follows( Payment $payment ): string {
		$is_same = $payment->reference === $this->reference && $payment->pos_id === $this->pos_id
			&& in_array( $payment->payu_id, array( '', $this->payu_id ), true );
		if ( ! $is_same ) {
			return self::ANOTHER;
		}
		if ( $payment->units !== $this->units || $payment->currency !== $this->currency ) {
			return self::MISMATCH;
		}
		$is_over = $payment->is_settled || Payment::COMPLETED === $payment->status;
		switch ( $this->status ) {
			case Payment::COMPLETED:
				return $payment->is_settled && Payment::COMPLETED === $payment->status ? self::KNOWN : self::PAID;
			case Payment::CANCELED:
				return $is_over ? self::KNOWN : self::CANCELED;
			case Payment::HELD:
				return $is_over || Payment::HELD === $payment->status ? self::KNOWN : self::HELD;
			case Payment::NEW_ONE:
			case Payment::PENDING:
				return $is_over || Payment::HELD === $payment->status ? self::KNOWN : self::OPEN;
			default:
				return self::KNOWN;
		}
	}
}
