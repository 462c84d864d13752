<?php
/**
 * The connection test on the settings page.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Checks each point of sale with an order at PayU that nobody pays, and checks the shop's own notification URL.
 */
final class Connection_Test {

	private const ACTION = 'thems-payu-test';

	/**
	 * Return the HTML of the button that starts the test.
	 */
	public static function button(): string {
		$address = wp_nonce_url( Gateway::settings_url(), self::ACTION, self::ACTION );
		return '<a class="button" href="' . esc_url( $address ) . '">' . esc_html__( 'Test the connection', 'thems-payu' ) . '</a> '
			. esc_html__( 'Save your changes first.', 'thems-payu' );
	}

	/**
	 * Run the test and show its results, if the button was pressed.
	 */
	public static function show(): void {
		// The form posts to the URL of the test, so a save after it looks like another test.
		if ( ! isset( $_GET[ self::ACTION ] ) || isset( $_POST['save'] ) || ! current_user_can( 'manage_woocommerce' ) ) {
			return;
		}
		check_admin_referer( self::ACTION, self::ACTION );
		foreach ( self::run() as list( $level, $message ) ) {
			printf( '<div class="notice inline notice-%s"><p>%s</p></div>', esc_attr( $level ), esc_html( $message ) );
		}
	}

	/**
	 * Run all checks and return a pair for each: `success`, `warning` or `error`, and a message.
	 *
	 * @return array[]
	 */
	private static function run(): array {
		$found = array_map( array( self::class, 'ask_payu' ), array_values( array_filter( Settings::points_of_sale(), static fn( Point_Of_Sale $pos ): bool => ! Settings::is_retired( $pos ) ) ) );
		if ( null === Settings::for_currency( get_woocommerce_currency() ) ) {
			/* translators: 1: a currency, 2: Sandbox or Live. */
			$found[] = array( 'error', sprintf( __( 'Buyers cannot pay in %1$s, the shop\'s currency: it has no usable point of sale in the mode "%2$s".', 'thems-payu' ), get_woocommerce_currency(), Settings_Page::list_modes()[ Settings::mode() ] ) );
		}
		if ( array() !== Settings::points_of_sale() ) {
			$found[] = self::ask_shop( Settings::points_of_sale()[0] );
			$found[] = array( 'warning', __( 'Not checked: the second key. Only a notification from PayU proves it. Pay one order; if the key is wrong, a warning appears in wp-admin after 15 minutes.', 'thems-payu' ) );
		}
		Methods::refresh( 0 );
		return $found;
	}

	/**
	 * Check the credentials, POS ID and currency of a point of sale.
	 *
	 * @param Point_Of_Sale $pos The point of sale.
	 */
	private static function ask_payu( Point_Of_Sale $pos ): array {
		$name = "$pos->id ($pos->currency, " . Settings_Page::list_modes()[ $pos->mode ] . ')';
		if ( '' !== Settings_Page::check_currency( $pos->currency ) ) {
			return array( 'error', "$name: " . Settings_Page::check_currency( $pos->currency ) );
		}
		try {
			$methods = Methods::fetch( $pos, Methods::get_language( determine_locale() ) );
			self::place_order( $pos );
			/* translators: 1: a point of sale, 2: payment methods. */
			return array( $methods ? 'success' : 'error', sprintf( __( 'PayU accepts orders for the point of sale %1$s. Its payment methods: %2$s.', 'thems-payu' ), $name, $methods ? implode( ', ', array_column( $methods, 'name' ) ) : '0' ) );
		} catch ( Failure $failure ) {
			if ( Failure::UNREACHABLE === $failure->reason ) {
				/* translators: %s: a point of sale. */
				$text = __( 'PayU cannot be reached from this server, so the point of sale %s was not checked. Ask its administrator whether outgoing HTTPS connections are allowed.', 'thems-payu' );
			} elseif ( isset( $methods ) ) {
				/* translators: %s: a point of sale. */
				$text = __( 'PayU refuses orders for the point of sale %s. Compare its POS ID and currency with PayU\'s panel.', 'thems-payu' );
			} elseif ( self::is_known_to_the_other( $pos ) ) {
				/* translators: %s: a point of sale. */
				$text = __( 'The point of sale %s belongs to the other mode. Change the mode in its row.', 'thems-payu' );
			} else {
				/* translators: %s: a point of sale. */
				$text = __( 'PayU does not accept the client_id and client_secret of the point of sale %s. Copy both from PayU\'s panel again.', 'thems-payu' );
			}
			return array( 'error', sprintf( $text, $name ) . ' ' . $failure->getMessage() );
		}
	}

	/**
	 * Create an order at PayU and cancel it. No other call checks the POS ID and the currency.
	 *
	 * @param Point_Of_Sale $pos The point of sale.
	 */
	private static function place_order( Point_Of_Sale $pos ): void {
		$client  = new Client( $pos );
		$product = array(
			'name'      => 'Connection test',
			'unitPrice' => '100000',
			'quantity'  => '1',
		);
		$order   = $client->create(
			array(
				'extOrderId'   => 'test-' . bin2hex( random_bytes( 8 ) ),
				'description'  => $product['name'],
				'customerIp'   => '127.0.0.1',
				'currencyCode' => $pos->currency,
				'totalAmount'  => $product['unitPrice'],
				'validityTime' => '60',
				'products'     => array( $product ),
			)
		);
		try {
			$client->cancel( $order['orderId'] );
		} catch ( Failure $failure ) {
			Log::write( 'info', 'The order of the connection test is left to expire: ' . $failure->getMessage() );
		}
	}

	/**
	 * Whether the credentials work in the other mode, which means that sandbox and live were mixed up.
	 *
	 * @param Point_Of_Sale $pos The point of sale.
	 */
	private static function is_known_to_the_other( Point_Of_Sale $pos ): bool {
		$other       = clone $pos;
		$other->mode = 'live' === $pos->mode ? 'sandbox' : 'live';
		try {
			Methods::fetch( $other, 'en' );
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
			return array( 'success', sprintf( __( 'Notifications can arrive at %s, as far as this server can tell.', 'thems-payu' ), $address ) );
		}
		/* translators: 1: a URL, 2: an HTTP status or error message. */
		return array( 'error', sprintf( __( 'Notifications would be lost: requests to %1$s do not reach this plugin (%2$s). Check for a plugin, firewall or password that blocks this URL.', 'thems-payu' ), $address, $result ) );
	}
}
