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
	 * @param string $mode `live` or `sandbox`; by default, the configured mode.
	 */
	public static function url( string $mode = '' ): string {
		// For tests against a fake PayU. It is a constant, so setting it requires access to the shop's code.
		if ( defined( 'THEMS_PAYU_URL' ) ) {
			return THEMS_PAYU_URL;
		}
		return self::HOSTS[ '' === $mode ? self::mode() : $mode ];
	}

	/**
	 * Return `live` or `sandbox`.
	 */
	public static function mode(): string {
		return 'live' === ( self::all()['mode'] ?? '' ) ? 'live' : 'sandbox';
	}

	/**
	 * Return all points of sale with complete credentials.
	 *
	 * @return Point_Of_Sale[]
	 */
	public static function points_of_sale(): array {
		$found = array();
		foreach ( (array) ( self::all()['points_of_sale'] ?? array() ) as $row ) {
			$pos = new Point_Of_Sale( (array) $row );
			if ( $pos->is_complete() ) {
				$found[] = $pos;
			}
		}
		return $found;
	}

	/**
	 * Return the point of sale for a currency, or null.
	 *
	 * @param string $currency ISO 4217 code.
	 */
	public static function for_currency( string $currency ): ?Point_Of_Sale {
		foreach ( self::points_of_sale() as $pos ) {
			if ( $pos->currency === $currency ) {
				return $pos;
			}
		}
		return null;
	}

	/**
	 * Return the point of sale with this POS ID, or null.
	 *
	 * @param string $id The POS ID.
	 */
	public static function point_of_sale( string $id ): ?Point_Of_Sale {
		foreach ( self::points_of_sale() as $pos ) {
			if ( $pos->id === $id ) {
				return $pos;
			}
		}
		return null;
	}

	/**
	 * Return the stored option.
	 */
	private static function all(): array {
		return (array) get_option( self::OPTION, array() );
	}
}
