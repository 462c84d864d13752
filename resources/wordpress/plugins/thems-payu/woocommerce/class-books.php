<?php
/**
 * Keeps WooCommerce's orders and PayU's money equal.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Carries out what an order's Ledger asks for. It depends only on the current state, so it can be repeated at any time.
 */
final class Books {

	/**
	 * Capture, void, refund and book what is missing, then flag what still differs. Needs the order lock.
	 *
	 * @param int $order_id The order.
	 */
	public static function balance( int $order_id ): void {
		self::add_missing_payment( $order_id );
		$ledger = Woo_Orders::read_ledger( $order_id );
		if ( array_filter( $ledger->payments, static fn( Payment $one ): bool => self::needs_payu( $ledger, $one ) ) ) {
			// A notification may be lost or late, so nothing is done or flagged on the stored status alone.
			$current = array_filter( $ledger->payments, static fn( Payment $one ): bool => self::attempt( $one, array( Settlement::class, 'refresh' ) ) );
			foreach ( $current as $payment ) {
				self::attempt( $payment, array( self::class, 'act' ) );
			}
			$ledger = Woo_Orders::read_ledger( $order_id );
		}
		$ledger = self::update_order( $order_id, $ledger ) ? Woo_Orders::read_ledger( $order_id ) : $ledger;
		foreach ( $ledger->payments as $payment ) {
			self::flag( $payment, self::find_problem( $ledger, $payment ) );
			if ( $payment->paid_outside > $ledger->get_unpaid_refunds() ) { // That refund was deleted, or PayU has paid it.
				Payments::change( $payment, array( 'paid_outside' => $ledger->get_unpaid_refunds() ) );
			}
		}
	}

	/**
	 * Record an empty payment for an order that is marked as paid through PayU and has none, so that it can be flagged.
	 *
	 * @param int $order_id The order.
	 */
	private static function add_missing_payment( int $order_id ): void {
		$order = array() === Payments::of_order( $order_id ) ? Woo_Orders::load( $order_id ) : null;
		if ( null !== $order && Method_Gateway::is_ours( $order ) && $order->is_paid() && $order->get_total() > 0 ) {
			$pos = new Point_Of_Sale( array( 'currency' => $order->get_currency() ) );
			Settlement::finish( Payments::add( $order_id, $pos, 0, 0 ), Payment::CANCELED );
		}
	}

	/**
	 * Whether there is something to do at PayU for a payment, or a new problem to verify there.
	 *
	 * @param Ledger  $ledger  The order's ledger.
	 * @param Payment $payment The payment.
	 */
	private static function needs_payu( Ledger $ledger, Payment $payment ): bool {
		$problem = implode( ' ', self::find_problem( $ledger, $payment ) ?? array() );
		return self::needs_void( $ledger, $payment ) || $ledger->get_units_to_capture( $payment ) > 0 || $payment->list_refunds( Refund::UNCONFIRMED )
			|| ! in_array( $problem, array( '', "$payment->problem $payment->problem_units", $payment->dismissed ), true );
	}

	/**
	 * Whether a payment is open and not wanted. Once the shop is live, no sandbox payment is.
	 *
	 * @param Ledger  $ledger  The order's ledger.
	 * @param Payment $payment The payment.
	 */
	private static function needs_void( Ledger $ledger, Payment $payment ): bool {
		return $ledger->needs_void( $payment ) || ( $payment->is_open() && Sandbox::is_over( $payment ) );
	}

	/**
	 * Call PayU about a payment, and store the error for staff if that fails. Return whether it succeeded.
	 *
	 * @param Payment  $payment The payment.
	 * @param callable $call    Receives the payment in its current state.
	 * @throws Failure If the database fails.
	 */
	private static function attempt( Payment $payment, callable $call ): bool {
		try {
			$call( Payments::find( 'id', $payment->id ) );
			return true;
		} catch ( Failure $failure ) {
			if ( Failure::DATABASE === $failure->reason ) {
				throw $failure;
			}
			Log::write( 'warning', "Payment $payment->reference of order $payment->order_id: " . $failure->getMessage() );
			Payments::change( $payment, array( 'error' => $failure->getMessage() ) );
			if ( $payment->is_open() && Sandbox::is_over( $payment ) ) {
				Settlement::close( Payments::find( 'id', $payment->id ) ); // Its keys may be gone, and no money is at stake.
			}
			return false;
		}
	}

	/**
	 * Void, capture or refund a payment, if its order asks for that.
	 *
	 * @param Payment $payment The payment, as PayU has just reported it.
	 */
	private static function act( Payment $payment ): void {
		$ledger = Woo_Orders::read_ledger( $payment->order_id );
		if ( self::needs_void( $ledger, $payment ) ) {
			self::void( $payment );
		} elseif ( $ledger->get_units_to_capture( $payment ) > 0 ) {
			self::capture( $payment, $ledger->get_units_to_capture( $payment ) );
		} elseif ( $payment->list_refunds( Refund::UNCONFIRMED ) ) {
			Refunds::retry( $ledger, $payment );
		} else {
			return;
		}
		Payments::change( $payment, array( 'error' => '' ) );
	}

	/**
	 * Void a payment.
	 *
	 * @param Payment $payment The open payment.
	 * @throws Failure If it is still open.
	 */
	private static function void( Payment $payment ): void {
		try {
			Client::of( $payment )->cancel( $payment->payu_id );
		} catch ( Failure $failure ) {
			if ( Settlement::ask( $payment )->is_open() ) {
				throw $failure;
			}
			return;
		}
		Settlement::close( $payment );
		if ( Payment::HELD === $payment->status ) {
			/* translators: %s: an amount with its currency. */
			Woo_Orders::add_note( $payment, sprintf( __( 'The authorisation of %s was voided.', 'thems-payu' ), $payment->amount() ) );
		}
	}

	/**
	 * Capture a payment. The amount is stored first, because PayU's order does not show it afterwards.
	 *
	 * @param Payment $payment The authorised payment.
	 * @param int     $units   The amount in hundredths.
	 * @throws Failure If it was not captured, or that is not known.
	 */
	private static function capture( Payment $payment, int $units ): void {
		$store = static fn( int $amount, bool $is_unsure, int $at ) => Payments::change(
			$payment,
			array(
				'capture_units' => $amount,
				'unsure'        => (int) $is_unsure,
				'captured_at'   => $at,
			)
		);
		$store( $units, $payment->is_unsure || $units < $payment->units, 0 );
		try {
			Client::of( $payment )->capture( $payment, $units );
		} catch ( Failure $failure ) {
			if ( Failure::UNREACHABLE !== $failure->reason ) {
				$store( $payment->capture_units, $payment->is_unsure, $payment->captured_at );
				throw $failure;
			}
			if ( ! Settlement::ask( $payment )->is_captured() ) {
				throw $failure;
			}
		}
		$store( $units, false, time() );
		/* translators: %s: an amount with its currency. */
		Woo_Orders::add_note( $payment, sprintf( __( 'PayU has captured %s.', 'thems-payu' ), Money::format( $units, $payment->currency ) ) );
		self::attempt( $payment, array( Settlement::class, 'refresh' ) );
	}

	/**
	 * Make the order show what PayU has captured and paid back. Return whether it may have changed.
	 *
	 * @param int    $order_id The order.
	 * @param Ledger $ledger   Its ledger.
	 */
	private static function update_order( int $order_id, Ledger $ledger ): bool {
		$order = wc_get_order( $order_id );
		if ( ! $order instanceof \WC_Order || $order->has_status( 'trash' ) ) {
			return false;
		}
		if ( $ledger->get_unbooked() > 0 ) {
			wc_create_refund(
				array(
					'order_id' => $order_id,
					'amount'   => Money::format( $ledger->get_unbooked() ),
					'reason'   => __( 'Refunded through PayU', 'thems-payu' ),
				)
			);
		} elseif ( $order->has_status( Woo_Orders::UNPAID ) && ! $order->get_date_paid() && $ledger->is_covered() ) {
			Plugin::orders()->paid( $ledger->captured[0] );
		} elseif ( $order->get_date_paid() && ! $ledger->captured && Method_Gateway::is_ours( $order ) && $order->has_status( array( 'cancelled', ...Woo_Orders::UNPAID ) ) ) {
			$order->set_date_paid( null ); // WooCommerce set it when staff chose a paid status, but no money came.
			$order->save();
		} else {
			return false;
		}
		return true;
	}

	/**
	 * Return a payment's problem, as Ledger::find_problem() does, with regard to the settings.
	 *
	 * @param Ledger  $ledger  The order's ledger.
	 * @param Payment $payment The payment.
	 */
	private static function find_problem( Ledger $ledger, Payment $payment ): ?array {
		if ( Sandbox::is_over( $payment ) && $payment->is_captured() ) {
			return null; // The test orders from before the shop went live.
		}
		$found     = $ledger->find_problem( $payment );
		$is_orphan = $payment->is_open() && null === Settings::for_payment( $payment );
		return $is_orphan && Problems::STUCK === ( $found[0] ?? Problems::STUCK ) ? array( Problems::KEYS, $payment->units ) : $found;
	}

	/**
	 * Store a payment's problem, and add an order note if it is new. A dismissed problem returns only if it changes.
	 *
	 * @param Payment    $payment The payment.
	 * @param array|null $found   Its problem and amount, or null.
	 */
	private static function flag( Payment $payment, ?array $found ): void {
		$is_dismissed = null !== $found && implode( ' ', $found ) === $payment->dismissed;
		$before       = array( $payment->problem, $payment->problem_units );

		list( $payment->problem, $payment->problem_units ) = null === $found || $is_dismissed ? array( '', 0 ) : $found;
		Payments::change(
			$payment,
			array(
				'problem'       => $payment->problem,
				'problem_units' => $payment->problem_units,
				'dismissed'     => $is_dismissed ? $payment->dismissed : '',
				'error'         => null === $found && $payment->is_settled ? '' : $payment->error,
			)
		);
		if ( '' !== $payment->problem && $found !== $before ) {
			Log::write( 'warning', "Payment $payment->reference of order $payment->order_id needs manual review: $payment->problem." );
			Woo_Orders::add_note( $payment, Problems::describe( $payment ) );
		}
	}
}
