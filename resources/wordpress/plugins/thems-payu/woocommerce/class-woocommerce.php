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
 * Registers the gateway and its hooks with WooCommerce.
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
		add_filter( 'woocommerce_payment_gateways', static fn( array $known ): array => array_merge( $known, array( Gateway::class ) ) );
		add_action( 'woocommerce_blocks_payment_method_type_registration', static fn( $registry ) => $registry->register( new Block_Payment() ) );
		add_filter( 'woocommerce_thankyou_order_received_text', array( Buyer::class, 'thanks' ), 10, 2 );
		add_action( 'init', static fn() => load_plugin_textdomain( 'thems-payu', false, dirname( plugin_basename( MAIN ) ) . '/languages' ) );
		Order_Watch::start();
		if ( is_admin() ) {
			Admin_Notices::start();
			add_filter(
				'plugin_action_links_' . plugin_basename( MAIN ),
				static fn( array $links ): array => array_merge(
					array( '<a href="' . esc_url( Gateway::settings_url() ) . '">' . esc_html__( 'Settings', 'thems-payu' ) . '</a>' ),
					$links
				)
			);
		}
	}
}
