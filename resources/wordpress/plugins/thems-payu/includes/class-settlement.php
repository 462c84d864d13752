<?php
/**
 * Applies PayU's payment status to the shop.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The only code path that records what PayU reports. Notifications, the return page and reconciliation all use it.
 */
final class Settlement {

	private const WITHOUT_EFFECT = array( Report::KNOWN, Report::ANOTHER, Report::MISMATCH );

	/**
	 * The orders whose balancing is in progress or held back in this request.
	 *
	 * @var bool[]
	 */
	private static $balancing = array();

	/**
	 * Apply a report, idempotently. Return the outcome: a constant of Report.
	 *
	 * @param Payment $payment The payment that the report refers to.
	 * @param Report  $report  The status reported by PayU.
	 */
	public static function learn( Payment $payment, Report $report ): string {
		// Most duplicates are handled here, without the lock.
		$follows = $report->follows( $payment );
		if ( in_array( $follows, self::WITHOUT_EFFECT, true ) ) {
			return $follows;
		}
		return Lock::hold(
			$payment->order_id,
			static function () use ( $payment, $report ): string {
				$payment = Payments::find( 'id', $payment->id );
				$follows = $report->follows( $payment );
				if ( ! in_array( $follows, self::WITHOUT_EFFECT, true ) ) {
					self::settle( $payment, $report, $follows );
					self::balance( $payment->order_id );
				}
				return $follows;
			}
		);
	}

	/**
	 * Query a payment's status at PayU and apply it. Return the updated payment.
	 *
	 * Unlike a notification, the response is current. So it can correct the amount, or reopen a voided payment.
	 *
	 * @param Payment $payment The payment.
	 */
	public static function ask( Payment $payment ): Payment {
		$report  = new Report( Client::of( $payment )->fetch_order( $payment->payu_id ) );
		$follows = $report->follows( $payment );
		$changes = array( 'asked_at' => Payments::RECHECK === $payment->asked_at ? Payments::RECHECK : time() );
		if ( Report::MISMATCH === $follows && $report->units > 0 && in_array( $report->status, Payment::FUNDED, true ) ) {
			$changes['units']    = $report->units;
			$changes['currency'] = $report->currency;
		}
		Payments::change( $payment, $changes );
		if ( Report::ANOTHER !== $follows && Payment::HELD === $report->status && Payment::CANCELED === $payment->status ) {
			$reopened = array(
				'status'  => Payment::PENDING,
				'settled' => 0,
			);
			Payments::change( $payment, $reopened, array( 'status' => Payment::CANCELED ) );
		}
		self::learn( Payments::find( 'id', $payment->id ), $report );
		return Payments::find( 'id', $payment->id );
	}

	/**
	 * Query all that can still change about a payment: its status, then its refunds. Return the updated payment.
	 *
	 * @param Payment $payment The payment.
	 */
	public static function refresh( Payment $payment ): Payment {
		$is_recheck = Payments::RECHECK === $payment->asked_at;
		if ( ( $is_recheck || ! $payment->is_settled ) && '' !== $payment->payu_id ) {
			$payment = self::ask( $payment );
		}
		if ( Payment::COMPLETED === $payment->status ) {
			self::learn_refunds( $payment, Client::of( $payment )->fetch_refunds( $payment->payu_id ) );
		}
		if ( $is_recheck || Payment::COMPLETED === $payment->status ) {
			Payments::change( $payment, array( 'asked_at' => time() ) );
		}
		return Payments::find( 'id', $payment->id );
	}

	/**
	 * Record refunds that PayU reports, idempotently. A late PENDING does not undo a final status.
	 *
	 * @param Payment  $payment  The payment.
	 * @param Refund[] $reported Some or all of its refunds.
	 */
	public static function learn_refunds( Payment $payment, array $reported ): void {
		Lock::hold(
			$payment->order_id,
			static function () use ( $payment, $reported ): void {
				$payment = Payments::find( 'id', $payment->id );
				$known   = array_column( $payment->refunds, null, 'id' ); // An unconfirmed refund has the ID ''.
				$ended   = array();
				foreach ( array_filter( $reported, static fn( Refund $one ): bool => $one->is_valid_for( $payment ) ) as $refund ) {
					if ( isset( $known[''] ) && $known['']->reference === $refund->reference ) {
						unset( $known[''] );
					}
					$before = $known[ $refund->id ]->status ?? '';
					if ( Refund::PENDING === $refund->status ? '' === $before : $before !== $refund->status ) {
						$known[ $refund->id ] = $refund;
						$ended                = Refund::PENDING === $refund->status ? $ended : array_merge( $ended, array( $refund ) );
					}
				}
				if ( array_values( $known ) === $payment->refunds ) {
					return;
				}
				Payments::mark_due( $payment );
				Payments::store_refunds( $payment, $known );
				foreach ( $ended as $refund ) {
					Log::write( 'info', "Refund $refund->id of payment $payment->reference: $refund->status." );
					Plugin::orders()->refunded( $payment, $refund );
				}
				self::balance( $payment->order_id );
			}
		);
	}

	/**
	 * Have the shop balance an order, then schedule the reconciliation of its payments. Nested calls do nothing.
	 *
	 * @param int $order_id The shop's order ID.
	 */
	public static function balance( int $order_id ): void {
		if ( isset( self::$balancing[ $order_id ] ) ) {
			return;
		}
		self::hold_balance(
			$order_id,
			static function () use ( $order_id ): void {
				$was_due_at = array_column( Payments::of_order( $order_id ), 'ask_at', 'id' );
				Plugin::orders()->balance( $order_id );
				// A payment that was marked as due in the meantime stays due: its order has changed again.
				foreach ( Payments::of_order( $order_id ) as $payment ) {
					$next = array( 'ask_at' => Reconciliation::schedule( $payment ) );
					Payments::change( $payment, $next, array( 'ask_at' => $was_due_at[ $payment->id ] ?? $payment->ask_at ) );
				}
			}
		);
	}

	/**
	 * Run a callback under the order lock. What it learns from PayU is recorded, but the order is not balanced.
	 *
	 * @param int      $order_id The shop's order ID.
	 * @param callable $work     The callback.
	 */
	public static function hold_balance( int $order_id, callable $work ): void {
		self::$balancing[ $order_id ] = true;
		try {
			Lock::hold( $order_id, $work );
		} finally {
			unset( self::$balancing[ $order_id ] );
		}
	}

	/**
	 * Apply an outcome under the order lock. The status is recorded first and the settled flag last.
	 *
	 * @param Payment $payment The payment in its current state.
	 * @param Report  $report  The status reported by PayU.
	 * @param string  $follows The outcome: a constant of Report.
	 */
	private static function settle( Payment $payment, Report $report, string $follows ): void {
		// A capture in PayU's panel may be partial, and PayU's order does not show that.
		$is_from_panel    = Payment::HELD === $payment->status && Report::PAID === $follows && 0 === $payment->capture_units;
		$payment->payu_id = $report->payu_id;
		$payment->status  = $report->status;
		Payments::mark_due( $payment );
		Payments::change(
			$payment,
			array(
				'payu_id' => $report->payu_id,
				'status'  => $report->status,
				'unsure'  => (int) ( $payment->is_unsure || $is_from_panel ),
			)
		);
		if ( Report::PAID === $follows ) {
			Plugin::orders()->paid( $payment );
			self::finish( $payment, Payment::COMPLETED );
		} elseif ( Report::HELD === $follows ) {
			Plugin::orders()->authorised( $payment );
		} elseif ( Report::CANCELED === $follows ) {
			self::close( $payment );
		}
		Log::write( 'info', "Payment $payment->reference ($payment->payu_id) of order $payment->order_id: $follows." );
	}

	/**
	 * Mark a payment as cancelled, and its order as not paid if it has no other payment. Needs the order lock.
	 *
	 * @param Payment $payment The payment in its current state.
	 */
	public static function close( Payment $payment ): void {
		$can_pay = static fn( Payment $other ): bool => $other->id !== $payment->id && ( $other->is_open() || $other->is_captured() );
		if ( ! array_filter( Payments::of_order( $payment->order_id ), $can_pay ) ) {
			Plugin::orders()->not_paid( $payment );
		}
		self::finish( $payment, Payment::CANCELED );
	}

	/**
	 * Mark a payment as settled.
	 *
	 * @param Payment $payment The payment.
	 * @param string  $status  Its final status.
	 */
	public static function finish( Payment $payment, string $status ): void {
		Payments::change(
			$payment,
			array(
				'status'  => $status,
				'settled' => 1,
				'error'   => '',
			),
			array( 'status' => $payment->status )
		);
	}
}
