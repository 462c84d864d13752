<?php
/**
 * The payment methods that PayU offers.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * A cache of PayU's `paymethods`. Only WP-Cron and the settings page fill it, so no buyer ever waits for it.
 */
final class Methods {

	/**
	 * The languages of PayU's payment page.
	 */
	private const LANGUAGES = 'bg cs da de el en es et fi fr hr hu it lt lv pl pt ro ru sk sl sr sv tr uk';

	/**
	 * The kind of each of PayU's method codes, as patterns; the first match counts. The codes are those of PayU's own
	 * WooCommerce plugin 2.10.1. Other wallets (`vc`, `ma`) are offered only on PayU's page.
	 */
	private const KINDS = array(
		'blik'         => 'blik',
		'card'         => 'c',
		'apple_pay'    => 'jp',
		'google_pay'   => 'ap',
		'installments' => 'ai',
		'pay_later'    => 'dp.*|ppf|blik.+',
		''             => 'vc|ma',
		'transfer'     => '.+',
	);

	private const OPTION    = 'thems_payu_methods';
	private const MAX_AGE_S = 900;

	/**
	 * Return PayU's language for a locale; English if its payment page has no such language.
	 *
	 * @param string $locale Such as pl_PL.
	 */
	public static function get_language( string $locale ): string {
		$language = explode( '_', $locale )[0];
		return in_array( $language, explode( ' ', self::LANGUAGES ), true ) ? $language : 'en';
	}

	/**
	 * Return the cached methods of a point of sale: `kind`, `value`, `name`, `logo`, and `min` and `max` in hundredths.
	 *
	 * @param Point_Of_Sale $pos    The point of sale.
	 * @param string        $locale The locale for their names.
	 * @return array[]
	 */
	public static function list_cached( Point_Of_Sale $pos, string $locale ): array {
		$lists = get_option( self::OPTION, array() )[ "$pos->mode $pos->id" ]['lists'] ?? array( array() );
		return $lists[ self::get_language( $locale ) ] ?? current( $lists );
	}

	/**
	 * Fetch the methods of the points of sale that take new payments. If PayU does not respond, keep the cached ones.
	 *
	 * @param int $max_age_s Methods that are younger than this are not fetched again.
	 */
	public static function refresh( int $max_age_s = self::MAX_AGE_S ): void {
		$cache     = (array) get_option( self::OPTION, array() );
		$languages = array_unique( array_map( array( self::class, 'get_language' ), array_merge( array( get_locale() ), get_available_languages() ) ) );
		foreach ( Settings::points_of_sale() as $pos ) {
			$key = "$pos->mode $pos->id";
			if ( Settings::mode() !== $pos->mode || Settings::is_retired( $pos ) || ( $cache[ $key ]['at'] ?? 0 ) > time() - $max_age_s ) {
				continue;
			}
			try {
				$cache[ $key ] = array(
					'at'    => time(),
					'lists' => array_combine( $languages, array_map( static fn( string $one ): array => self::fetch( $pos, $one ), $languages ) ),
				);
			} catch ( Failure $failure ) {
				Log::write( 'warning', "The payment methods of the point of sale $pos->id could not be fetched: " . $failure->getMessage() );
			}
		}
		update_option( self::OPTION, $cache, false );
	}

	/**
	 * Return the enabled methods of a point of sale from PayU, as list_cached() does.
	 *
	 * @param Point_Of_Sale $pos      The point of sale.
	 * @param string        $language ISO 639-1 code.
	 * @return array[]
	 */
	public static function fetch( Point_Of_Sale $pos, string $language ): array {
		$methods = array();
		foreach ( ( new Client( $pos ) )->fetch_methods( $language ) as $method ) {
			$value = (string) ( $method['value'] ?? '' );
			if ( 'ENABLED' === ( $method['status'] ?? '' ) && '' !== $value ) {
				$methods[] = array(
					'kind'  => key( array_filter( self::KINDS, static fn( string $codes ): bool => 1 === preg_match( "/^($codes)$/", $value ) ) ),
					'value' => $value,
					'name'  => sanitize_text_field( $method['name'] ?? $value ),
					'logo'  => esc_url_raw( $method['brandImageUrl'] ?? '' ),
					'min'   => (int) ( $method['minAmount'] ?? 0 ),
					'max'   => (int) ( $method['maxAmount'] ?? PHP_INT_MAX ),
				);
			}
		}
		return $methods;
	}
}
