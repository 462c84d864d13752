<?php
/**
 * Buyer data for PayU, and messages for the buyer.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Builds PayU's order details from a WooCommerce order, and chooses the pages and messages that the buyer sees.
 */
final class Buyer {

	/**
	 * The languages that PayU's payment page supports.
	 */
	private const LANGUAGES = array( 'bg', 'cs', 'da', 'de', 'el', 'en', 'es', 'et', 'fi', 'fr', 'hr', 'hu', 'it', 'lt', 'lv', 'pl', 'pt', 'ro', 'ru', 'sk', 'sl', 'sr', 'sv', 'tr', 'uk' );

	private const LONGEST_NAME = 255;

	/**
	 * Return the `description`, `customerIp`, `buyer` and `products` fields of PayU's order request.
	 *
	 * @param \WC_Order $order The order.
	 */
	public static function details( \WC_Order $order ): array {
		$language = substr( determine_locale(), 0, 2 );
		$buyer    = array(
			'email'     => $order->get_billing_email(),
			'phone'     => $order->get_billing_phone(),
			'firstName' => $order->get_billing_first_name(),
			'lastName'  => $order->get_billing_last_name(),
			'language'  => in_array( $language, self::LANGUAGES, true ) ? $language : 'en',
		);
		$address  = $order->get_customer_ip_address();
		return array(
			/* translators: 1: the order's number, 2: the shop's name. */
			'description' => self::short( sprintf( __( 'Order %1$s, %2$s', 'thems-payu' ), $order->get_order_number(), wp_specialchars_decode( get_bloginfo( 'name' ), ENT_QUOTES ) ) ),
			'customerIp'  => filter_var( $address, FILTER_VALIDATE_IP ) ? $address : '127.0.0.1',
			'buyer'       => array_filter( $buyer, 'strlen' ),
			'products'    => self::products( $order ),
		);
	}

	/**
	 * Return the line items for PayU's page. They add up to the order total.
	 *
	 * Each has quantity 1 and the line total as its price, because rounded unit prices would not add up.
	 *
	 * @param \WC_Order $order The order.
	 */
	private static function products( \WC_Order $order ): array {
		$rest  = Money::units( $order->get_total(), $order->get_currency() );
		$lines = array();
		foreach ( $order->get_items() as $item ) {
			$price   = (int) round( (float) $order->get_line_total( $item, true, false ) * 10 ** Money::decimals( $order->get_currency() ) );
			$rest   -= $price;
			$lines[] = self::line( $item->get_quantity() . ' × ' . $item->get_name(), $price );
		}
		if ( $rest < 0 || array() === $lines ) {
			/* translators: %s: the order's number. */
			return array( self::line( sprintf( __( 'Order %s', 'thems-payu' ), $order->get_order_number() ), Money::units( $order->get_total(), $order->get_currency() ) ) );
		}
		if ( $rest > 0 ) {
			$lines[] = self::line( __( 'Delivery and other costs', 'thems-payu' ), $rest );
		}
		return $lines;
	}

	/**
	 * Return one line item.
	 *
	 * @param string $name  The display name.
	 * @param int    $units The price in minor units.
	 */
	private static function line( string $name, int $units ): array {
		return array(
			'name'      => self::short( $name ),
			'unitPrice' => (string) $units,
			'quantity'  => '1',
		);
	}

	/**
	 * Strip tags and truncate a text to PayU's length limit.
	 *
	 * @param string $text Any text.
	 */
	private static function short( string $text ): string {
		return mb_substr( wp_strip_all_tags( $text ), 0, self::LONGEST_NAME );
	}

	/**
	 * Return the URL to show after PayU's page. The thank-you page empties the cart, so unpaid buyers must not get it.
	 *
	 * @param Payment        $payment The payment in its current state.
	 * @param \WC_Order|null $order   Its order, or null if deleted.
	 */
	public static function page_after( Payment $payment, ?\WC_Order $order ): string {
		if ( null === $order ) {
			return wc_get_page_permalink( 'shop' );
		}
		if ( $order->needs_payment() && Return_Page::has_left( $payment ) ) {
			wc_add_notice( __( 'You have not paid yet: PayU did not receive your payment. You can try again here, or choose another payment method.', 'thems-payu' ), 'error' );
			return $order->get_checkout_payment_url();
		}
		return $order->get_checkout_order_received_url();
	}

	/**
	 * Replace the thank-you text while the payment is unconfirmed.
	 *
	 * @param string          $text  WooCommerce's default text.
	 * @param \WC_Order|false $order The order, or false if the visitor may not view it.
	 */
	public static function thanks( $text, $order ): string {
		if ( ! $order instanceof \WC_Order || Gateway::ID !== $order->get_payment_method() || ! $order->has_status( 'pending' ) ) {
			return (string) $text;
		}
		return esc_html__( 'Thank you. We have your order and are waiting for PayU to confirm your payment. You will get an email as soon as it arrives.', 'thems-payu' );
	}

	/**
	 * Return the message for a buyer whose payment could not be started.
	 *
	 * @param Failure $failure The cause.
	 */
	public static function sorry( Failure $failure ): string {
		switch ( $failure->reason ) {
			case Failure::BUSY:
				return __( 'Your order is being updated. Please try again in a moment.', 'thems-payu' );
			case Failure::UNREACHABLE:
				return __( 'PayU cannot be reached at the moment. Nothing was paid, and your cart is unchanged. Please try again in a few minutes, or choose another payment method.', 'thems-payu' );
			default:
				return __( 'This order cannot be paid through PayU. Nothing was paid, and your cart is unchanged. Please choose another payment method.', 'thems-payu' );
		}
	}
}
