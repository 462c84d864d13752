<?php
/**
 * The payments table.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Stores one row per payment attempt, in a custom table that is independent of the shop's order storage.
 *
 * Database errors throw Failure, so that they are never mistaken for "payment not found".
 */
final class Payments {

	private const SCHEMA = '2';

	/**
	 * The `ask_at` of a payment that needs no more reconciliation.
	 */
	public const NEVER = 2147483647;

	/**
	 * The `asked_at` of a payment whose status and refunds must be fetched again, even if it is settled.
	 */
	public const RECHECK = 1;

	/**
	 * Added to the order ID of a payment that must never be linked to an order with that ID.
	 */
	public const WITHOUT_ORDER = 10 ** 15;

	/**
	 * When an open payment counts as stuck. PayU gives buyers a day, and banks may take another.
	 */
	public const STUCK_AFTER_S = 2 * 86400;

	/**
	 * Return the table's name.
	 */
	public static function table(): string {
		return $GLOBALS['wpdb']->prefix . 'thems_payu_payments';
	}

	/**
	 * Create or migrate the table. If a statement fails, as in a database failover, the next request tries again.
	 */
	public static function install(): void {
		global $wpdb;
		require_once ABSPATH . 'wp-admin/includes/upgrade.php';
		$table = self::table();
		$sql   = "CREATE TABLE $table (
			id bigint(20) unsigned NOT NULL AUTO_INCREMENT,
			order_id bigint(20) unsigned NOT NULL,
			reference varchar(64) NOT NULL,
			payu_id varchar(64) NOT NULL DEFAULT '',
			pos_id varchar(32) NOT NULL,
			mode varchar(8) NOT NULL DEFAULT '',
			units bigint(20) unsigned NOT NULL,
			currency char(3) NOT NULL,
			status varchar(32) NOT NULL DEFAULT 'NEW',
			capture_units bigint(20) unsigned NOT NULL DEFAULT 0,
			captured_at bigint(20) unsigned NOT NULL DEFAULT 0,
			unsure tinyint(1) NOT NULL DEFAULT 0,
			refunds text,
			paid_outside bigint(20) unsigned NOT NULL DEFAULT 0,
			settled tinyint(1) NOT NULL DEFAULT 0,
			problem varchar(32) NOT NULL DEFAULT '',
			problem_units bigint(20) unsigned NOT NULL DEFAULT 0,
			dismissed varchar(64) NOT NULL DEFAULT '',
			error text,
			created_at bigint(20) unsigned NOT NULL,
			valid_until bigint(20) unsigned NOT NULL DEFAULT 0,
			notified_at bigint(20) unsigned NOT NULL DEFAULT 0,
			asked_at bigint(20) unsigned NOT NULL DEFAULT 0,
			ask_at bigint(20) unsigned NOT NULL DEFAULT 0,
			PRIMARY KEY  (id),
			UNIQUE KEY reference (reference),
			KEY order_id (order_id),
			KEY payu_id (payu_id),
			KEY open_ones (settled,ask_at),
			KEY problem (problem)
			) ENGINE=InnoDB {$wpdb->get_charset_collate()};";
		dbDelta( $sql ); // It reports every change as made, even if its statement failed.
		preg_match_all( '/^\s+([a-z_]+) /m', $sql, $columns );
		$missing = array_diff( $columns[1], $wpdb->get_col( "SHOW COLUMNS FROM $table" ) ); // phpcs:ignore WordPress.DB -- The table's name is a constant.
		if ( array() === $missing && ( '1' !== get_option( 'thems_payu_schema' ) || self::migrate_version_1() ) ) {
			update_option( 'thems_payu_schema', self::SCHEMA );
		}
	}

	/**
	 * Give the keys and payments of version 1 a mode. Its last 30 days and its open problems are reconciled again.
	 *
	 * @return bool Whether all payments were migrated.
	 */
	private static function migrate_version_1(): bool {
		global $wpdb;
		update_option( Settings::OPTION, array( 'points_of_sale' => Settings::list_rows() ) + Settings::all() );
		// phpcs:disable WordPress.DB.PreparedSQL -- The table's name is a constant.
		$table = self::table();
		return false !== $wpdb->query( $wpdb->prepare( "UPDATE $table SET ask_at = %d WHERE settled = 1 AND problem = '' AND created_at < %d", self::NEVER, time() - MONTH_IN_SECONDS ) )
			&& false !== $wpdb->query( "UPDATE $table SET problem_units = units WHERE problem <> ''" )
			&& false !== $wpdb->query( $wpdb->prepare( "UPDATE $table SET mode = %s WHERE mode = ''", Settings::mode() ) );
		// phpcs:enable
	}

	/**
	 * Create or migrate the table after an update that skipped the activation hook.
	 */
	public static function install_if_new(): void {
		if ( get_option( 'thems_payu_schema' ) !== self::SCHEMA ) {
			self::install();
		}
	}

	/**
	 * Record a payment attempt before it is sent to PayU.
	 *
	 * @param int           $order_id The shop's order ID.
	 * @param Point_Of_Sale $pos      The point of sale.
	 * @param int           $units    The amount in hundredths.
	 * @param int           $valid_s  How long the buyer has to pay.
	 * @throws Failure If the insert fails.
	 */
	public static function add( int $order_id, Point_Of_Sale $pos, int $units, int $valid_s ): Payment {
		return self::insert(
			array(
				'order_id'    => $order_id,
				'reference'   => $order_id . '-' . bin2hex( random_bytes( 8 ) ),
				'pos_id'      => $pos->id,
				'mode'        => $pos->mode,
				'units'       => $units,
				'currency'    => $pos->currency,
				'created_at'  => time(),
				'valid_until' => time() + $valid_s,
				'ask_at'      => time() + Reconciliation::FIRST_AFTER_S,
			)
		);
	}

	/**
	 * Insert a row unless its reference is known, and return the payment with that reference.
	 *
	 * @param array $row The values by column. The names must not come from outside.
	 * @throws Failure If the insert fails.
	 */
	public static function insert( array $row ): Payment {
		global $wpdb;
		$columns = implode( ' = %s, ', array_keys( $row ) ) . ' = %s';
		$wpdb->query( $wpdb->prepare( 'INSERT INTO ' . self::table() . " SET $columns ON DUPLICATE KEY UPDATE id = id", array_values( $row ) ) ); // phpcs:ignore WordPress.DB -- The names are constants.
		$made = self::find( 'reference', $row['reference'] );
		if ( null === $made ) {
			throw new Failure( Failure::DATABASE, "Payment {$row['reference']} could not be recorded." );
		}
		return $made;
	}

	/**
	 * Return a payment, or null if there is none.
	 *
	 * @param string     $column `id`, `reference` or `payu_id`.
	 * @param int|string $value  The value to match.
	 */
	public static function find( string $column, $value ): ?Payment {
		$where = array(
			'id'        => 'WHERE id = %s',
			'reference' => 'WHERE reference = %s',
			'payu_id'   => 'WHERE payu_id = %s',
		);
		return '' === (string) $value ? null : self::read( $where[ $column ], (string) $value )[0] ?? null;
	}

	/**
	 * Return all payments of an order, newest first.
	 *
	 * @param int $order_id The shop's order ID.
	 * @return Payment[]
	 */
	public static function of_order( int $order_id ): array {
		return self::read( 'WHERE order_id = %d ORDER BY created_at DESC, id DESC', $order_id );
	}

	/**
	 * Return the payments that are due for reconciliation, the open ones first.
	 *
	 * @param int $most The maximum number of rows.
	 * @return Payment[]
	 */
	public static function list_due( int $most ): array {
		return self::read( 'WHERE settled IN (0, 1) AND ask_at <= %d ORDER BY settled, ask_at LIMIT %d', time(), $most );
	}

	/**
	 * Return up to 50 payments that need manual review, newest first.
	 *
	 * @return Payment[]
	 */
	public static function with_problems(): array {
		return self::read( "WHERE problem <> '' ORDER BY created_at DESC LIMIT %d", 50 );
	}

	/**
	 * Count the orders with stuck payments and store the result for monitoring, in the option `thems_payu_hanging`.
	 * A payment is stuck if it needs manual review or is still open after two days.
	 */
	public static function count_hanging(): void {
		global $wpdb;
		$found = $wpdb->get_row(
			$wpdb->prepare(
				'SELECT COUNT(DISTINCT order_id) AS orders, MIN(created_at) AS since FROM ' . self::table() . " WHERE problem <> '' OR (settled = 0 AND dismissed = '' AND created_at < %d)", // phpcs:ignore WordPress.DB.PreparedSQL.NotPrepared
				time() - self::STUCK_AFTER_S
			)
		);
		if ( null !== $found ) {
			$stuck = array(
				'orders' => (int) $found->orders,
				'since'  => (int) $found->since,
			);
			update_option( 'thems_payu_hanging', wp_json_encode( $stuck ), false );
		}
	}

	/**
	 * Whether the last three completed payments had no notification. Counts those 15 minutes to a week old.
	 */
	public static function are_notifications_missing(): bool {
		global $wpdb;
		$latest = $wpdb->get_col(
			$wpdb->prepare(
				'SELECT notified_at FROM ' . self::table() . " WHERE status = 'COMPLETED' AND created_at BETWEEN %d AND %d ORDER BY id DESC LIMIT 3", // phpcs:ignore WordPress.DB.PreparedSQL.NotPrepared
				time() - WEEK_IN_SECONDS,
				time() - 15 * MINUTE_IN_SECONDS
			)
		);
		return array() !== $latest && 0 === array_sum( $latest );
	}

	/**
	 * Whether a live point of sale has completed payments whose refunds are still polled.
	 *
	 * @param string $pos_id The POS ID.
	 */
	public static function has_recent( string $pos_id ): bool {
		return array() !== self::read( "WHERE pos_id = %s AND mode = 'live' AND status = 'COMPLETED' AND ask_at < %d LIMIT 1", $pos_id, self::NEVER );
	}

	/**
	 * Update a payment's row.
	 *
	 * @param Payment $payment The payment; its properties are not changed.
	 * @param array   $values  The new values by column.
	 * @param array   $only_if Values that the row must still have, by column.
	 * @throws Failure If the update fails.
	 */
	public static function change( Payment $payment, array $values, array $only_if = array() ): void {
		global $wpdb;
		if ( false === $wpdb->update( self::table(), $values, array( 'id' => $payment->id ) + $only_if ) ) {
			throw new Failure( Failure::DATABASE, "Payment $payment->reference could not be updated." );
		}
	}

	/**
	 * Make a payment due for reconciliation. The value is random, so that a reconciliation in progress notices it.
	 *
	 * @param Payment $payment The payment.
	 */
	public static function mark_due( Payment $payment ): void {
		self::change( $payment, array( 'ask_at' => random_int( 1, 1000000 ) ) );
	}

	/**
	 * Have reconciliation fetch a payment's status and refunds before those of any other.
	 *
	 * @param Payment $payment The payment.
	 */
	public static function recheck( Payment $payment ): void {
		self::change( $payment, array( 'ask_at' => 0 ) + ( '' === $payment->payu_id ? array() : array( 'asked_at' => self::RECHECK ) ) );
	}

	/**
	 * Have reconciliation fetch all recent payments again, newest first. A capture since then may have been partial.
	 *
	 * @param int $age_s The age of the oldest.
	 * @throws Failure If the update fails.
	 */
	public static function recheck_recent( int $age_s ): void {
		global $wpdb;
		// phpcs:disable WordPress.DB.PreparedSQL -- The table's name is a constant.
		$table  = self::table();
		$recent = $wpdb->prepare( "payu_id <> '' AND created_at >= %d", time() - $age_s );
		$sql    = array( $wpdb->prepare( "UPDATE $table SET asked_at = %d, ask_at = %d - LEAST(created_at, %d) WHERE $recent", self::RECHECK, time(), time() ) );
		foreach ( array_filter( array_column( Settings::points_of_sale(), 'id' ), array( self::class, 'has_manual_capture' ) ) as $pos_id ) {
			$sql[] = $wpdb->prepare( "UPDATE $table SET unsure = 1 WHERE $recent AND status <> 'COMPLETED' AND pos_id = %s", $pos_id );
		}
		// phpcs:enable
		if ( in_array( false, array_map( array( $wpdb, 'query' ), $sql ), true ) ) {
			throw new Failure( Failure::DATABASE, 'The recent payments could not be marked as due.' );
		}
	}

	/**
	 * Whether the shop has ever captured a payment at a point of sale. PayU's API does not show that setting.
	 *
	 * @param string $pos_id The POS ID.
	 */
	public static function has_manual_capture( string $pos_id ): bool {
		return array() !== self::read( 'WHERE pos_id = %s AND capture_units > 0 LIMIT 1', $pos_id );
	}

	/**
	 * Store a payment's refunds.
	 *
	 * @param Payment  $payment The payment.
	 * @param Refund[] $refunds All its refunds.
	 */
	public static function store_refunds( Payment $payment, array $refunds ): void {
		$rows = array_map( static fn( Refund $one ): array => $one->to_array(), array_values( $refunds ) );
		self::change( $payment, array( 'refunds' => wp_json_encode( $rows ) ) );
	}

	/**
	 * Return the payments that match an SQL clause.
	 *
	 * @param string     $where The SQL after the table name.
	 * @param string|int ...$values The values for its placeholders.
	 * @return Payment[]
	 * @throws Failure If the query fails.
	 */
	private static function read( string $where, ...$values ): array {
		global $wpdb;
		$rows = $wpdb->get_results(
			$wpdb->prepare( 'SELECT * FROM ' . self::table() . " $where", ...$values ) // phpcs:ignore WordPress.DB -- $where is always a constant.
		);
		if ( '' !== $wpdb->last_error || ! is_array( $rows ) ) {
			throw new Failure( Failure::DATABASE, 'The database query failed.' );
		}
		return array_map( static fn( $row ) => new Payment( $row ), $rows );
	}
}
