<?php
/**
 * Applies PayU's payment status to the shop.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The only code path that marks an order as paid. Notifications, the return page and reconciliation all use it.
 */
final class Settlement {

	/**
	 * Apply a report, idempotently. Return the outcome: a constant of Report.
	 *
	 * @param Payment $payment The payment that the report refers to.
	 * @param Report  $report  The status reported by PayU.
	 */
	public static function learn( Payment $payment, Report $report ): string {
		// Most duplicates are handled here, without the lock.
		$follows = $report->follows( $payment );
		if ( in_array( $follows, array( Report::KNOWN, Report::ANOTHER, Report::MISMATCH ), true ) ) {
			return $follows;
		}
		return Lock::hold(
			$payment->order_id,
			static function () use ( $payment, $report ): string {
				$payment = Payments::find( 'id', $payment->id );
				$follows = $report->follows( $payment );
				if ( ! in_array( $follows, array( Report::KNOWN, Report::ANOTHER, Report::MISMATCH ), true ) ) {
					self::settle( $payment, $report, $follows );
				}
				return $follows;
			}
		);
	}

	/**
	 * Query a payment's status at PayU and apply it. Return the updated payment.
	 *
	 * If PayU confirms that a different amount was paid, the order is held for manual review.
	 *
	 * @param Payment $payment The payment.
	 */
	public static function ask( Payment $payment ): Payment {
		$report = new Report( Client::of( $payment )->order( $payment->payu_id ) );
		$age_s  = time() - $payment->created_at;
		Payments::change(
			$payment,
			array(
				'asked_at' => time(),
				'ask_at'   => time() + max( Reconciliation::FIRST_AFTER_S, min( DAY_IN_SECONDS, $age_s ) ),
			)
		);
		if ( Report::MISMATCH === self::learn( $payment, $report ) && Payment::COMPLETED === $report->status ) {
			self::hold( $payment, Problems::AMOUNT );
		}
		return Payments::find( 'id', $payment->id );
	}

	/**
	 * Hold an order for manual review, unless the payment is already settled.
	 *
	 * @param Payment $payment The mismatched payment.
	 * @param string  $problem One of the constants of Problems.
	 */
	private static function hold( Payment $payment, string $problem ): void {
		Lock::hold(
			$payment->order_id,
			static function () use ( $payment, $problem ): void {
				if ( ! Payments::find( 'id', $payment->id )->is_settled ) {
					Plugin::orders()->hold( $payment, $problem );
					self::finish( $payment, Payment::COMPLETED, $problem );
				}
			}
		);
	}

	/**
	 * Apply an outcome under the order lock. The status is recorded first and the settled flag last.
	 *
	 * @param Payment $payment The payment in its current state.
	 * @param Report  $report  The status reported by PayU.
	 * @param string  $follows The outcome: a constant of Report.
	 */
	private static function settle( Payment $payment, Report $report, string $follows ): void {
		$payment->payu_id = $report->payu_id;
		$payment->status  = $report->status;
		Payments::change(
			$payment,
			array(
				'payu_id' => $report->payu_id,
				'status'  => $report->status,
			)
		);
		$others = array_filter(
			Payments::of_order( $payment->order_id ),
			static fn( Payment $other ): bool => $other->id !== $payment->id
		);
		$open   = array_filter( $others, static fn( Payment $other ): bool => ! $other->is_settled );
		$orders = Plugin::orders();
		if ( Report::PAID === $follows ) {
			self::finish( $payment, Payment::COMPLETED, $orders->paid( $payment ) );
			// Have reconciliation cancel the other open payments, so that the order is not paid twice.
			foreach ( $open as $other ) {
				Payments::change( $other, array( 'ask_at' => 0 ) );
			}
		} elseif ( Report::HELD === $follows ) {
			$orders->authorised( $payment );
		} elseif ( Report::CANCELED === $follows ) {
			$is_last = array() === $open && ! array_filter( $others, static fn( Payment $other ): bool => Payment::COMPLETED === $other->status );
			if ( $is_last ) {
				$orders->not_paid( $payment );
			}
			self::finish( $payment, Payment::CANCELED );
		}
		Log::write( 'info', "Payment $payment->reference ($payment->payu_id) of order $payment->order_id: $follows." );
	}

	/**
	 * Mark a payment as settled.
	 *
	 * @param Payment $payment The payment.
	 * @param string  $status  Its final status.
	 * @param string  $problem A constant of Problems, or empty.
	 */
	public static function finish( Payment $payment, string $status, string $problem = '' ): void {
		Payments::change(
			$payment,
			array(
				'status'  => $status,
				'settled' => 1,
				'problem' => $problem,
			)
		);
		if ( '' !== $problem ) {
			Log::write( 'warning', "Payment $payment->reference of order $payment->order_id needs manual review: $problem." );
		}
	}
}
