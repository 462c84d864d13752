<?php
/**
 * The per-order lock.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * A lock that works across all web servers and all members of a Galera cluster. On Galera, GET_LOCK(),
 * SELECT … FOR UPDATE and add_option() give no mutual exclusion, but inserting a unique key does.
 */
final class Lock {

	/**
	 * After this many seconds, a lock is stale and may be taken over.
	 */
	private const DEAD_AFTER_S = 300;

	/**
	 * The number of attempts, and the pause between them in microseconds.
	 */
	private const TRIES   = 15;
	private const WAIT_US = 100000;

	/**
	 * The orders that this request has locked already.
	 *
	 * @var bool[]
	 */
	private static $held = array();

	/**
	 * Run a callback while holding the order's lock. The lock is reentrant.
	 *
	 * @param int      $order_id The shop's order ID.
	 * @param callable $work     The callback. It must reload the order.
	 * @return mixed The callback's return value.
	 * @throws Failure If another request keeps holding the lock.
	 */
	public static function hold( int $order_id, callable $work ) {
		if ( isset( self::$held[ $order_id ] ) ) {
			return $work();
		}
		$name  = "thems_payu_lock_$order_id";
		$mark  = time() . '-' . bin2hex( random_bytes( 8 ) );
		$tries = 0;
		while ( ! self::take( $name, $mark ) ) {
			if ( ++$tries >= self::TRIES ) {
				throw new Failure( Failure::BUSY, "Order $order_id is locked by another request." );
			}
			usleep( self::WAIT_US );
		}
		// Anything cached before the lock was acquired may be stale.
		wp_cache_flush_runtime();
		self::$held[ $order_id ] = true;
		try {
			return $work();
		} finally {
			unset( self::$held[ $order_id ] );
			global $wpdb;
			$wpdb->delete(
				$wpdb->options,
				array(
					'option_name'  => $name,
					'option_value' => $mark,
				)
			);
		}
	}

	/**
	 * Whether this request has locked the order.
	 *
	 * @param int $order_id The shop's order ID.
	 */
	public static function is_held( int $order_id ): bool {
		return isset( self::$held[ $order_id ] );
	}

	/**
	 * Try to acquire the lock. Succeeds if it is free or stale.
	 *
	 * @param string $name The lock's option name.
	 * @param string $mark The owner token: Unix time and a random suffix.
	 */
	private static function take( string $name, string $mark ): bool {
		global $wpdb;
		$made = $wpdb->query(
			$wpdb->prepare( "INSERT IGNORE INTO $wpdb->options (option_name, option_value, autoload) VALUES (%s, %s, 'no')", $name, $mark )
		);
		if ( 1 === $made ) {
			return true;
		}
		$old = $wpdb->get_var( $wpdb->prepare( "SELECT option_value FROM $wpdb->options WHERE option_name = %s", $name ) );
		if ( null === $old || (int) $old > time() - self::DEAD_AFTER_S ) {
			return false;
		}
		return 1 === $wpdb->query(
			$wpdb->prepare( "UPDATE $wpdb->options SET option_value = %s WHERE option_name = %s AND option_value = %s", $mark, $name, $old )
		);
	}
}
