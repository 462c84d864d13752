<?php
/**
 * A refund as reported by PayU.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * A refund issued from the shop or in PayU's panel.
 */
final class Refund {

	public const UNCONFIRMED = 'UNCONFIRMED'; // Our own status: the request may or may not have reached PayU.
	public const PENDING     = 'PENDING';
	public const FINALIZED   = 'FINALIZED';
	public const CANCELED    = 'CANCELED';

	/**
	 * PayU's refund ID; empty while the refund is unconfirmed.
	 *
	 * @var string
	 */
	public $id;

	/**
	 * Our idempotency key (`extRefundId`); empty for a refund from PayU's panel.
	 *
	 * @var string
	 */
	public $reference;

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
	 * One of the constants above.
	 *
	 * @var string
	 */
	public $status;

	/**
	 * The reason given for the refund.
	 *
	 * @var string
	 */
	public $reason;

	/**
	 * Read PayU's `refund`.
	 *
	 * @param array $refund As in a notification or a response.
	 */
	public function __construct( array $refund ) {
		$text = static fn( string $key ): string => is_scalar( $refund[ $key ] ?? null ) ? (string) $refund[ $key ] : '';

		$this->id        = $text( 'refundId' );
		$this->reference = $text( 'extRefundId' );
		$this->units     = Money::parse_units( $refund['amount'] ?? null );
		$this->currency  = $text( 'currencyCode' );
		$this->status    = $text( 'status' );
		$this->reason    = $text( isset( $refund['description'] ) ? 'description' : 'reasonDescription' );
	}

	/**
	 * Whether this is a complete report of a refund of the payment.
	 *
	 * @param Payment $payment The payment.
	 */
	public function is_valid_for( Payment $payment ): bool {
		return '' !== $this->id && $this->units > 0 && $this->units <= $payment->units && in_array( $this->currency, array( '', $payment->currency ), true )
			&& in_array( $this->status, array( self::PENDING, self::FINALIZED, self::CANCELED ), true );
	}

	/**
	 * Return the refund in PayU's format, which the constructor reads.
	 */
	public function to_array(): array {
		return array(
			'refundId'    => $this->id,
			'extRefundId' => $this->reference,
			'amount'      => (string) $this->units,
			'status'      => $this->status,
			'description' => $this->reason,
		);
	}
}
