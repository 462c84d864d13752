<?php
/**
 * A client for PayU's REST API 2.1.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Calls PayU on behalf of one point of sale. Every method throws Failure if the request fails.
 */
final class Client {

	/**
	 * The timeout per request, in seconds. A buyer may be waiting.
	 */
	private const TIMEOUT_S = 10;

	/**
	 * The point of sale.
	 *
	 * @var Point_Of_Sale
	 */
	private $pos;

	/**
	 * The API's base URL.
	 *
	 * @var string
	 */
	private $url;

	/**
	 * The timeout per request, in seconds.
	 *
	 * @var int
	 */
	private $timeout_s;

	/**
	 * Create a client for a point of sale.
	 *
	 * @param Point_Of_Sale $pos       The point of sale.
	 * @param int           $timeout_s The timeout per request.
	 */
	public function __construct( Point_Of_Sale $pos, int $timeout_s = self::TIMEOUT_S ) {
		$this->pos       = $pos;
		$this->url       = Settings::url( $pos->mode );
		$this->timeout_s = $timeout_s;
	}

	/**
	 * Return a client for a payment's point of sale.
	 *
	 * @param Payment $payment The payment.
	 * @throws Failure If the point of sale is no longer configured.
	 */
	public static function of( Payment $payment ): self {
		$pos = Settings::for_payment( $payment );
		if ( null === $pos ) {
			throw new Failure( Failure::UNAUTHORISED, "The point of sale $payment->pos_id is no longer configured." );
		}
		return new self( $pos );
	}

	/**
	 * Create an order. Return its `orderId` and the `redirectUri` of the page where the buyer pays.
	 *
	 * It is never retried: the order may have been created even if the response was lost.
	 *
	 * @param array $order PayU's OrderCreateRequest, without `merchantPosId`.
	 * @throws Failure If PayU rejects it or does not respond.
	 */
	public function create( array $order ): array {
		$answer = $this->ask( 'POST', 'orders', array( 'merchantPosId' => $this->pos->id ) + $order );
		if ( empty( $answer['orderId'] ) || empty( $answer['redirectUri'] ) ) {
			throw new Failure( Failure::REFUSED, 'PayU created an order but returned no orderId or redirectUri.' );
		}
		return $answer;
	}

	/**
	 * Return PayU's `order` object.
	 *
	 * @param string $id PayU's order ID.
	 * @throws Failure If PayU does not know the order or does not respond.
	 */
	public function fetch_order( string $id ): array {
		$answer = $this->ask( 'GET', 'orders/' . rawurlencode( $id ) );
		if ( ! is_array( $answer['orders'][0] ?? null ) ) {
			throw new Failure( Failure::REFUSED, "PayU's response does not contain order $id." );
		}
		return $answer['orders'][0];
	}

	/**
	 * Capture an authorised payment. PayU allows partial captures only by agreement, and only for cards.
	 *
	 * @param Payment $payment The payment.
	 * @param int     $units   The amount in hundredths.
	 */
	public function capture( Payment $payment, int $units ): void {
		$part = array(
			'amount'       => (string) $units,
			'currencyCode' => $payment->currency,
		);
		$this->ask( 'POST', 'orders/' . rawurlencode( $payment->payu_id ) . '/captures', $units < $payment->units ? $part : null );
	}

	/**
	 * Cancel an order. It can no longer be paid, and held money is released.
	 *
	 * @param string $id PayU's order ID.
	 */
	public function cancel( string $id ): void {
		$this->ask( 'DELETE', 'orders/' . rawurlencode( $id ) );
	}

	/**
	 * Request a refund and return it as PayU reports it. The same request again returns the same refund.
	 *
	 * @param string $id     PayU's order ID.
	 * @param Refund $refund The amount, reason and idempotency key. Without an amount, PayU would refund everything.
	 */
	public function refund( string $id, Refund $refund ): Refund {
		$sent   = array_intersect_key( $refund->to_array(), array_flip( array( 'description', 'amount', 'extRefundId' ) ) );
		$answer = $this->ask( 'POST', 'orders/' . rawurlencode( $id ) . '/refunds', array( 'refund' => $sent ) );
		return new Refund( (array) ( $answer['refund'] ?? array() ) + $sent + array( 'status' => Refund::PENDING ) );
	}

	/**
	 * Return all refunds of an order, also those from PayU's panel.
	 *
	 * @param string $id PayU's order ID.
	 * @return Refund[]
	 * @throws Failure If PayU does not respond.
	 */
	public function fetch_refunds( string $id ): array {
		try {
			$answer = $this->ask( 'GET', 'orders/' . rawurlencode( $id ) . '/refunds' );
		} catch ( Failure $failure ) {
			if ( 404 !== $failure->getCode() ) {
				throw $failure;
			}
			return array();
		}
		// The API reference shows a bare list. One under `refunds` is accepted, too.
		return array_map( static fn( $one ) => new Refund( (array) $one ), array_values( (array) ( $answer['refunds'] ?? $answer ) ) );
	}

	/**
	 * Return PayU's `payByLinks`: the payment methods of this point of sale.
	 *
	 * @param string $language ISO 639-1 code, for their names.
	 * @return array[]
	 */
	public function fetch_methods( string $language ): array {
		return array_filter( (array) ( $this->ask( 'GET', "paymethods?lang=$language" )['payByLinks'] ?? array() ), 'is_array' );
	}

	/**
	 * Call the API and return the decoded response. On HTTP 401, retry once with a new token.
	 *
	 * @param string     $method HTTP method.
	 * @param string     $path   Below /api/v2_1/.
	 * @param array|null $body   The JSON body, or null.
	 */
	private function ask( string $method, string $path, ?array $body = null ): array {
		$answer = $this->send( $method, $path, $body, $this->token() );
		if ( 401 === wp_remote_retrieve_response_code( $answer ) ) {
			delete_transient( $this->token_name() );
			$answer = $this->send( $method, $path, $body, $this->token() );
		}
		return self::read( $answer, "$method " . preg_replace( '/[A-Z0-9]{20,}/', 'ID', $path ) );
	}

	/**
	 * Send one API request.
	 *
	 * @param string     $method HTTP method.
	 * @param string     $path   Below /api/v2_1/.
	 * @param array|null $body   The JSON body, or null.
	 * @param string     $token  The OAuth token.
	 * @return array|\WP_Error
	 */
	private function send( string $method, string $path, ?array $body, string $token ) {
		return wp_remote_request(
			"$this->url/api/v2_1/$path",
			array(
				'method'      => $method,
				'timeout'     => $this->timeout_s,
				'redirection' => 0, // PayU responds with a 302 meant for the buyer; the JSON is in its body.
				'headers'     => array(
					'Authorization' => "Bearer $token",
					'Content-Type'  => 'application/json',
					'Accept'        => 'application/json',
				),
				'body'        => null === $body ? '' : wp_json_encode( $body ),
			)
		);
	}

	/**
	 * Return the cached OAuth token, or request a new one.
	 *
	 * @throws Failure If PayU rejects the credentials or does not respond.
	 */
	private function token(): string {
		$token = get_transient( $this->token_name() );
		if ( is_string( $token ) && '' !== $token ) {
			return $token;
		}
		$answer = wp_remote_post(
			"$this->url/pl/standard/user/oauth/authorize",
			array(
				'timeout' => $this->timeout_s,
				'body'    => array(
					'grant_type'    => 'client_credentials',
					'client_id'     => $this->pos->client_id,
					'client_secret' => $this->pos->client_secret,
				),
			)
		);
		$found  = self::read( $answer, 'the token' );
		if ( empty( $found['access_token'] ) ) {
			throw new Failure( Failure::UNAUTHORISED, 'PayU returned no token.' );
		}
		set_transient( $this->token_name(), $found['access_token'], max( 60, (int) ( $found['expires_in'] ?? 0 ) - 300 ) );
		return $found['access_token'];
	}

	/**
	 * Return the name of the token's transient. It depends on the credentials, so changing them invalidates the token.
	 */
	private function token_name(): string {
		return 'thems_payu_token_' . substr( wp_hash( $this->url . $this->pos->client_id . $this->pos->client_secret ), 0, 16 );
	}

	/**
	 * Decode a JSON response.
	 *
	 * @param array|\WP_Error $answer From WordPress' HTTP client.
	 * @param string          $what   The request's name, for error messages.
	 * @throws Failure On a transport error, an HTTP status of 400 or above, or a body that is not JSON.
	 */
	private static function read( $answer, string $what ): array {
		if ( is_wp_error( $answer ) ) {
			throw new Failure( Failure::UNREACHABLE, "PayU did not respond ($what): " . $answer->get_error_message() );
		}
		$status = (int) wp_remote_retrieve_response_code( $answer );
		$found  = json_decode( wp_remote_retrieve_body( $answer ), true );
		if ( $status < 400 && is_array( $found ) ) {
			return $found;
		}
		$reason = $status < 400 || $status >= 500 || 408 === $status || 429 === $status ? Failure::UNREACHABLE : Failure::REFUSED;
		if ( 401 === $status || 403 === $status ) {
			$reason = Failure::UNAUTHORISED;
		}
		throw new Failure( $reason, 'PayU returned ' . trim( "$status " . self::describe_error( $found ) ) . " ($what).", $status );
	}

	/**
	 * Return PayU's error codes and text, without markup or email addresses.
	 *
	 * @param mixed $body The decoded response.
	 */
	private static function describe_error( $body ): string {
		if ( ! is_array( $body ) ) {
			return 'without JSON';
		}
		$fields = array_flip( array( 'statusCode', 'codeLiteral', 'statusDesc', 'error', 'error_description' ) );
		$words  = array_filter( array_intersect_key( (array) ( $body['status'] ?? array() ) + $body, $fields ), 'is_string' );
		return mb_substr( preg_replace( '/\S+@\S+/', '…', sanitize_text_field( implode( ', ', array_filter( $words ) ) ) ), 0, 300 );
	}
}
