<?php
/**
 * Polls PayU for payments whose notification never arrived.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * A WP-Cron event that runs every five minutes. It polls each open payment at growing intervals until PayU reports
 * a final status, even if the shop has cancelled the order.
 */
final class Reconciliation {

	public const FIRST_AFTER_S = 300;

	private const EVENT = 'thems_payu_reconcile';

	/**
	 * The batch size, small enough that a run ends long before the next.
	 */
	private const MOST_AT_ONCE = 20;

	/**
	 * Schedule the event unless it is already scheduled.
	 */
	public static function start(): void {
		// phpcs:ignore WordPress.WP.CronInterval -- A run is cheap when no payment is open.
		add_filter( 'cron_schedules', array( self::class, 'add_interval' ) );
		add_action( self::EVENT, array( self::class, 'run' ) );
		if ( ! wp_next_scheduled( self::EVENT ) ) {
			wp_schedule_event( time() + self::FIRST_AFTER_S, self::EVENT, self::EVENT );
		}
	}

	/**
	 * Unschedule the event.
	 */
	public static function stop(): void {
		wp_clear_scheduled_hook( self::EVENT );
	}

	/**
	 * Add the five-minute interval to WP-Cron's schedules.
	 *
	 * @param array $intervals The existing schedules.
	 */
	public static function add_interval( array $intervals ): array {
		$intervals[ self::EVENT ] = array(
			'interval' => self::FIRST_AFTER_S,
			'display'  => 'PayU',
		);
		return $intervals;
	}

	/**
	 * Poll the payments that are due, and count the stuck ones.
	 */
	public static function run(): void {
		self::ask();
		Payments::count_hanging();
	}

	/**
	 * Poll the payments that are due. If PayU is unreachable, leave the rest for the next run.
	 */
	private static function ask(): void {
		foreach ( Payments::to_ask_about( self::MOST_AT_ONCE ) as $payment ) {
			try {
				self::reconcile( $payment );
			} catch ( Failure $failure ) {
				Log::write( 'warning', "Payment $payment->reference could not be reconciled: " . $failure->getMessage() );
				if ( Failure::UNREACHABLE === $failure->reason ) {
					return;
				}
				Payments::change( $payment, array( 'ask_at' => time() + HOUR_IN_SECONDS ) );
			}
		}
	}

	/**
	 * Poll one payment, and cancel it if another payment has already paid its order.
	 *
	 * @param Payment $payment The payment.
	 */
	private static function reconcile( Payment $payment ): void {
		if ( '' === $payment->payu_id ) {
			// PayU's response was lost, so the buyer never saw the payment page. A late notification is still processed.
			Settlement::finish( $payment, Payment::CANCELED );
			return;
		}
		$payment = Settlement::ask( $payment );
		$is_paid = static fn( Payment $other ): bool => $other->is_settled && Payment::COMPLETED === $other->status;
		if ( ! $payment->is_settled && array_filter( Payments::of_order( $payment->order_id ), $is_paid ) ) {
			Client::of( $payment )->cancel( $payment->payu_id );
		}
	}
}
