<?php
/**
 * The plugin's entry point.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Connects the components, for WooCommerce or for another shop that implements Orders.
 */
final class Plugin {

	/**
	 * Register the hooks. Without a shop, the plugin does nothing.
	 */
	public static function start(): void {
		if ( class_exists( 'WooCommerce' ) ) {
			WooCommerce::start();
		}
		if ( null === self::orders() ) {
			return;
		}
		Payments::install_if_new();
		Notifications::start();
		Return_Page::start();
		Reconciliation::start();
		Health::start();
	}

	/**
	 * Return the shop's orders: WooCommerce's, or those from the `thems_payu_orders` filter. Null without a shop.
	 */
	public static function orders(): ?Orders {
		static $orders = null;
		if ( null === $orders ) {
			/**
			 * Lets a shop other than WooCommerce take payments through PayU.
			 *
			 * @param Orders|null $orders The shop's orders.
			 */
			$orders = apply_filters( 'thems_payu_orders', class_exists( 'WooCommerce' ) ? new Woo_Orders() : null );
		}
		return $orders;
	}
}
