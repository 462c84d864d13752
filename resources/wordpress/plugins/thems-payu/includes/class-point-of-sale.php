<?php
/**
 * A point of sale at PayU.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The credentials that PayU's panel shows for a point of sale (POS). Each accepts one currency.
 */
final class Point_Of_Sale {

	/**
	 * `live` or `sandbox`.
	 *
	 * @var string
	 */
	public $mode;

	/**
	 * ISO 4217 code.
	 *
	 * @var string
	 */
	public $currency;

	/**
	 * The POS ID.
	 *
	 * @var string
	 */
	public $id;

	/**
	 * The key that signs notifications.
	 *
	 * @var string
	 */
	public $second_key;

	/**
	 * OAuth client_id.
	 *
	 * @var string
	 */
	public $client_id;

	/**
	 * OAuth client_secret.
	 *
	 * @var string
	 */
	public $client_secret;

	/**
	 * Read a row of the settings.
	 *
	 * @param array $row Keyed by the property names above.
	 */
	public function __construct( array $row ) {
		$this->mode          = (string) ( $row['mode'] ?? '' );
		$this->currency      = (string) ( $row['currency'] ?? '' );
		$this->id            = (string) ( $row['id'] ?? '' );
		$this->second_key    = (string) ( $row['second_key'] ?? '' );
		$this->client_id     = (string) ( $row['client_id'] ?? '' );
		$this->client_secret = (string) ( $row['client_secret'] ?? '' );
		if ( '' === $this->client_id ) {
			$this->client_id = $this->id;
		}
	}

	/**
	 * Whether all fields required for a payment are set.
	 */
	public function is_complete(): bool {
		return '' !== $this->currency && '' !== $this->id && '' !== $this->second_key && '' !== $this->client_secret;
	}
}
