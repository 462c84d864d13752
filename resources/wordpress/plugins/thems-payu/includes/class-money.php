<?php
/**
 * Conversion of amounts.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Converts between decimal amounts, such as 19.99, and PayU's integers in hundredths, such as 1999.
 */
final class Money {

	/**
	 * Currencies whose smallest unit is not a hundredth (ISO 4217). PayU's API reference asks for hundredths of them, and
	 * its refund guide for the smallest unit. They agree only on HUF, which is therefore not listed.
	 */
	private const UNCONFIRMED = 'BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX VND VUV XAF XOF XPF BHD IQD JOD KWD LYD OMR TND BTC';

	/**
	 * Whether PayU's documents confirm the unit of a currency.
	 *
	 * @param string $currency ISO 4217 code.
	 */
	public static function is_supported( string $currency ): bool {
		return 1 === preg_match( '/^[A-Z]{3}$/D', $currency ) && ! in_array( $currency, explode( ' ', self::UNCONFIRMED ), true );
	}

	/**
	 * Convert an amount that is to be sent to PayU to hundredths.
	 *
	 * @param string|float|int $amount   Such as 19.99.
	 * @param string           $currency ISO 4217 code.
	 * @throws Failure If the amount is not numeric or has too many decimals, or the currency is not supported.
	 */
	public static function to_units( $amount, string $currency ): int {
		$units = self::round_to_units( $amount );
		if ( ! self::is_supported( $currency ) || ! is_numeric( $amount ) || abs( (float) $amount * 100 - $units ) > 0.001 ) {
			throw new Failure( Failure::MONEY, "$amount $currency cannot be sent to PayU exactly." );
		}
		return $units;
	}

	/**
	 * Round any amount to hundredths.
	 *
	 * @param string|float|int $amount Such as 19.99.
	 */
	public static function round_to_units( $amount ): int {
		return (int) round( (float) $amount * 100 );
	}

	/**
	 * Read an amount in hundredths from PayU. Return -1 if it is missing or invalid.
	 *
	 * @param mixed $value A field of a notification or response.
	 */
	public static function parse_units( $value ): int {
		return is_scalar( $value ) && preg_match( '/^\d{1,15}$/D', (string) $value ) ? (int) $value : -1;
	}

	/**
	 * Convert hundredths to a decimal amount, such as 19.99, followed by the currency if there is one.
	 *
	 * @param int    $units    The amount in hundredths.
	 * @param string $currency ISO 4217 code, or empty.
	 */
	public static function format( int $units, string $currency = '' ): string {
		return trim( number_format( $units / 100, 2, '.', '' ) . " $currency" );
	}
}
