<?php
/**
 * The comparison of an order with its payments.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Decides from the current state alone what to capture, void and book, and what to flag. It has no side effects.
 *
 * The books match if PayU keeps the order's total less its refunds, and has paid back every refund that the order shows.
 */
final class Ledger {

	/**
	 * The order.
	 *
	 * @var Order_State
	 */
	private $order;

	/**
	 * The order's payments, newest first.
	 *
	 * @var Payment[]
	 */
	public $payments;

	/**
	 * Those of them that PayU has captured.
	 *
	 * @var Payment[]
	 */
	public $captured;

	/**
	 * What PayU has captured and is not paying back, in hundredths.
	 *
	 * @var int
	 */
	private $kept;

	/**
	 * What PayU has paid back or is paying back, in hundredths.
	 *
	 * @var int
	 */
	private $paid_back;

	/**
	 * Add up an order's payments.
	 *
	 * @param Order_State $order    The order.
	 * @param Payment[]   $payments Its payments, newest first.
	 */
	public function __construct( Order_State $order, array $payments ) {
		$this->order     = $order;
		$this->payments  = $payments;
		$this->captured  = array_values( array_filter( $payments, static fn( Payment $one ): bool => $one->is_captured() ) );
		$this->kept      = array_sum( array_map( static fn( Payment $one ): int => $one->get_kept(), $this->captured ) );
		$this->paid_back = array_sum( array_map( static fn( Payment $one ): int => $one->get_captured(), $this->captured ) ) - $this->kept;
	}

	/**
	 * Whether the money that PayU keeps pays for the order.
	 */
	public function is_covered(): bool {
		return $this->kept > 0 && $this->has_one_currency() && $this->kept + $this->order->tolerance >= $this->order->total - $this->order->refunded;
	}

	/**
	 * Return what the buyer still owes after paying a part, in hundredths; otherwise 0.
	 */
	public function get_rest(): int {
		$is_part = $this->kept > 0 && $this->has_one_currency() && ! $this->is_covered();
		return $is_part ? $this->order->total - $this->order->refunded - $this->kept : 0;
	}

	/**
	 * Whether a payment is open although the order does not need it.
	 *
	 * @param Payment $payment One of the order's payments.
	 */
	public function needs_void( Payment $payment ): bool {
		$order = $this->order;
		$open  = array_filter( $this->payments, static fn( Payment $one ): bool => $one->is_open() );
		$held  = array_filter( $open, static fn( Payment $one ): bool => Payment::HELD === $one->status );
		return $payment->is_open() && (
			in_array( $order->stage, array( Order_State::GONE, Order_State::CLOSED ), true )
			|| ( ! $order->is_ours && Order_State::PENDING !== $order->stage )
			|| ( Order_State::PAID === $order->stage && $order->total <= 0 )
			|| ( $this->kept > 0 && $payment->units > $this->get_rest() )
			|| current( array_merge( $held, $open ) )->id !== $payment->id
		);
	}

	/**
	 * Return how much of a payment to capture now, in hundredths; 0 for nothing. It is never more than the order total.
	 *
	 * @param Payment $payment One of the order's payments.
	 */
	public function get_units_to_capture( Payment $payment ): int {
		$order = $this->order;
		if ( ! $this->awaits_capture( $payment ) || $order->currency !== $payment->currency ) {
			return 0;
		}
		return $order->total + $order->tolerance >= $payment->units ? $payment->units : $order->total;
	}

	/**
	 * Return what PayU has paid back and the order should show as refunded, in hundredths; negative if it shows more.
	 *
	 * Money beyond the order total, such as a second payment, was never part of the order. Paying it back is no refund.
	 */
	public function get_unbooked(): int {
		if ( ! $this->order->is_ours || ! $this->has_one_currency() ) {
			return 0;
		}
		$excess   = max( 0, $this->kept + $this->paid_back - $this->order->total );
		$unbooked = $this->paid_back - $excess - $this->order->refunded;
		return abs( $unbooked ) > $this->order->tolerance ? $unbooked : 0;
	}

	/**
	 * Return how much of the order's refunds PayU has not paid, in hundredths.
	 */
	public function get_unpaid_refunds(): int {
		return max( 0, $this->order->refunded - $this->paid_back );
	}

	/**
	 * Return a payment's problem: a constant of Problems, and its amount in hundredths. Null if there is none.
	 *
	 * A difference between the order and its payments belongs to the newest captured payment, or else to the newest one.
	 *
	 * @param Payment $payment One of the order's payments.
	 */
	public function find_problem( Payment $payment ): ?array {
		if ( Payment::HELD === $payment->status && $this->needs_void( $payment ) ) {
			return array( Problems::VOID, $payment->units );
		}
		if ( $this->awaits_capture( $payment ) ) {
			return array( Problems::CAPTURE, $payment->units );
		}
		$has_it     = ( $this->captured[0] ?? $this->payments[0] )->id === $payment->id;
		$difference = $has_it && ! array_filter( $this->payments, array( $this, 'awaits_capture' ) ) ? $this->find_difference() : null;
		if ( null !== $difference ) {
			return $difference;
		}
		if ( $payment->is_unsure && $payment->is_captured() ) {
			return array( Problems::CAPTURE_UNKNOWN, $payment->get_captured() );
		}
		return $payment->is_open() && $payment->created_at < time() - Payments::STUCK_AFTER_S ? array( Problems::STUCK, $payment->units ) : null;
	}

	/**
	 * Return how the order differs from its payments, as find_problem() does.
	 */
	private function find_difference(): ?array {
		$order   = $this->order;
		$outside = min( $this->get_unpaid_refunds(), array_sum( array_column( $this->captured, 'paid_outside' ) ) );
		$kept    = max( 0, $this->kept - $outside );
		if ( $kept > 0 ) {
			$unpaid_refunds = $this->get_unpaid_refunds() - $outside;
			if ( Order_State::GONE === $order->stage ) {
				return array( Problems::GONE, $kept );
			} elseif ( ! $this->has_one_currency() ) {
				return array( Problems::AMOUNT, $kept );
			} elseif ( ! $order->is_ours ) {
				return array( Problems::TWICE, $kept );
			} elseif ( $unpaid_refunds > $order->tolerance ) {
				return array( Problems::REFUND, min( $kept, $unpaid_refunds ) );
			} elseif ( Order_State::CLOSED === $order->stage || ( Order_State::PENDING === $order->stage && 0 === $this->get_rest() ) ) {
				return array( Problems::CANCELED, $kept );
			}
		}
		if ( $this->get_unbooked() > 0 ) {
			return array( Problems::REFUND_UNKNOWN, $this->get_unbooked() );
		}
		$looks_paid = Order_State::PAID === $order->stage || ( Order_State::WAITING === $order->stage && $order->has_date_paid );
		$surplus    = $kept - ( $order->total - $order->refunded );
		if ( ! $order->is_ours || ( ! $looks_paid && $kept <= 0 ) || abs( $surplus ) <= $order->tolerance ) {
			return null;
		}
		if ( $surplus < 0 ) {
			return array( $kept > 0 ? Problems::TOTAL : Problems::UNPAID, -$surplus );
		}
		return array( count( $this->captured ) > 1 ? Problems::TWICE : Problems::OVERPAID, $surplus );
	}

	/**
	 * Whether the order has gone ahead on a payment that is only authorised.
	 *
	 * @param Payment $payment One of the order's payments.
	 */
	private function awaits_capture( Payment $payment ): bool {
		return Payment::HELD === $payment->status && $payment->is_open() && Order_State::PAID === $this->order->stage && ! $this->needs_void( $payment );
	}

	/**
	 * Whether all captured payments are in the order's currency.
	 */
	private function has_one_currency(): bool {
		return ! array_diff( array_column( $this->captured, 'currency' ), array( $this->order->currency ) );
	}
}
