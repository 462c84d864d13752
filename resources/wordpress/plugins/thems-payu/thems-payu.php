<?php
/**
 * Plugin Name:          PayU payments by Thems
 * Description:          BLIK, cards, bank transfers, wallets and pay later through PayU. Orders are reconciled with PayU's payments and refunds.
 * Version:              2.0.0
 * Requires at least:    6.1
 * Requires PHP:         7.4
 * License:              GPL-2.0-or-later
 * License URI:          https://www.gnu.org/licenses/gpl-2.0.html
 * Text Domain:          thems-payu
 * Domain Path:          /languages
 * WC requires at least: 10.6
 * WC tested up to:      11.0
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

const VERSION = '2.0.0';
const MAIN    = __FILE__;

// Autoloader: class Point_Of_Sale is in class-point-of-sale.php.
spl_autoload_register(
	static function ( string $name ): void {
		if ( 0 !== strpos( $name, __NAMESPACE__ . '\\' ) ) {
			return;
		}
		$file = strtolower( str_replace( '_', '-', substr( $name, strlen( __NAMESPACE__ ) + 1 ) ) );
		foreach ( array( 'includes/class-', 'includes/interface-', 'woocommerce/class-' ) as $start ) {
			if ( is_readable( __DIR__ . "/$start$file.php" ) ) {
				require __DIR__ . "/$start$file.php";
				return;
			}
		}
	}
);

register_activation_hook( MAIN, array( Payments::class, 'install' ) );
register_deactivation_hook( MAIN, array( Reconciliation::class, 'stop' ) );

add_action( 'before_woocommerce_init', array( WooCommerce::class, 'declare_features' ) );
add_action( 'plugins_loaded', array( Plugin::class, 'start' ), 20 );
