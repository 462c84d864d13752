<?php
/**
 * The payment gateway.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * PayU as a WooCommerce payment method.
 */
class Gateway extends \WC_Payment_Gateway {

	public const ID = 'thems_payu';

	/**
	 * Set up the gateway's properties and settings.
	 */
	public function __construct() {
		$this->id                 = self::ID;
		$this->method_title       = __( 'PayU', 'thems-payu' );
		$this->method_description = __( 'Cards, bank transfers, BLIK, Apple Pay and Google Pay on PayU\'s page.', 'thems-payu' );
		$this->supports           = array( 'products', 'refunds' );
		$this->form_fields        = Settings_Page::fields();
		$this->init_settings();
		$this->title       = $this->get_option( 'title' );
		$this->description = $this->get_option( 'description' );
		add_action( 'woocommerce_update_options_payment_gateways_' . $this->id, array( $this, 'process_admin_options' ) );
	}

	/**
	 * Return the URL of the settings page.
	 */
	public static function settings_url(): string {
		return admin_url( 'admin.php?page=wc-settings&tab=checkout&section=' . self::ID );
	}

	/**
	 * Whether the gateway is offered, which needs a point of sale for the currency. Makes no request to PayU.
	 */
	public function is_available(): bool {
		$order    = wc_get_order( absint( get_query_var( 'order-pay' ) ) );
		$currency = $order instanceof \WC_Order ? $order->get_currency() : get_woocommerce_currency();
		return parent::is_available() && null !== Settings::for_currency( $currency );
	}

	/**
	 * Whether the gateway must be configured before it can be enabled.
	 */
	public function needs_setup(): bool {
		return array() === Settings::points_of_sale();
	}

	/**
	 * Start a payment and redirect the buyer to PayU.
	 *
	 * @param int $order_id The order.
	 * @throws \Exception With a message for the buyer. WooCommerce shows it and keeps the cart.
	 */
	public function process_payment( $order_id ): array {
		$order = wc_get_order( $order_id );
		try {
			$address = Checkout::start( $order->get_id(), (string) $order->get_total(), $order->get_currency(), Buyer::details( $order ) );
		} catch ( Failure $failure ) {
			Log::write( 'error', "The payment of order $order_id could not be started: " . $failure->getMessage() );
			throw new \Exception( esc_html( Buyer::sorry( $failure ) ) );
		}
		return array(
			'result'   => 'success',
			'redirect' => $address,
		);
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
	 * Show the settings, and the result of a connection test.
	 */
	public function admin_options(): void {
		Connection_Test::show();
		parent::admin_options();
	}

	/**
	 * Save the settings and show any validation errors.
	 */
	public function process_admin_options(): bool {
		$is_saved = (bool) parent::process_admin_options();
		foreach ( $this->get_errors() as $error ) {
			\WC_Admin_Settings::add_error( $error );
		}
		return $is_saved;
	}

	/**
	 * Return the HTML for the points of sale field.
	 *
	 * @param string $key  The field's name.
	 * @param array  $data The field definition.
	 */
	public function generate_points_of_sale_html( $key, $data ): string {
		return Settings_Page::points_of_sale( $this->get_field_key( $key ), $data, (array) $this->get_option( $key, array() ) );
	}

	/**
	 * Validate the submitted points of sale and return the rows to store.
	 *
	 * @param string $key   The field's name.
	 * @param mixed  $value The submitted rows.
	 */
	public function validate_points_of_sale_field( $key, $value ): array {
		return Settings_Page::read_points_of_sale( (array) $value, (array) $this->get_option( $key, array() ) );
	}
}
