<?php
/**
 * Conversion of amounts.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Converts between decimal amounts, such as 19.99, and PayU's integers in minor units, such as 1999.
 */
final class Money {

	/**
	 * Currencies without a minor unit. The Hungarian forint is not one: PayU counts it in hundredths.
	 */
	private const WHOLE = array( 'BIF', 'CLP', 'DJF', 'GNF', 'ISK', 'JPY', 'KMF', 'KRW', 'PYG', 'RWF', 'UGX', 'VND', 'VUV', 'XAF', 'XOF', 'XPF' );

	/**
	 * Currencies with three decimals, which a shop with two decimals cannot represent exactly.
	 */
	private const THOUSANDTHS = array( 'BHD', 'IQD', 'JOD', 'KWD', 'LYD', 'OMR', 'TND' );

	/**
	 * Return the number of decimals that PayU uses for a currency.
	 *
	 * @param string $currency ISO 4217 code.
	 * @throws Failure If the code is invalid or the currency has three decimals.
	 */
	public static function decimals( string $currency ): int {
		if ( in_array( $currency, self::THOUSANDTHS, true ) || ! preg_match( '/^[A-Z]{3}$/', $currency ) ) {
			throw new Failure( Failure::MONEY, "Amounts in '$currency' cannot be sent to PayU exactly." );
		}
		return in_array( $currency, self::WHOLE, true ) ? 0 : 2;
	}

	/**
	 * Convert a decimal amount to minor units.
	 *
	 * @param string|float|int $amount   Such as 19.99.
	 * @param string           $currency ISO 4217 code.
	 * @throws Failure If the amount is not numeric or has too many decimals.
	 */
	public static function units( $amount, string $currency ): int {
		$exact = (float) $amount * 10 ** self::decimals( $currency );
		$units = (int) round( $exact );
		if ( ! is_numeric( $amount ) || abs( $exact - $units ) > 0.001 ) {
			throw new Failure( Failure::MONEY, "$amount is not a valid amount in $currency." );
		}
		return $units;
	}

	/**
	 * Convert minor units to a decimal amount, such as 19.99.
	 *
	 * @param int    $units    The amount in minor units.
	 * @param string $currency ISO 4217 code.
	 */
	public static function amount( int $units, string $currency ): string {
		$decimals = self::decimals( $currency );
		return number_format( $units / 10 ** $decimals, $decimals, '.', '' );
	}
}
