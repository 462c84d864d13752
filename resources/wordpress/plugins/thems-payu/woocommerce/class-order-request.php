<?php
/**
 * The order that is sent to PayU.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Builds PayU's order request from a WooCommerce order. Lengths and formats are those of PayU's API reference.
 */
final class Order_Request {

	/**
	 * Return the fields that Checkout::start() takes as its details.
	 *
	 * @param \WC_Order $order  The order.
	 * @param string    $locale The buyer's locale.
	 * @param string    $method PayU's code of the chosen method; empty to let the buyer choose on PayU's page.
	 */
	public static function build( \WC_Order $order, string $locale, string $method ): array {
		$shop_name  = wp_specialchars_decode( get_bloginfo( 'name' ), ENT_QUOTES );
		$pay_method = array(
			'type'  => 'PBL',
			'value' => $method,
		);
		return array_filter(
			array(
				/* translators: 1: the order's number, 2: the shop's name. */
				'description'           => self::shorten( sprintf( __( 'Order %1$s, %2$s', 'thems-payu' ), $order->get_order_number(), $shop_name ), 255 ),
				'customerIp'            => self::find_ip_address( $order ),
				'validityTime'          => (string) Reservation::get_validity_s(),
				'buyer'                 => self::describe_buyer( $order, $locale ),
				'products'              => self::list_products( $order ),
				'threeDsAuthentication' => array_filter( array( 'cardholder' => self::describe_cardholder( $order ) ) ),
				'payMethods'            => '' === $method ? null : array( 'payMethod' => $pay_method ),
			)
		);
	}

	/**
	 * Return the payer's IP address. An order that staff made has none, or theirs.
	 *
	 * @param \WC_Order $order The order.
	 */
	private static function find_ip_address( \WC_Order $order ): string {
		$valid   = static fn( string $one ): bool => filter_var( $one, FILTER_VALIDATE_IP ) && '0.0.0.0' !== $one;
		$address = current( array_filter( array( \WC_Geolocation::get_ip_address(), $order->get_customer_ip_address(), '127.0.0.1' ), $valid ) );
		return false === strpos( $address, ':' ) ? $address : implode( ':', str_split( bin2hex( inet_pton( $address ) ), 4 ) );
	}

	/**
	 * Return `buyer`, without empty fields.
	 *
	 * @param \WC_Order $order  The order.
	 * @param string    $locale The buyer's locale.
	 */
	private static function describe_buyer( \WC_Order $order, string $locale ): array {
		$delivery = array();
		if ( $order->has_shipping_address() ) {
			$delivery = array_map( static fn( string $one ): string => self::shorten( $one, 255 ), self::read_address( $order, 'shipping' ) + array( 'recipientName' => $order->get_formatted_shipping_full_name() ) );
		}
		return array_filter(
			array(
				'email'     => self::shorten( $order->get_billing_email(), 255 ),
				'phone'     => self::format_phone( $order->get_billing_phone(), $order->get_billing_country() ),
				'firstName' => self::shorten( $order->get_billing_first_name(), 100 ),
				'lastName'  => self::shorten( $order->get_billing_last_name(), 100 ),
				'language'  => Methods::get_language( $locale ),
				'delivery'  => array_filter( $delivery ),
			)
		);
	}

	/**
	 * Return `cardholder` for 3-D Secure 2, without empty fields. It must fit ISO 8859-1.
	 *
	 * @param \WC_Order $order The order.
	 */
	private static function describe_cardholder( \WC_Order $order ): array {
		$address = self::read_address( $order, 'billing' );
		foreach ( $address as $field => $text ) {
			$address[ $field ] = self::to_latin1( $text, 'postalCode' === $field ? 16 : 50 );
		}
		return array_filter(
			array(
				'name'           => self::to_latin1( $order->get_formatted_billing_full_name(), 45 ),
				'billingAddress' => array_filter( $address ),
			)
		);
	}

	/**
	 * Return an address under PayU's field names. Only for some countries are WooCommerce's states ISO 3166-2 codes.
	 *
	 * @param \WC_Order $order The order.
	 * @param string    $type  `billing` or `shipping`.
	 * @return string[]
	 */
	private static function read_address( \WC_Order $order, string $type ): array {
		$address = $order->get_address( $type );
		$is_iso  = in_array( $address['country'], array( 'AU', 'CA', 'RO', 'US' ), true ) && preg_match( '/^[A-Z]{1,3}$/D', $address['state'] );
		return array(
			'street'      => trim( "{$address['address_1']} {$address['address_2']}" ),
			'postalCode'  => $address['postcode'],
			'city'        => $address['city'],
			'state'       => $is_iso ? $address['state'] : '',
			'countryCode' => preg_match( '/^[A-Z]{2}$/D', $address['country'] ) ? $address['country'] : '',
		);
	}

	/**
	 * Return a phone number as `+48 601234567`; empty if it is none, or its country is unknown.
	 *
	 * @param string $phone   The number as the buyer typed it.
	 * @param string $country The billing country, for a number without a country code.
	 */
	private static function format_phone( string $phone, string $country ): string {
		$digits = preg_replace( array( '/\(0\)|[^\d+]/', '/^00/' ), array( '', '+' ), $phone );
		$code   = (string) WC()->countries->get_country_calling_code( $country );
		if ( '+' !== substr( $digits, 0, 1 ) ) {
			// The trunk prefix is 06 in Hungary and 0 in most countries. In Italy, the 0 is part of the number.
			$digits = $code . ( 'IT' === $country ? $digits : preg_replace( 'HU' === $country ? '/^06/' : '/^0/', '', $digits ) );
		}
		if ( ! preg_match( '/^\+\d{7,15}$/D', $digits ) ) {
			return '';
		}
		$codes = array_filter( array_map( array( WC()->countries, 'get_country_calling_code' ), array_keys( WC()->countries->get_countries() ) ) );
		sort( $codes, SORT_STRING ); // +1 comes before +1684.
		$code = current( array_filter( $codes, static fn( string $one ): bool => 0 === strpos( $digits, $one ) ) );
		return false === $code ? '' : "$code " . substr( $digits, strlen( $code ) );
	}

	/**
	 * Return the line items for PayU's page. They add up to the order total.
	 *
	 * Each has quantity 1 and the line total as its price, because rounded unit prices would not add up.
	 *
	 * @param \WC_Order $order The order.
	 */
	private static function list_products( \WC_Order $order ): array {
		$total = Money::round_to_units( $order->get_total() );
		$line  = static fn( string $name, int $units ): array => array(
			'name'      => self::shorten( $name, 255 ),
			'unitPrice' => (string) $units,
			'quantity'  => '1',
		);
		$lines = array();
		foreach ( $order->get_items() as $item ) {
			$lines[] = $line( $item->get_quantity() . ' × ' . $item->get_name(), Money::round_to_units( $order->get_line_total( $item, true, false ) ) );
		}
		$prices = array_column( $lines, 'unitPrice' );
		$rest   = $total - array_sum( $prices );
		if ( array() === $lines || min( $rest, ...$prices ) < 0 ) {
			/* translators: %s: the order's number. */
			return array( $line( sprintf( __( 'Order %s', 'thems-payu' ), $order->get_order_number() ), $total ) );
		}
		return 0 === $rest ? $lines : array_merge( $lines, array( $line( __( 'Delivery and other costs', 'thems-payu' ), $rest ) ) );
	}

	/**
	 * Replace the letters that ISO 8859-1 lacks, and shorten the text. Return it empty if it is in another script.
	 *
	 * @param string $text   Any text.
	 * @param int    $length The maximum number of characters.
	 */
	private static function to_latin1( string $text, int $length ): string {
		$other = '/[^\x{20}-\x{7e}\x{a0}-\x{ff}]/u';
		$text  = (string) preg_replace_callback( $other, static fn( array $found ): string => remove_accents( $found[0] ), $text );
		return preg_match( '/(?!\p{Latin})\p{L}/u', $text ) ? '' : self::shorten( (string) preg_replace( $other, '', $text ), $length );
	}

	/**
	 * Strip tags and shorten a text.
	 *
	 * @param string $text   Any text.
	 * @param int    $length The maximum number of characters.
	 */
	private static function shorten( string $text, int $length ): string {
		return mb_substr( wp_strip_all_tags( $text ), 0, $length );
	}
}
