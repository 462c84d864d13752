<?php
/**
 * Whether a payment could be started now.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Answers the platform's synthetic check. Anyone can request that check, so the answer is cached.
 */
final class Health {

	private const TRANSIENT = 'thems_payu_health';
	private const TIMEOUT_S = 4;

	/**
	 * How long an answer is kept. The check runs every 15 s, and each of its failures must be a new one.
	 */
	private const GOOD_S = 25;
	private const BAD_S  = 10;

	/**
	 * Register the hook.
	 */
	public static function start(): void {
		add_filter( 'thems_payment_problem', array( self::class, 'find_problem' ) );
	}

	/**
	 * Return why buyers cannot pay through PayU; empty if they can, or if it is disabled.
	 *
	 * @param string $found What another gateway has reported.
	 */
	public static function find_problem( $found ): string {
		if ( '' !== $found || 'yes' !== ( Settings::all()['enabled'] ?? '' ) ) {
			return (string) $found;
		}
		$known = get_transient( self::TRANSIENT );
		if ( ( $known['until'] ?? 0 ) <= time() ) {
			$keep = static fn( string $problem, int $for_s ) => set_transient(
				self::TRANSIENT,
				array(
					'problem' => $problem,
					'until'   => time() + $for_s,
				),
				DAY_IN_SECONDS
			);
			$keep( $known['problem'] ?? '', self::BAD_S ); // Other requests do not wait for PayU meanwhile.
			$problem = self::ask_payu();
			$keep( $problem, '' === $problem ? self::GOOD_S : self::BAD_S );
			return $problem;
		}
		return $known['problem'];
	}

	/**
	 * Ask the point of sale of the shop's currency for its methods. Return the problem, without PayU's words.
	 */
	private static function ask_payu(): string {
		$currency = get_option( 'woocommerce_currency', 'EUR' );
		$pos      = Settings::for_currency( $currency );
		if ( null === $pos ) {
			return "PayU has no point of sale for $currency";
		}
		try {
			$statuses = array_column( ( new Client( $pos, self::TIMEOUT_S ) )->fetch_methods( 'en' ), 'status' );
			return in_array( 'ENABLED', $statuses, true ) ? '' : 'PayU offers no payment method';
		} catch ( Failure $failure ) {
			Log::write( 'warning', 'The health check failed: ' . $failure->getMessage() );
			return Failure::UNREACHABLE === $failure->reason ? 'PayU does not respond' : 'PayU rejects the shop\'s keys';
		}
	}
}
