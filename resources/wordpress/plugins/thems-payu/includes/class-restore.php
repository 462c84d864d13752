<?php
/**
 * Payments that a restore of the database has lost or set back.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Brings such payments back into the table, and has reconciliation ask PayU about them. Only PayU says what is paid.
 *
 * `thems-jobs restore` leaves JSON in OPTION: `at`, the Unix time at which it raised the order IDs; `payments`, the
 * rows that had changed since the recovery point; `orders`, the IDs of the changed orders; and `is_exact`, which is
 * false if the replaced database could not be read.
 */
final class Restore {

	public const OPTION = 'thems_payu_restore';

	/**
	 * The columns that PayU's responses cannot fill in again.
	 */
	private const LEARNED = array( 'payu_id', 'capture_units', 'unsure' );
	private const SENT    = array( 'order_id', 'reference', 'pos_id', 'mode', 'units', 'currency', 'created_at', 'valid_until', 'notified_at' );

	/**
	 * Take over what a restore has left, if anything. It can be repeated after a crash.
	 */
	public static function carry_over(): void {
		$left = self::read();
		if ( ! isset( $left['payments'] ) ) {
			return;
		}
		if ( empty( $left['is_exact'] ) ) {
			Payments::recheck_recent( MONTH_IN_SECONDS );
		}
		foreach ( $left['payments'] as $row ) {
			$learned = array_intersect_key( $row, array_flip( self::LEARNED ) );
			$payment = Payments::insert( array_intersect_key( $row, array_flip( self::SENT ) ) + $learned );
			Payments::change( $payment, array( 'ask_at' => 0 ) + array_filter( $learned ) );
		}
		foreach ( array_unique( array_merge( $left['orders'], array_column( $left['payments'], 'order_id' ) ) ) as $order_id ) {
			array_map( array( Payments::class, 'recheck' ), Payments::of_order( (int) $order_id ) );
		}
		update_option( self::OPTION, wp_json_encode( array( 'at' => $left['at'] ) ), false );
	}

	/**
	 * Record a payment that this shop has started but no longer knows. Return null if PayU has no such payment.
	 *
	 * @param Point_Of_Sale $pos     The point of sale that has signed a notification.
	 * @param mixed         $payu_id The notification's `orderId`.
	 * @throws Failure If PayU does not respond.
	 */
	public static function adopt( Point_Of_Sale $pos, $payu_id ): ?Payment {
		if ( ! is_string( $payu_id ) || '' === $payu_id || null !== Payments::find( 'payu_id', $payu_id ) ) {
			return null;
		}
		try {
			$order = ( new Client( $pos ) )->fetch_order( $payu_id );
		} catch ( Failure $failure ) {
			if ( 404 !== $failure->getCode() ) {
				throw $failure;
			}
			return null;
		}
		$report = new Report( $order );
		if ( $report->units <= 0 || ! preg_match( '/^(\d{1,14})-[0-9a-f]{16}$/D', $report->reference, $found ) ) {
			return null;
		}
		$created_at = (int) strtotime( (string) ( $order['orderCreateDate'] ?? '' ) );
		// After any other kind of restore, the order ID may be another buyer's, now or later.
		$is_unique = $created_at > 0 && $created_at <= ( self::read()['at'] ?? 0 );
		$payment   = Payments::insert(
			array(
				'order_id'   => (int) $found[1] + ( $is_unique ? 0 : Payments::WITHOUT_ORDER ),
				'reference'  => $report->reference,
				'payu_id'    => $payu_id,
				'pos_id'     => $pos->id,
				'mode'       => $pos->mode,
				'units'      => $report->units,
				'currency'   => $report->currency,
				'unsure'     => (int) ( Payment::COMPLETED === $report->status && Payments::has_manual_capture( $pos->id ) ),
				'created_at' => $created_at > 0 ? $created_at : time(),
				'asked_at'   => Payments::RECHECK,
			)
		);
		Log::write( 'warning', "Payment $payment->reference was missing in the database, probably after a restore." );
		return $payment->is_at( $pos ) ? $payment : null;
	}

	/**
	 * Return the option's content; empty if there was no restore.
	 */
	private static function read(): array {
		return (array) json_decode( (string) get_option( self::OPTION, '' ), true );
	}
}
