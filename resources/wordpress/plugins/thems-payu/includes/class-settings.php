<?php
/**
 * The plugin's settings.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Reads the option in which WooCommerce stores the gateway's settings.
 */
final class Settings {

	public const OPTION = 'woocommerce_thems_payu_settings';

	private const HOSTS = array(
		'live'    => 'https://secure.payu.com',
		'sandbox' => 'https://secure.snd.payu.com',
	);

	/**
	 * Return the base URL of PayU's API.
	 *
	 * @param string $mode `live` or `sandbox`.
	 */
	public static function url( string $mode ): string {
		// For tests against a fake PayU. It is a constant, so setting it requires access to the shop's code.
		if ( defined( 'THEMS_PAYU_URL' ) ) {
			return THEMS_PAYU_URL;
		}
		return self::HOSTS[ 'live' === $mode ? 'live' : 'sandbox' ];
	}

	/**
	 * Return `live` or `sandbox`.
	 */
	public static function mode(): string {
		return 'live' === ( self::all()['mode'] ?? '' ) ? 'live' : 'sandbox';
	}

	/**
	 * Return the points of sale of both modes that have complete credentials.
	 *
	 * @return Point_Of_Sale[]
	 */
	public static function points_of_sale(): array {
		$found = array();
		foreach ( self::list_rows() as $row ) {
			$pos = new Point_Of_Sale( $row );
			if ( $pos->is_complete() ) {
				$found[] = $pos;
			}
		}
		return $found;
	}

	/**
	 * Return the point of sale that takes new payments in a currency, or null. Of several, it is the last:
	 * the earlier ones are retired, and only serve the payments that they have.
	 *
	 * @param string $currency ISO 4217 code.
	 */
	public static function for_currency( string $currency ): ?Point_Of_Sale {
		foreach ( array_reverse( self::points_of_sale() ) as $pos ) {
			if ( $pos->currency === $currency && self::mode() === $pos->mode && Money::is_supported( $currency ) ) {
				return $pos;
			}
		}
		return null;
	}

	/**
	 * Whether a later point of sale has taken over the currency of this one.
	 *
	 * @param Point_Of_Sale $pos A configured point of sale.
	 */
	public static function is_retired( Point_Of_Sale $pos ): bool {
		$is_alike = static fn( Point_Of_Sale $one ): bool => $one->mode === $pos->mode && $one->currency === $pos->currency;
		return array_slice( array_column( array_filter( self::points_of_sale(), $is_alike ), 'id' ), -1 ) !== array( $pos->id );
	}

	/**
	 * Return a payment's point of sale, or null if it is no longer configured.
	 *
	 * @param Payment $payment The payment.
	 */
	public static function for_payment( Payment $payment ): ?Point_Of_Sale {
		foreach ( self::points_of_sale() as $pos ) {
			if ( $payment->is_at( $pos ) ) {
				return $pos;
			}
		}
		return null;
	}

	/**
	 * Return the stored rows of the points of sale. Those of version 1 have no mode, and get the configured one.
	 *
	 * @return array[]
	 */
	public static function list_rows(): array {
		$rows = array_values( (array) ( self::all()['points_of_sale'] ?? array() ) );
		return array_map( static fn( $row ): array => (array) $row + array( 'mode' => self::mode() ), $rows );
	}

	/**
	 * Return the stored option.
	 */
	public static function all(): array {
		return (array) get_option( self::OPTION, array() );
	}
}
