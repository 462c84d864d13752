<?php
/**
 * Verification of PayU's notification signatures.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The header is `sender=checkout;signature=HEX;algorithm=MD5;content=DOCUMENT`; the signature is the hash of the raw body
 * followed by the point of sale's second key.
 */
final class Signature {

	/**
	 * The hash algorithms that PayU uses, with or without a hyphen. Any other is rejected.
	 */
	private const ALGORITHMS = array(
		'MD5'    => 'md5',
		'SHA1'   => 'sha1',
		'SHA'    => 'sha256',
		'SHA256' => 'sha256',
		'SHA384' => 'sha384',
		'SHA512' => 'sha512',
	);

	/**
	 * Whether the header holds a valid signature of this body.
	 *
	 * @param string $header The OpenPayu-Signature header.
	 * @param string $body   The raw body, not re-encoded.
	 * @param string $key    The point of sale's second key.
	 */
	public static function is_valid( string $header, string $body, string $key ): bool {
		$fields = array();
		foreach ( explode( ';', $header ) as $field ) {
			$parts                       = explode( '=', trim( $field ), 2 );
			$fields[ trim( $parts[0] ) ] = trim( $parts[1] ?? '' );
		}
		$algorithm = self::ALGORITHMS[ strtoupper( str_replace( '-', '', $fields['algorithm'] ?? 'MD5' ) ) ] ?? null;
		if ( null === $algorithm || '' === $key ) {
			return false;
		}
		return hash_equals( hash( $algorithm, $body . $key ), strtolower( $fields['signature'] ?? '' ) );
	}
}
