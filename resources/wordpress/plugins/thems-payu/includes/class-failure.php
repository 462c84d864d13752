<?php
/**
 * The plugin's only exception class.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * A failed operation. The message is for logs and staff; `reason` selects the user-facing text and the next step.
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
	 * Create the exception.
	 *
	 * @param string $reason  One of the constants above.
	 * @param string $message The message, without personal data.
	 * @param int    $status  PayU's HTTP status, if any: the exception's code.
	 */
	public function __construct( string $reason, string $message, int $status = 0 ) {
		parent::__construct( $message, $status );
		$this->reason = $reason;
	}
}
