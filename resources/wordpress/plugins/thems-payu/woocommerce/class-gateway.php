<?php
/**
 * The main payment gateway.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Holds the keys, enables PayU as a whole, and offers PayU's page with all methods.
 */
class Gateway extends Method_Gateway {

	public const ID = 'thems_payu';

	/**
	 * Set up the gateway's properties and settings.
	 */
	public function __construct() {
		parent::__construct();
		$this->method_description = __( 'BLIK, cards, bank transfers, wallets, instalments and pay later. Each has its own entry in the list of payment methods.', 'thems-payu' );
	}

	/**
	 * Return the URL of the settings page.
	 */
	public static function settings_url(): string {
		return admin_url( 'admin.php?page=wc-settings&tab=checkout&section=' . self::ID );
	}

	/**
	 * Define the settings. The points of sale are not among them, because the REST API returns every field's value.
	 */
	public function init_form_fields(): void {
		$this->form_fields = Settings_Page::list_main_fields();
	}

	/**
	 * Show the settings, and the result of a connection test.
	 */
	public function admin_options(): void {
		Connection_Test::show();
		$this->form_fields = Settings_Page::add_points_of_sale( $this->form_fields );
		parent::admin_options();
	}

	/**
	 * Save the settings, show any validation errors, and fetch the payment methods.
	 */
	public function process_admin_options(): bool {
		$this->form_fields = Settings_Page::add_points_of_sale( $this->form_fields );
		$is_saved          = (bool) parent::process_admin_options();
		foreach ( $this->get_errors() as $error ) {
			\WC_Admin_Settings::add_error( $error );
		}
		Methods::refresh( 0 );
		return $is_saved;
	}

	/**
	 * Return the HTML for the points of sale field.
	 *
	 * @param string $key  The field's name.
	 * @param array  $data The field definition.
	 */
	public function generate_points_of_sale_html( $key, $data ): string {
		return Settings_Page::render_points_of_sale( $this->get_field_key( $key ), $data );
	}

	/**
	 * Validate the submitted points of sale and return the rows to store.
	 *
	 * @param string $key   The field's name.
	 * @param mixed  $value The submitted rows.
	 */
	public function validate_points_of_sale_field( $key, $value ): array {
		return Settings_Page::read_points_of_sale( (array) $value );
	}

	/**
	 * Whether PayU's page is offered. It always is while the methods of the point of sale are not known.
	 *
	 * @param \WC_Order|null $order The order that is being paid; null for the cart.
	 */
	protected function can_pay( ?\WC_Order $order ): bool {
		$pos = self::find_point_of_sale( $order );
		return null !== $pos && ( 'no' !== $this->get_option( 'offers_page' ) || array() === Methods::list_cached( $pos, '' ) );
	}
}
