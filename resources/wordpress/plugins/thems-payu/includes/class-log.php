<?php
/**
 * The plugin's log.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Logs payment events. Never pass it request bodies, buyer data or keys.
 */
final class Log {

	/**
	 * Write a log entry.
	 *
	 * @param string $level   `info`, `warning` or `error`.
	 * @param string $message One sentence.
	 */
	public static function write( string $level, string $message ): void {
		if ( function_exists( 'wc_get_logger' ) ) {
			wc_get_logger()->log( $level, $message, array( 'source' => 'thems-payu' ) );
		} elseif ( 'info' !== $level ) {
			error_log( "PayU: $message" ); // phpcs:ignore WordPress.PHP.DevelopmentFunctions.error_log_error_log -- Shops without WooCommerce have no other log.
		}
	}
}
