<?php
/**
 * The plugin's only exception class.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * A failed operation. The message is for logs; `reason` selects the user-facing text and the next step.
 */
final class Failure extends \RuntimeException {

	public const UNREACHABLE  = 'unreachable';  // No response, or HTTP 408, 429 or 5xx.
	public const UNAUTHORISED = 'unauthorised'; // The point of sale's credentials are wrong or missing.
	public const REFUSED      = 'refused';      // PayU rejected the request.
	public const BUSY         = 'busy';         // Another request holds the order's lock.
	public const MONEY        = 'money';        // The amount is invalid for the currency.
	public const DATABASE     = 'database';     // A database query failed.

	/**
	 * One of the constants above.
	 *
	 * @var string
	 */
	public $reason;

	/**
	 * PayU's error code, such as ERROR_ORDER_NOT_UNIQUE; empty if none.
	 *
	 * @var string
	 */
	public $word;

	/**
	 * Create the exception.
	 *
	 * @param string $reason  One of the constants above.
	 * @param string $message The log message, without personal data.
	 * @param string $word    PayU's error code, if any.
	 */
	public function __construct( string $reason, string $message, string $word = '' ) {
		parent::__construct( $message );
		$this->reason = $reason;
		$this->word   = $word;
	}
}
