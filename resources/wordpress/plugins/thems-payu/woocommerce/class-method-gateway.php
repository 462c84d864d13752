<?php
/**
 * One choice at checkout.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * One kind of PayU's payment methods, such as BLIK or bank transfer, as a WooCommerce payment gateway.
 */
class Method_Gateway extends \WC_Payment_Gateway {

	/**
	 * The kinds of Methods that have their own choice, in their default order.
	 */
	public const KINDS = array( 'blik', 'card', 'transfer', 'apple_pay', 'google_pay', 'installments', 'pay_later' );

	/**
	 * One of KINDS; empty if the buyer chooses on PayU's page.
	 *
	 * @var string
	 */
	protected $kind;

	/**
	 * Set up the gateway's properties and settings.
	 *
	 * @param string $kind One of KINDS, or empty.
	 */
	public function __construct( string $kind = '' ) {
		$this->kind               = $kind;
		$this->id                 = rtrim( Gateway::ID . "_$kind", '_' );
		$this->method_title       = '' === $kind ? 'PayU' : 'PayU: ' . $this->get_default_title();
		$this->method_description = __( 'It is offered while PayU is enabled, if your point of sale has it for the amount and currency.', 'thems-payu' );
		$this->supports           = array( 'products', 'refunds' );
		$this->has_fields         = true;
		$this->init_form_fields();
		$this->init_settings();
		$this->title       = $this->get_option( 'title' );
		$this->description = $this->get_option( 'description' );
		add_action( 'woocommerce_update_options_payment_gateways_' . $this->id, array( $this, 'process_admin_options' ) );
	}

	/**
	 * Whether an order's payment method is one of this plugin's.
	 *
	 * @param \WC_Order $order The order.
	 */
	public static function is_ours( \WC_Order $order ): bool {
		return 0 === strpos( $order->get_payment_method(), Gateway::ID );
	}

	/**
	 * Define the settings.
	 */
	public function init_form_fields(): void {
		$this->form_fields = Settings_Page::list_method_fields();
	}

	/**
	 * Whether the gateway must be configured before it can be enabled.
	 */
	public function needs_setup(): bool {
		return ! in_array( Settings::mode(), array_column( Settings::points_of_sale(), 'mode' ), true );
	}

	/**
	 * Whether new payments go to the sandbox. WooCommerce shows a badge in its list of payment methods.
	 */
	public function is_test_mode(): bool {
		return 'live' !== Settings::mode();
	}

	/**
	 * Show the settings, with a link to the main gateway's.
	 */
	public function admin_options(): void {
		parent::admin_options();
		if ( '' !== $this->kind ) {
			printf( '<p><a href="%s">PayU: %s</a></p>', esc_url( Gateway::settings_url() ), esc_html__( 'Points of sale', 'thems-payu' ) );
		}
	}

	/**
	 * Whether the gateway is offered for the cart, or for the order that is being paid. Makes no request to PayU.
	 */
	public function is_available(): bool {
		$order = self::find_order();
		return 'yes' === $this->enabled && 'yes' === ( Settings::all()['enabled'] ?? '' ) && $this->allows_shipping( $order ) && $this->can_pay( $order );
	}

	/**
	 * Return the title: the owner's, or PayU's name of the method, with a mark in the sandbox.
	 */
	public function get_title(): string {
		$methods = $this->list_methods( self::find_order() );
		$title   = trim( (string) parent::get_title() );
		if ( '' === $title ) {
			$title = 1 === count( $methods ) && ! $this->has_list() ? $methods[0]['name'] : $this->get_default_title();
		}
		$edited = is_admin() ? $GLOBALS['theorder'] ?? null : null; // wp-admin shows this title on an order's page.
		return Sandbox::label( $title, $edited instanceof \WC_Order ? Sandbox::is_test( $edited ) : $this->is_test_mode() );
	}

	/**
	 * Return the HTML of PayU's logo of the method.
	 */
	public function get_icon(): string {
		$logo = $this->has_list() ? '' : $this->list_methods( self::find_order() )[0]['logo'] ?? '';
		$icon = '' === $logo ? '' : '<img class="thems-payu-logo" src="' . esc_url( $logo ) . '" alt="" referrerpolicy="no-referrer">';
		return (string) apply_filters( 'woocommerce_gateway_icon', $icon, $this->id ); // phpcs:ignore WordPress.NamingConventions.PrefixAllGlobals -- WooCommerce's filter.
	}

	/**
	 * Return what both checkouts show. Of `methods`, those whose `min` and `max` include the total are offered.
	 */
	public function describe_choice(): array {
		$files = 'https://static.payu.com/sites/terms/files';
		$is_pl = 'pl' === Methods::get_language( determine_locale() );
		$terms = sprintf(
			/* translators: 1, 2: URLs. */
			__( 'PayU carries out the payment under its <a href="%1$s" target="_blank">terms</a> and <a href="%2$s" target="_blank">privacy policy</a>.', 'thems-payu' ),
			"$files/payu_terms_of_service_single_transaction_pl_" . ( $is_pl ? 'pl' : 'en' ) . '.pdf',
			"$files/payu_privacy_policy_" . ( $is_pl ? 'pl_pl' : 'en_en' ) . '.pdf'
		);
		return array(
			'name'        => $this->id,
			'title'       => $this->get_title(),
			'description' => wp_kses_post( (string) $this->get_description() ),
			'terms'       => '' === $this->kind ? '' : wp_kses_post( $terms ), // PayU's own page shows them.
			'methods'     => $this->list_methods( self::find_order() ),
			'hasList'     => $this->has_list(),
			'locale'      => determine_locale(),
		);
	}

	/**
	 * Print the form fields of the classic checkout and of the page for paying an order.
	 */
	public function payment_fields(): void {
		$choice  = $this->describe_choice();
		$methods = $this->has_list() ? $this->list_offered( self::find_order() ) : array();
		// phpcs:ignore WordPress.Security -- The form is rendered again after each change. This only keeps the selection.
		wp_parse_str( wp_unslash( $_POST['post_data'] ?? '' ), $form );
		printf( '<p>%s</p><input type="hidden" name="%s" value="%s">', wp_kses_post( $choice['description'] ), esc_attr( Buyer::LOCALE ), esc_attr( $choice['locale'] ) );
		echo '<div class="thems-payu-list" role="radiogroup" aria-label="' . esc_attr( $choice['title'] ) . '">';
		foreach ( $methods as $method ) {
			printf(
				'<label><input type="radio" name="%s" value="%s"%s><img src="%s" alt="" loading="lazy" referrerpolicy="no-referrer"><span>%s</span></label>',
				esc_attr( "{$this->id}_method" ),
				esc_attr( $method['value'] ),
				checked( 1 === count( $methods ) || ( $form[ "{$this->id}_method" ] ?? '' ) === $method['value'], true, false ),
				esc_url( $method['logo'] ),
				esc_html( $method['name'] )
			);
		}
		echo '</div><p class="thems-payu-terms">' . wp_kses_post( $choice['terms'] ) . '</p>';
	}

	/**
	 * Check that the buyer has chosen from the list, before WooCommerce creates the order.
	 */
	public function validate_fields(): bool {
		if ( ! $this->has_list() || null !== $this->find_chosen( self::find_order() ) ) {
			return true;
		}
		wc_add_notice( esc_html( Buyer::translate( Buyer::find_locale(), static fn(): string => __( 'Please choose your bank or provider from the list.', 'thems-payu' ) ) ), 'error' );
		return false;
	}

	/**
	 * Start a payment and redirect the buyer to PayU.
	 *
	 * @param int $order_id The order.
	 * @throws \Exception With a message for the buyer. WooCommerce shows it and keeps the cart.
	 */
	public function process_payment( $order_id ): array {
		$locale = Buyer::find_locale();
		try {
			return array(
				'result'   => 'success',
				'redirect' => Lock::hold( (int) $order_id, fn(): string => $this->start_payment( (int) $order_id, $locale ) ),
			);
		} catch ( Failure $failure ) {
			Log::write( 'error', "The payment of order $order_id could not be started: " . $failure->getMessage() );
			/* translators: %s: an error message, such as PayU's. */
			wc_create_order_note( $order_id, esc_html( sprintf( __( 'The payment could not be started. %s', 'thems-payu' ), $failure->getMessage() ) ) );
			$reason = in_array( $failure->reason, array( Failure::BUSY, Failure::UNREACHABLE ), true ) ? $failure->reason : Failure::REFUSED;
			throw new \Exception( esc_html( Buyer::translate( $locale, static fn(): string => Buyer::describe( $reason ) ) ) );
		}
	}

	/**
	 * Refund an order in part or in full.
	 *
	 * @param int         $order_id The order.
	 * @param string|null $amount   The amount, such as 19.99.
	 * @param string      $reason   The reason, shown to the buyer.
	 * @return true|\WP_Error
	 */
	public function process_refund( $order_id, $amount = null, $reason = '' ) {
		return Refunds::make( (int) $order_id, (string) $amount, (string) $reason );
	}

	/**
	 * Whether the point of sale has one of this gateway's methods for the amount and currency.
	 *
	 * @param \WC_Order|null $order The order that is being paid; null for the cart.
	 */
	protected function can_pay( ?\WC_Order $order ): bool {
		return array() !== $this->list_offered( $order );
	}

	/**
	 * Return the point of sale for the currency, or null.
	 *
	 * @param \WC_Order|null $order The order that is being paid; null for the cart.
	 */
	protected static function find_point_of_sale( ?\WC_Order $order ): ?Point_Of_Sale {
		return Settings::for_currency( null === $order ? get_woocommerce_currency() : $order->get_currency() );
	}

	/**
	 * Start a payment under the order lock, and return the redirect URL.
	 *
	 * @param int    $order_id The order.
	 * @param string $locale   The buyer's locale.
	 * @throws Failure If the payment cannot be started.
	 */
	private function start_payment( int $order_id, string $locale ): string {
		$order  = Woo_Orders::load( $order_id );
		$method = '' === $this->kind ? '' : $this->find_chosen( $order );
		if ( null === $order || null === $method ) {
			throw new Failure( Failure::REFUSED, 'The order is gone, or PayU does not offer this method for it.' );
		}
		Reservation::reserve( $order );
		$details = Buyer::translate( $locale, static fn(): array => Order_Request::build( $order, $locale, $method ) );
		$rest    = Woo_Orders::read_ledger( $order_id )->get_rest();
		if ( $rest > 0 ) {
			$details['products'] = array(
				array(
					'name'      => $details['description'],
					'unitPrice' => (string) $rest,
					'quantity'  => '1',
				),
			);
		}
		$address = Checkout::start( $order_id, $rest > 0 ? Money::format( $rest ) : (string) $order->get_total(), $order->get_currency(), $details, $rest > 0 );

		$order = Woo_Orders::load( $order_id ); // An earlier attempt may have been paid just now.
		if ( $order->needs_payment() ) {
			$order->set_status( 'pending' ); // A failed order reserves no stock, and its payments are voided.
			$order->set_date_paid( $rest > 0 ? null : $order->get_date_paid() ); // Then the rest completes it.
			$order->update_meta_data( '_' . Buyer::LOCALE, $locale );
			Sandbox::mark( $order, $this->is_test_mode() );
			$order->save();
			Reservation::extend( $order );
		}
		return $address;
	}

	/**
	 * Return the code of the method that the buyer has chosen, or null if it is not offered.
	 *
	 * @param \WC_Order|null $order The order that is being paid; null for the cart.
	 */
	private function find_chosen( ?\WC_Order $order ): ?string {
		$offered = array_column( $this->list_offered( $order ), 'value' );
		// phpcs:ignore WordPress.Security.NonceVerification -- WooCommerce has verified the checkout.
		$chosen = sanitize_text_field( wp_unslash( $_POST[ "{$this->id}_method" ] ?? '' ) );
		$chosen = '' === $chosen && 1 === count( $offered ) ? $offered[0] : $chosen;
		return in_array( $chosen, $offered, true ) ? $chosen : null;
	}

	/**
	 * Return this gateway's methods for the currency, as Methods::list_cached() does.
	 *
	 * @param \WC_Order|null $order The order that is being paid; null for the cart.
	 */
	private function list_methods( ?\WC_Order $order ): array {
		$pos = '' === $this->kind ? null : self::find_point_of_sale( $order );
		return null === $pos ? array() : array_values( wp_list_filter( Methods::list_cached( $pos, determine_locale() ), array( 'kind' => $this->kind ) ) );
	}

	/**
	 * Return those of this gateway's methods whose limits include the total.
	 *
	 * @param \WC_Order|null $order The order that is being paid; null for the cart.
	 */
	private function list_offered( ?\WC_Order $order ): array {
		$units = Money::round_to_units( null !== $order ? $order->get_total() : ( WC()->cart ? WC()->cart->get_total( 'edit' ) : 0 ) );
		return array_values( array_filter( $this->list_methods( $order ), static fn( array $one ): bool => 0 === $units || ( $one['min'] <= $units && $units <= $one['max'] ) ) );
	}

	/**
	 * Whether the owner allows this gateway with all chosen shipping methods.
	 *
	 * @param \WC_Order|null $order The order that is being paid; null for the cart.
	 */
	private function allows_shipping( ?\WC_Order $order ): bool {
		$allowed = array_filter( (array) $this->get_option( 'shipping_methods' ) );
		$source  = $order ?? ( WC()->cart && WC()->cart->needs_shipping() ? WC()->cart : null );
		// A cart's methods are null until its shipping is calculated. The checkout asks again after that.
		foreach ( array() === $allowed || null === $source ? array() : array_filter( (array) $source->get_shipping_methods() ) as $rate ) {
			if ( ! array_intersect( array( $rate->get_method_id(), $rate->get_method_id() . ':' . $rate->get_instance_id() ), $allowed ) ) {
				return false;
			}
		}
		return true;
	}

	/**
	 * Whether the buyer chooses a bank or a provider.
	 */
	private function has_list(): bool {
		return in_array( $this->kind, array( 'transfer', 'pay_later' ), true );
	}

	/**
	 * Return the title for when neither the owner nor PayU has named this choice.
	 */
	private function get_default_title(): string {
		return array(
			''             => __( 'Pay online (PayU)', 'thems-payu' ),
			'blik'         => 'BLIK',
			'card'         => __( 'Card', 'thems-payu' ),
			'transfer'     => __( 'Online bank transfer', 'thems-payu' ),
			'apple_pay'    => 'Apple Pay',
			'google_pay'   => 'Google Pay',
			'installments' => __( 'Instalments', 'thems-payu' ),
			'pay_later'    => __( 'Pay later', 'thems-payu' ),
		)[ $this->kind ];
	}

	/**
	 * Return the order that the buyer is paying on its own page or through the Store API, or null.
	 */
	private static function find_order(): ?\WC_Order {
		$query = $GLOBALS['wp']->query_vars ?? array();
		$id    = preg_match( '~^/wc/store(?:/v1)?/checkout/(\d+)~', $query['rest_route'] ?? '', $found ) ? $found[1] : $query['order-pay'] ?? 0;
		$order = absint( $id ) > 0 ? wc_get_order( absint( $id ) ) : null;
		return $order instanceof \WC_Order ? $order : null;
	}
}
