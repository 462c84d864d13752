<?php
/**
 * Pages and messages for the buyer.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Chooses the pages and messages that the buyer sees, in the language of the checkout page.
 */
final class Buyer {

	/**
	 * The name of the checkout's form field, and with an underscore of the order's meta key.
	 */
	public const LOCALE = 'thems_payu_locale';

	private const NOTICE = 'thems-payu-notice';

	/**
	 * Register the hooks.
	 */
	public static function start(): void {
		add_filter( 'woocommerce_thankyou_order_received_text', array( self::class, 'thanks' ), 10, 2 );
		add_filter( 'the_content', array( self::class, 'add_notice' ), 20 );
		add_action( 'before_woocommerce_pay_form', array( self::class, 'show_rest' ) );
		add_filter( 'woocommerce_available_payment_gateways', array( self::class, 'limit_gateways' ) );
	}

	/**
	 * Return the locale of the page on which the buyer ordered. Requests to the Store API have the shop's default one.
	 */
	public static function find_locale(): string {
		// phpcs:ignore WordPress.Security.NonceVerification -- WooCommerce has verified the checkout.
		$asked = sanitize_text_field( wp_unslash( $_POST[ self::LOCALE ] ?? $_COOKIE['pll_language'] ?? $_COOKIE['wp-wpml_current_language'] ?? '' ) );
		if ( ! preg_match( '/^[a-z]{2,3}(_\w{1,20})?$/D', $asked ) ) {
			return determine_locale();
		}
		$installed = preg_grep( "/^$asked(_|$)/", array_merge( array( determine_locale() ), get_available_languages(), array( 'en_US' ) ) );
		return current( array_merge( $installed, array( $asked ) ) );
	}

	/**
	 * Run a callback in a locale, if WordPress has it, and return its result.
	 *
	 * @param string   $locale   Such as ro_RO.
	 * @param callable $callback It translates texts.
	 * @return mixed
	 */
	public static function translate( string $locale, callable $callback ) {
		$is_switched = switch_to_locale( $locale );
		try {
			return $callback();
		} finally {
			if ( $is_switched ) {
				restore_previous_locale();
			}
		}
	}

	/**
	 * Return the URL to show after PayU's page. The thank-you page empties the cart, so unpaid buyers must not get it.
	 *
	 * The notice is named in the URL, because the bank's app may open it in a browser without the buyer's session.
	 *
	 * @param Payment        $payment The payment in its current state.
	 * @param \WC_Order|null $order   Its order, or null if deleted.
	 */
	public static function page_after( Payment $payment, ?\WC_Order $order ): string {
		$locale = null === $order ? '' : $order->get_meta( '_' . self::LOCALE );
		if ( null === $order || $order->has_status( 'cancelled' ) ) {
			$has_paid = array_filter( Payments::of_order( $payment->order_id ), static fn( Payment $one ): bool => $one->get_kept() > 0 );
			return add_query_arg( self::NOTICE, ( $has_paid ? 'late' : 'expired' ) . "-$locale", wc_get_cart_url() );
		}
		if ( $order->needs_payment() && Return_Page::has_left( $payment ) ) {
			return add_query_arg( self::NOTICE, "unpaid-$locale", $order->get_checkout_payment_url() );
		}
		return $order->get_checkout_order_received_url();
	}

	/**
	 * Put the notice that the URL names before the content of the cart or the checkout page.
	 *
	 * @param string $content The page's content.
	 * @return string
	 */
	public static function add_notice( $content ) {
		// phpcs:ignore WordPress.Security.NonceVerification -- It only selects a fixed text.
		$asked = explode( '-', sanitize_text_field( wp_unslash( $_GET[ self::NOTICE ] ?? '' ) ) . '-' );
		if ( '' === $asked[0] || ! in_array( get_the_ID(), array( wc_get_page_id( 'cart' ), wc_get_page_id( 'checkout' ) ), true ) ) {
			return $content;
		}
		$text = self::translate( $asked[1], static fn(): string => self::describe( $asked[0] ) );
		return ( '' === $text ? '' : wc_print_notice( esc_html( $text ), 'error', array(), true ) ) . $content;
	}

	/**
	 * Say on an order's payment page that a part of its total is paid.
	 *
	 * @param \WC_Order $order The order.
	 */
	public static function show_rest( $order ): void {
		$rest = Woo_Orders::read_ledger( $order->get_id() )->get_rest();
		if ( $rest > 0 ) {
			/* translators: %s: an amount with its currency. */
			wc_print_notice( esc_html( sprintf( __( 'You have paid a part of this order. PayU will ask only for the remaining %s.', 'thems-payu' ), Money::format( $rest, $order->get_currency() ) ) ), 'notice' );
		}
	}

	/**
	 * Offer only PayU for a partly paid order, on its payment page and in the Store API. Any other gateway would collect the whole total.
	 *
	 * @param \WC_Payment_Gateway[] $gateways The available gateways, by ID.
	 */
	public static function limit_gateways( $gateways ) {
		$query = $GLOBALS['wp']->query_vars ?? array();
		preg_match( '#^/wc/store(?:/v1)?/checkout/(\d+)#', is_string( $query['rest_route'] ?? null ) ? $query['rest_route'] : '', $route );
		$order_id = absint( $query['order-pay'] ?? $route[1] ?? 0 );
		if ( ! $order_id || Woo_Orders::read_ledger( $order_id )->get_rest() <= 0 ) {
			return $gateways;
		}
		return array_filter( (array) $gateways, static fn( $gateway ): bool => $gateway instanceof Method_Gateway );
	}

	/**
	 * Replace the thank-you text unless the order is paid.
	 *
	 * @param string          $text  WooCommerce's default text.
	 * @param \WC_Order|false $order The order, or false if the visitor may not view it.
	 */
	public static function thanks( $text, $order ): string {
		if ( ! $order instanceof \WC_Order || ! Method_Gateway::is_ours( $order ) || ! $order->has_status( array( 'pending', 'cancelled' ) ) ) {
			return (string) $text;
		}
		$closed = '' === $order->get_transaction_id() ? 'expired' : 'late';
		return esc_html( self::translate( $order->get_meta( '_' . self::LOCALE ), static fn(): string => self::describe( $order->has_status( 'pending' ) ? 'waiting' : $closed ) ) );
	}

	/**
	 * Return the message for a situation; empty for an unknown one.
	 *
	 * @param string $situation `unpaid`, `waiting`, `expired`, `late`, or the reason of a Failure to start a payment.
	 */
	public static function describe( string $situation ): string {
		$texts = array(
			'unpaid'             => __( 'You have not paid yet: PayU did not receive your payment. You can try again here, or choose another payment method.', 'thems-payu' ),
			'waiting'            => __( 'Thank you. We have your order and are waiting for PayU to confirm your payment. You will get an email as soon as it arrives.', 'thems-payu' ),
			'expired'            => __( 'Your order has expired or was cancelled, and we have not received a payment. You are welcome to order again.', 'thems-payu' ),
			'late'               => __( 'We have received your payment, but your order was cancelled. Please do not pay again: we will ship it or return your money.', 'thems-payu' ),
			Failure::BUSY        => __( 'Your order is being updated. Please try again in a moment.', 'thems-payu' ),
			Failure::UNREACHABLE => __( 'PayU cannot be reached at the moment. Nothing was paid, and your cart is unchanged. Please try again in a few minutes, or choose another payment method.', 'thems-payu' ),
			Failure::REFUSED     => __( 'This order cannot be paid through PayU. Nothing was paid, and your cart is unchanged. Please choose another payment method.', 'thems-payu' ),
		);
		return $texts[ $situation ] ?? '';
	}
}
