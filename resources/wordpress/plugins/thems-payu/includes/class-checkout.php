<?php
/**
 * Sends buyers to PayU.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Starts payments. An order has at most one payable attempt at a time.
 */
final class Checkout {

	/**
	 * Start a payment and return the redirect URL: PayU's page, or the shop's if the order is already paid.
	 *
	 * @param int    $order_id The shop's order ID.
	 * @param string $amount   The total, such as 19.99.
	 * @param string $currency ISO 4217 code.
	 * @param array  $details  Fields of PayU's order request: at least `description`, `customerIp` and `products`.
	 * @param bool   $is_rest  Whether the amount is what remains after the captured payments.
	 * @throws Failure If PayU is unreachable, or no point of sale accepts this currency.
	 */
	public static function start( int $order_id, string $amount, string $currency, array $details, bool $is_rest = false ): string {
		$pos = Settings::for_currency( $currency );
		if ( null === $pos ) {
			throw new Failure( Failure::UNAUTHORISED, "There is no point of sale for $currency." );
		}
		$units = Money::to_units( $amount, $currency );
		return Lock::hold(
			$order_id,
			static function () use ( $order_id, $pos, $units, $details, $is_rest ): string {
				foreach ( Payments::of_order( $order_id ) as $former ) {
					if ( ! ( $is_rest && $former->is_captured() ) && ! self::cancel_attempt( $former ) ) {
						return Plugin::orders()->page_after( $former );
					}
				}
				return self::create( Payments::add( $order_id, $pos, $units, (int) ( $details['validityTime'] ?? DAY_IN_SECONDS ) ), $pos, $details );
			}
		);
	}

	/**
	 * Cancel an earlier attempt. Return false if it has been paid or authorised, possibly just now.
	 *
	 * @param Payment $former The attempt.
	 * @throws Failure If PayU cannot be reached.
	 */
	private static function cancel_attempt( Payment $former ): bool {
		// Without its keys, it cannot be cancelled. If it is paid all the same, the order is flagged.
		if ( ! $former->is_open() || null === Settings::for_payment( $former ) ) {
			return $former->get_kept() <= 0;
		}
		try {
			Client::of( $former )->cancel( $former->payu_id );
			Settlement::finish( $former, Payment::CANCELED );
			return true;
		} catch ( Failure $failure ) {
			if ( Failure::REFUSED !== $failure->reason ) {
				throw $failure;
			}
			return ! in_array( Settlement::ask( $former )->status, Payment::FUNDED, true );
		}
	}

	/**
	 * Create the order at PayU and return the URL of its payment page.
	 *
	 * @param Payment       $payment The attempt.
	 * @param Point_Of_Sale $pos     The point of sale.
	 * @param array         $details As for start().
	 */
	private static function create( Payment $payment, Point_Of_Sale $pos, array $details ): string {
		$answer = ( new Client( $pos ) )->create(
			array(
				'extOrderId'   => $payment->reference,
				'currencyCode' => $payment->currency,
				'totalAmount'  => (string) $payment->units,
				'notifyUrl'    => Notifications::address( $pos->id ),
				'continueUrl'  => Return_Page::address( $payment ),
			) + $details
		);
		Payments::change( $payment, array( 'payu_id' => $answer['orderId'] ) );
		return $answer['redirectUri'];
	}
}
