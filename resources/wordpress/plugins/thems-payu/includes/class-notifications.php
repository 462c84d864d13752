<?php
/**
 * The webhook for PayU's notifications.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Handles notifications. PayU resends each until it gets HTTP 200, so that status is returned only if the
 * notification was processed.
 */
final class Notifications {

	private const SPACE = 'thems-payu/v1';

	/**
	 * The body size limit. PayU's notifications are a few kilobytes.
	 */
	private const MOST_BYTES = 65536;

	/**
	 * Register the REST API hooks.
	 */
	public static function start(): void {
		add_action( 'rest_api_init', array( self::class, 'register' ) );
		add_filter( 'rest_pre_dispatch', array( self::class, 'refuse_large' ), 10, 3 );
		add_filter( 'rest_authentication_errors', array( self::class, 'let_in' ), 1000 );
	}

	/**
	 * Return the notification URL (`notifyUrl`).
	 *
	 * It works with any permalink structure and survives a change of it. WordPress often answers unknown URLs with a
	 * page and HTTP 200, after which PayU would never resend the notification.
	 *
	 * @param string $pos_id The POS ID, which selects the key for the signature check.
	 */
	public static function address( string $pos_id ): string {
		return home_url( '/index.php?rest_route=/' . self::SPACE . '/notifications/' . rawurlencode( $pos_id ) );
	}

	/**
	 * Register the route.
	 */
	public static function register(): void {
		register_rest_route(
			self::SPACE,
			'/notifications/(?P<pos_id>[\w-]+)',
			array(
				'methods'             => 'POST',
				'callback'            => array( self::class, 'hear' ),
				'permission_callback' => '__return_true', // The signature authenticates the request.
			)
		);
	}

	/**
	 * Reject an oversized body before WordPress decodes it, which would take many times its size in memory.
	 *
	 * @param mixed            $result  The response that replaces the route's, if any.
	 * @param \WP_REST_Server  $server  Not used.
	 * @param \WP_REST_Request $request The request.
	 * @return mixed
	 */
	public static function refuse_large( $result, $server, $request ) {
		$is_ours = 0 === strpos( $request->get_route(), '/' . self::SPACE . '/' );
		return $is_ours && strlen( (string) $request->get_body() ) > self::MOST_BYTES ? self::answer( 413, 'too large' ) : $result;
	}

	/**
	 * Allow notifications even if another plugin restricts the REST API to logged-in users.
	 *
	 * @param mixed $result Null, true, or an error.
	 * @return mixed
	 */
	public static function let_in( $result ) {
		$route = $GLOBALS['wp']->query_vars['rest_route'] ?? '';
		return is_wp_error( $result ) && 0 === strpos( (string) $route, '/' . self::SPACE . '/notifications/' ) ? true : $result;
	}

	/**
	 * Verify and process a notification.
	 *
	 * @param \WP_REST_Request $request The request.
	 */
	public static function hear( \WP_REST_Request $request ): \WP_REST_Response {
		$header = (string) ( $request->get_header( 'OpenPayu-Signature' ) ?? $request->get_header( 'X-OpenPayU-Signature' ) );
		$signed = static fn( Point_Of_Sale $pos ): bool => (string) $request->get_url_params()['pos_id'] === $pos->id
			&& Signature::is_valid( $header, $request->get_body(), $pos->second_key );
		$pos    = current( array_filter( Settings::points_of_sale(), $signed ) );
		if ( false === $pos ) {
			Log::write( 'warning', 'A notification was rejected: its signature does not match the second key of a point of sale.' );
			return self::answer( 403, 'signature' );
		}
		$body = json_decode( $request->get_body(), true );
		try {
			return isset( $body['refund'] ) ? self::hear_refund( $pos, (array) $body ) : self::hear_order( $pos, (array) ( $body['order'] ?? array() ) );
		} catch ( Failure $failure ) {
			Log::write( 'warning', 'A notification failed and PayU will resend it: ' . $failure->getMessage() );
			$response = self::answer( 503, $failure->reason );
			$response->header( 'Retry-After', '60' );
			return $response;
		}
	}

	/**
	 * Process an order notification.
	 *
	 * @param Point_Of_Sale $pos   The point of sale that signed it.
	 * @param array         $order Its `order` object.
	 */
	private static function hear_order( Point_Of_Sale $pos, array $order ): \WP_REST_Response {
		$report  = new Report( $order );
		$payment = self::find_payment( $pos, 'reference', $order['extOrderId'] ?? null ) ?? Restore::adopt( $pos, $order['orderId'] ?? null );
		if ( null === $payment || Report::ANOTHER === $report->follows( $payment ) ) {
			return self::answer( 404, 'unknown order' );
		}
		// An authorisation can outlive a cancellation, and notifications are not in order. So PayU decides between the two.
		if ( ! array_diff( array( Payment::HELD, Payment::CANCELED ), array( $payment->status, $report->status ) ) ) {
			Settlement::ask( $payment );
			return self::answer( 200, 'asked' );
		}
		$follows = Settlement::learn( $payment, $report );
		if ( Report::MISMATCH === $follows ) {
			Log::write( 'warning', "A notification for payment $payment->reference has a different amount or currency than was sent to PayU." );
			if ( Report::MISMATCH === $report->follows( Settlement::ask( $payment ) ) ) { // PayU does not confirm it.
				return self::answer( 422, 'amount' );
			}
		}
		Payments::change( $payment, array( 'notified_at' => time() ) );

		/**
		 * How long a new row may be lost with the site. PayU has no list of payments, so until then it must keep its
		 * notification: it resends one that was answered with any status but 200.
		 *
		 * @param int $seconds The recovery point objective; 0 to confirm every notification at once.
		 */
		$may_be_lost = $payment->created_at > time() - (int) apply_filters( 'thems_payu_unconfirmed_s', 0 );
		return self::answer( $may_be_lost && in_array( $report->status, Payment::FUNDED, true ) ? 202 : 200, $follows );
	}

	/**
	 * Process a refund notification.
	 *
	 * @param Point_Of_Sale $pos  The point of sale that signed it.
	 * @param array         $body The decoded body.
	 */
	private static function hear_refund( Point_Of_Sale $pos, array $body ): \WP_REST_Response {
		$refund  = new Refund( (array) $body['refund'] );
		$payment = self::find_payment( $pos, 'payu_id', $body['orderId'] ?? null ) ?? Restore::adopt( $pos, $body['orderId'] ?? null );
		if ( null === $payment ) {
			return self::answer( 404, 'unknown order' );
		}
		if ( Payment::COMPLETED !== $payment->status ) {
			$payment = Settlement::ask( $payment ); // The payment's own notification is late.
		}
		if ( Payment::COMPLETED !== $payment->status || ! $refund->is_valid_for( $payment ) ) {
			return self::answer( 422, 'amount' );
		}
		Settlement::learn_refunds( $payment, array( $refund ) );
		Payments::change( $payment, array( 'notified_at' => time() ) );
		return self::answer( 200, 'refund' );
	}

	/**
	 * Return the payment that a notification names, or null if this point of sale has no such payment.
	 *
	 * @param Point_Of_Sale $pos    The point of sale that signed it.
	 * @param string        $column As for Payments::find().
	 * @param mixed         $value  The notification's field.
	 */
	private static function find_payment( Point_Of_Sale $pos, string $column, $value ): ?Payment {
		$payment = is_string( $value ) ? Payments::find( $column, $value ) : null;
		return null !== $payment && $payment->is_at( $pos ) ? $payment : null;
	}

	/**
	 * Build the response. PayU reads only the status; the body is for troubleshooting.
	 *
	 * @param int    $status HTTP status.
	 * @param string $word   A short description of the outcome.
	 */
	private static function answer( int $status, string $word ): \WP_REST_Response {
		return new \WP_REST_Response( array( 'payu' => $word ), $status );
	}
}
