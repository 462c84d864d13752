<?php
/**
 * Polls PayU for lost notifications, and retries what has failed.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * A WP-Cron event that runs every five minutes. It polls open payments and the refunds of completed ones at growing
 * intervals, and balances their orders.
 */
final class Reconciliation {

	public const FIRST_AFTER_S = 300;

	private const EVENT = 'thems_payu_reconcile';

	/**
	 * The limits of one run, so that it ends long before the next.
	 */
	private const MAX_PAYMENTS = 200;
	private const MAX_RUN_S    = 45;

	/**
	 * How long after a payment its refunds are polled. Later ones are known only by their notifications.
	 */
	private const POLL_REFUNDS_S = 400 * 86400;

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
	 * Reconcile the payments that are due, count the stuck ones, and refresh the cached payment methods.
	 */
	public static function run(): void {
		Restore::carry_over();
		$deadline = time() + self::MAX_RUN_S;
		foreach ( Payments::list_due( self::MAX_PAYMENTS ) as $payment ) {
			if ( time() > $deadline || ! self::reconcile( $payment ) ) {
				break;
			}
		}
		Payments::count_hanging();
		Methods::refresh();
	}

	/**
	 * Return when a payment is due next, as Unix time.
	 *
	 * @param Payment $payment The payment, after its order was balanced.
	 */
	public static function schedule( Payment $payment ): int {
		$last  = max( $payment->asked_at, $payment->created_at );
		$age_s = $last - $payment->created_at;
		if ( Payments::RECHECK === $payment->asked_at ) {
			$next = 0;
		} elseif ( ! $payment->is_settled ) {
			$is_urgent = '' !== $payment->error || $payment->is_captured();
			$next      = $is_urgent ? 0 : $last + min( $age_s, Payment::HELD === $payment->status ? HOUR_IN_SECONDS : DAY_IN_SECONDS );
			$next      = $payment->valid_until > $last ? min( $next, $payment->valid_until ) : $next;
		} elseif ( $payment->list_refunds( Refund::UNCONFIRMED ) ) {
			$next = 0;
		} elseif ( $payment->list_refunds( Refund::PENDING ) || '' !== $payment->problem ) {
			$next = ( $payment->is_captured() ? $last : time() ) + HOUR_IN_SECONDS;
		} else {
			$is_over = ! $payment->is_captured() || $age_s > self::POLL_REFUNDS_S;
			$next    = $is_over ? Payments::NEVER : $last + max( DAY_IN_SECONDS, min( $age_s, MONTH_IN_SECONDS ) );
		}
		return max( $next, time() + MINUTE_IN_SECONDS );
	}

	/**
	 * Poll one payment and balance its order. Return false if PayU is unreachable.
	 *
	 * @param Payment $payment The payment.
	 */
	private static function reconcile( Payment $payment ): bool {
		$is_reachable = true;
		try {
			// If another plugin's fatal error ends this run, the next one starts with the other payments.
			Payments::change( $payment, array( 'ask_at' => time() + self::FIRST_AFTER_S ) );
			try {
				self::poll( Payments::find( 'id', $payment->id ) );
			} catch ( Failure $failure ) {
				Log::write( 'warning', "Payment $payment->reference could not be polled: " . $failure->getMessage() );
				$is_reachable = Failure::UNREACHABLE !== $failure->reason;
				$must_retry   = Payments::RECHECK === $payment->asked_at && 404 !== $failure->getCode();
				if ( ! $must_retry && in_array( $failure->reason, array( Failure::UNAUTHORISED, Failure::REFUSED ), true ) ) {
					Payments::change( $payment, array( 'asked_at' => time() ) ); // An early retry would not help.
				}
			}
			Settlement::balance( $payment->order_id );
		} catch ( Failure $failure ) {
			Log::write( 'warning', "Order $payment->order_id could not be balanced: " . $failure->getMessage() );
		}
		return $is_reachable;
	}

	/**
	 * Query a payment at PayU, and cancel it if the buyer has not started to pay in time.
	 *
	 * @param Payment $payment The payment.
	 */
	private static function poll( Payment $payment ): void {
		if ( '' === $payment->payu_id ) {
			// PayU's response was lost, so the buyer never saw the payment page. The lock waits for a checkout in progress.
			Lock::hold(
				$payment->order_id,
				static fn() => '' === Payments::find( 'id', $payment->id )->payu_id && Settlement::finish( $payment, Payment::CANCELED )
			);
			return;
		}
		$payment = Settlement::refresh( $payment );
		if ( Payment::NEW_ONE === $payment->status && $payment->valid_until > 0 && $payment->valid_until < time() ) {
			Client::of( $payment )->cancel( $payment->payu_id );
			Settlement::ask( $payment );
		}
	}
}
