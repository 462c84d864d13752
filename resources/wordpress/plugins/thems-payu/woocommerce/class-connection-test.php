<?php
/**
 * The connection test on the settings page.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Checks each point of sale's credentials at PayU, and the shop's own notification URL.
 */
final class Connection_Test {

	private const ACTION = 'thems-payu-test';

	/**
	 * Return the HTML of the button that starts the test.
	 */
	public static function button(): string {
		$address = wp_nonce_url( add_query_arg( self::ACTION, '1', Gateway::settings_url() ), self::ACTION );
		return '<a class="button" href="' . esc_url( $address ) . '">' . esc_html__( 'Test the connection', 'thems-payu' ) . '</a> '
			. esc_html__( 'Save your changes first.', 'thems-payu' );
	}

	/**
	 * Run the test and show its results, if the button was pressed.
	 */
	public static function show(): void {
		if ( ! isset( $_GET[ self::ACTION ] ) || ! current_user_can( 'manage_woocommerce' ) ) {
			return;
		}
		check_admin_referer( self::ACTION );
		foreach ( self::run() as list( $passed, $message ) ) {
			printf( '<div class="notice inline notice-%s"><p>%s</p></div>', $passed ? 'success' : 'error', esc_html( $message ) );
		}
	}

	/**
	 * Run all checks and return a pair for each: whether it passed, and a message.
	 *
	 * @return array[]
	 */
	private static function run(): array {
		$found = array();
		foreach ( Settings::points_of_sale() as $pos ) {
			$found[] = self::ask_payu( $pos );
			$found[] = self::ask_shop( $pos );
		}
		return array() === $found ? array( array( false, __( 'No point of sale is complete yet.', 'thems-payu' ) ) ) : $found;
	}

	/**
	 * Check that PayU accepts the credentials of a point of sale.
	 *
	 * @param Point_Of_Sale $pos The point of sale.
	 */
	private static function ask_payu( Point_Of_Sale $pos ): array {
		try {
			$ways = implode( ', ', ( new Client( $pos ) )->ways_to_pay() );
			/* translators: 1: a POS ID, 2: a currency, 3: payment methods. */
			return array( true, sprintf( __( 'PayU accepts the point of sale %1$s (%2$s). Buyers can pay by: %3$s.', 'thems-payu' ), $pos->id, $pos->currency, $ways ) );
		} catch ( Failure $failure ) {
			if ( Failure::UNREACHABLE === $failure->reason ) {
				/* translators: %s: an error message. */
				return array( false, sprintf( __( 'PayU cannot be reached from this server. Ask its administrator whether outgoing HTTPS connections are allowed. (%s)', 'thems-payu' ), $failure->getMessage() ) );
			}
			if ( self::is_known_to_the_other( $pos ) ) {
				return array(
					false,
					/* translators: %s: a POS ID. */
					'live' === Settings::mode() ? sprintf( __( 'The point of sale %s belongs to PayU\'s sandbox, but the shop is set to real money.', 'thems-payu' ), $pos->id )
						/* translators: %s: a POS ID. */
						: sprintf( __( 'The point of sale %s takes real money, but the shop is set to the sandbox.', 'thems-payu' ), $pos->id ),
				);
			}
			/* translators: %s: a POS ID. */
			return array( false, sprintf( __( 'PayU does not accept the client_id and client_secret of the point of sale %s. Copy both from PayU\'s panel again.', 'thems-payu' ), $pos->id ) );
		}
	}

	/**
	 * Whether the credentials work in the other mode, which means that sandbox and live were mixed up.
	 *
	 * @param Point_Of_Sale $pos The point of sale.
	 */
	private static function is_known_to_the_other( Point_Of_Sale $pos ): bool {
		try {
			( new Client( $pos, Settings::url( 'live' === Settings::mode() ? 'sandbox' : 'live' ) ) )->ways_to_pay();
			return true;
		} catch ( Failure $failure ) {
			return false;
		}
	}

	/**
	 * Check the notification URL: an unsigned notification must reach this plugin and be rejected there.
	 *
	 * @param Point_Of_Sale $pos The point of sale.
	 */
	private static function ask_shop( Point_Of_Sale $pos ): array {
		$address = Notifications::address( $pos->id );
		$answer  = wp_remote_post(
			$address,
			array(
				'headers' => array( 'Content-Type' => 'application/json' ),
				'body'    => '{}',
			)
		);
		$result  = is_wp_error( $answer ) ? $answer->get_error_message() : (string) wp_remote_retrieve_response_code( $answer );
		if ( '{"payu":"signature"}' === wp_remote_retrieve_body( $answer ) ) {
			/* translators: %s: a URL. */
			return array( true, sprintf( __( 'Notifications can arrive at %s, as far as this server can tell.', 'thems-payu' ), $address ) );
		}
		/* translators: 1: a URL, 2: an HTTP status or error message. */
		return array( false, sprintf( __( 'Notifications would be lost: requests to %1$s do not reach this plugin (%2$s). Check for a plugin, firewall or password that blocks this URL.', 'thems-payu' ), $address, $result ) );
	}
}
