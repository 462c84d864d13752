<?php
/**
 * The URL that buyers return to from PayU.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Handles returning buyers. A return is no proof of payment, so PayU is queried if no notification has arrived yet.
 */
final class Return_Page {

	/**
	 * The minimum time between queries, in case the buyer keeps reloading the page.
	 */
	private const PAUSE_S = 5;

	/**
	 * Register the handler.
	 *
	 * PayU appends `error` to the URL of an unpaid order. WordPress has a query variable of the same name: some values
	 * abort the request, and it is stripped from the front page's URL. So the handler runs before the URL is parsed.
	 */
	public static function start(): void {
		add_action( 'wp_loaded', array( self::class, 'receive' ) );
	}

	/**
	 * Return the URL that PayU redirects the buyer to (`continueUrl`).
	 *
	 * @param Payment $payment The payment.
	 */
	public static function address( Payment $payment ): string {
		return add_query_arg(
			array(
				'thems-payu' => $payment->reference,
				'key'        => self::key( $payment->reference ),
			),
			home_url( '/' )
		);
	}

	/**
	 * Redirect a returning buyer to the page for the payment's status.
	 */
	public static function receive(): void {
		// phpcs:disable WordPress.Security.NonceVerification -- The buyer comes from PayU, with a key in the URL.
		$reference = sanitize_text_field( wp_unslash( $_GET['thems-payu'] ?? '' ) );
		$key       = sanitize_text_field( wp_unslash( $_GET['key'] ?? '' ) );
		// phpcs:enable
		if ( '' === $reference || ! hash_equals( self::key( $reference ), $key ) ) {
			return;
		}
		nocache_headers();
		$payment = Payments::find( 'reference', $reference );
		if ( null === $payment ) {
			return;
		}
		try {
			if ( ! $payment->is_settled && '' !== $payment->payu_id && $payment->asked_at < time() - self::PAUSE_S ) {
				$payment = Settlement::ask( $payment );
			}
		} catch ( Failure $failure ) {
			Log::write( 'warning', "Payment $payment->reference could not be checked when the buyer returned: " . $failure->getMessage() );
		}
		wp_safe_redirect( Plugin::orders()->page_after( $payment ) );
		exit;
	}

	/**
	 * Whether the buyer has left PayU's page without paying.
	 *
	 * @param Payment $payment The payment in its current state.
	 */
	public static function has_left( Payment $payment ): bool {
		$has_error = isset( $_GET['error'] ); // phpcs:ignore WordPress.Security.NonceVerification -- The URL's key was verified.
		return Payment::CANCELED === $payment->status || ( $has_error && ! in_array( $payment->status, Payment::FUNDED, true ) );
	}

	/**
	 * Return the key that authenticates a return URL. The reference is not secret: PayU's panel shows it.
	 *
	 * @param string $reference The payment's reference.
	 */
	private static function key( string $reference ): string {
		return wp_hash( "thems-payu-return-$reference" );
	}
}
