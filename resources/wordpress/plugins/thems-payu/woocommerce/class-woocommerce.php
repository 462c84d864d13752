<?php
/**
 * The WooCommerce integration.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

use Automattic\WooCommerce\Utilities\FeaturesUtil;

defined( 'ABSPATH' ) || exit;

/**
 * Registers the gateways and their hooks with WooCommerce.
 */
final class WooCommerce {

	/**
	 * Declare compatibility with High-Performance Order Storage (HPOS) and the checkout block.
	 */
	public static function declare_features(): void {
		foreach ( array( 'custom_order_tables', 'cart_checkout_blocks' ) as $feature ) {
			FeaturesUtil::declare_compatibility( $feature, MAIN, true );
		}
	}

	/**
	 * Register the WooCommerce-specific hooks.
	 */
	public static function start(): void {
		add_filter( 'woocommerce_payment_gateways', array( self::class, 'add_gateways' ) );
		add_action( 'woocommerce_blocks_payment_method_type_registration', static fn( $registry ) => $registry->register( new Block_Payment() ) );
		add_action( 'wp_enqueue_scripts', array( self::class, 'enqueue_assets' ) );
		add_action( 'init', static fn() => load_plugin_textdomain( 'thems-payu', false, dirname( plugin_basename( MAIN ) ) . '/languages' ) );
		add_filter( 'rest_request_after_callbacks', array( self::class, 'hide_keys' ) );
		Admin_Notices::start();
		Buyer::start();
		Order_Watch::start();
		Reservation::start();
		Sandbox::start();
		if ( is_admin() ) {
			add_filter(
				'plugin_action_links_' . plugin_basename( MAIN ),
				static fn( array $links ): array => array_merge(
					array( '<a href="' . esc_url( Gateway::settings_url() ) . '">' . esc_html__( 'Settings', 'thems-payu' ) . '</a>' ),
					$links
				)
			);
		}
	}

	/**
	 * Add a gateway for each kind of method, and the main one.
	 *
	 * @param array $known Gateways, or the names of their classes.
	 */
	public static function add_gateways( array $known ): array {
		// One query instead of seven. WooCommerce 10.6 requires a WordPress that has this function.
		wp_prime_option_caches( array_map( static fn( string $kind ): string => 'woocommerce_' . Gateway::ID . "_{$kind}_settings", Method_Gateway::KINDS ) );
		return array_merge( $known, array_map( static fn( string $kind ) => new Method_Gateway( $kind ), Method_Gateway::KINDS ), array( Gateway::class ) );
	}

	/**
	 * Remove the keys from a response of `/wc-admin/options`, which gives administrators any option by its name.
	 *
	 * @param mixed $response The result of any REST route.
	 * @return mixed
	 */
	public static function hide_keys( $response ) {
		$data = $response instanceof \WP_REST_Response ? $response->get_data() : $response;
		if ( ! is_array( $data ) || ! is_array( $data[ Settings::OPTION ] ?? null ) ) {
			return $response;
		}
		unset( $data[ Settings::OPTION ]['points_of_sale'] );
		return $data;
	}

	/**
	 * Load the checkout's styles. In the classic checkout, they hide Apple Pay from browsers that do not have it.
	 */
	public static function enqueue_assets(): void {
		if ( is_checkout() || has_block( 'woocommerce/checkout' ) ) {
			wp_enqueue_style( 'thems-payu', plugins_url( 'woocommerce/checkout.css', MAIN ), array(), VERSION );
			wp_add_inline_script( 'wc-checkout', 'document.documentElement.classList.toggle("thems-payu-no-apple-pay", !window.ApplePaySession);' );
		}
	}
}
