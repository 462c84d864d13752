<?php
/**
 * The payment methods in the checkout block.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

use Automattic\WooCommerce\Blocks\Payments\Integrations\AbstractPaymentMethodType;

defined( 'ABSPATH' ) || exit;

/**
 * Supplies the block's display data. Orders go through the gateway, as with the classic checkout.
 */
final class Block_Payment extends AbstractPaymentMethodType {

	/**
	 * The gateway's name.
	 *
	 * @var string
	 */
	protected $name = Gateway::ID;

	/**
	 * Read the settings.
	 */
	public function initialize(): void {
		$this->settings = (array) get_option( Settings::OPTION, array() );
	}

	/**
	 * Whether the block offers PayU.
	 */
	public function is_active(): bool {
		return 'yes' === $this->get_setting( 'enabled' ) && null !== Settings::for_currency( get_woocommerce_currency() );
	}

	/**
	 * Return the scripts that the block needs.
	 *
	 * @return string[]
	 */
	public function get_payment_method_script_handles(): array {
		wp_register_script(
			'thems-payu-block',
			plugins_url( 'woocommerce/block.js', MAIN ),
			array( 'wc-blocks-registry', 'wc-settings', 'wp-element', 'wp-html-entities' ),
			VERSION,
			true
		);
		return array( 'thems-payu-block' );
	}

	/**
	 * Return the data that block.js reads.
	 */
	public function get_payment_method_data(): array {
		$gateways = array_filter( WC()->payment_gateways()->payment_gateways(), static fn( $one ): bool => $one instanceof Method_Gateway && 'yes' === $one->enabled );
		return array( 'choices' => array_map( static fn( Method_Gateway $one ): array => $one->describe_choice(), array_values( $gateways ) ) );
	}
}
