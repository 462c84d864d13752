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

	/**
	 * PayU's refund ID.
	 *
	 * @var string
	 */
	public $id;

	/**
	 * The amount in minor units; -1 if missing or invalid.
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
	 * PENDING, FINALIZED or CANCELED.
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
	 * @param array $refund As in a notification.
	 */
	public function __construct( array $refund ) {
		$text = static fn( string $key ): string => is_scalar( $refund[ $key ] ?? null ) ? (string) $refund[ $key ] : '';

		$this->id       = $text( 'refundId' );
		$this->units    = preg_match( '/^\d{1,15}$/', $text( 'amount' ) ) ? (int) $text( 'amount' ) : -1;
		$this->currency = $text( 'currencyCode' );
		$this->status   = $text( 'status' );
		$this->reason   = $text( 'reasonDescription' );
	}
}
