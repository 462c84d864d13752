<?php
/**
 * The gateways' settings pages.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * The form fields. Keys and secrets are never sent to the browser; an empty field keeps the stored value.
 */
final class Settings_Page {

	private const SECRETS = array( 'second_key', 'client_secret' );

	/**
	 * Return the fields of one choice at checkout, for WooCommerce's Settings API.
	 */
	public static function list_method_fields(): array {
		return array(
			'enabled'          => array(
				'title'   => __( 'Enabled', 'thems-payu' ),
				'type'    => 'checkbox',
				'label'   => __( 'Offer this payment method', 'thems-payu' ),
				'default' => 'yes',
			),
			'title'            => array(
				'title'       => __( 'Title at checkout', 'thems-payu' ),
				'type'        => 'safe_text',
				'description' => __( 'Leave it empty for the standard name, in the buyer\'s language.', 'thems-payu' ),
			),
			'description'      => array(
				'title' => __( 'Description at checkout', 'thems-payu' ),
				'type'  => 'textarea',
			),
			'shipping_methods' => array(
				'title'       => __( 'Only with these shipping methods', 'thems-payu' ),
				'type'        => 'multiselect',
				'class'       => 'wc-enhanced-select',
				'options'     => self::list_shipping_methods(),
				'description' => __( 'Leave it empty for all.', 'thems-payu' ),
			),
		);
	}

	/**
	 * Return the fields of the main gateway.
	 */
	public static function list_main_fields(): array {
		$fields = array(
			'enabled'     => array(
				'title'   => __( 'Enabled', 'thems-payu' ),
				'type'    => 'checkbox',
				'label'   => __( 'Buyers can pay through PayU', 'thems-payu' ),
				'default' => 'no',
			),
			'mode'        => array(
				'title'   => __( 'Mode', 'thems-payu' ),
				'type'    => 'select',
				'options' => self::list_modes(),
				'default' => 'sandbox',
			),
			'offers_page' => array(
				'title'   => __( 'PayU\'s payment page', 'thems-payu' ),
				'type'    => 'checkbox',
				'label'   => __( 'Also offer a choice that leads to PayU\'s page with all methods. The settings below are for it.', 'thems-payu' ),
				'default' => 'yes',
			),
		) + self::list_method_fields();

		$fields['description']['default'] = __( 'Pay by BLIK, card, bank transfer or phone on PayU\'s page, then return here.', 'thems-payu' );
		return $fields;
	}

	/**
	 * Return the main gateway's fields with the points of sale after the mode.
	 *
	 * @param array $fields As from list_main_fields().
	 */
	public static function add_points_of_sale( array $fields ): array {
		$field = array(
			'title'       => __( 'Points of sale', 'thems-payu' ),
			'type'        => 'points_of_sale',
			'description' => __( 'PayU\'s panel shows these details for each point of sale. Each accepts one currency. To remove one, clear its POS ID.', 'thems-payu' ),
		);
		return array_slice( $fields, 0, 2 ) + array( 'points_of_sale' => $field ) + $fields;
	}

	/**
	 * Return the HTML table of points of sale, with an empty row for adding one.
	 *
	 * @param string $name The form field's name.
	 * @param array  $data The field definition.
	 */
	public static function render_points_of_sale( string $name, array $data ): string {
		$columns = array(
			'mode'          => __( 'Mode', 'thems-payu' ),
			'currency'      => __( 'Currency', 'thems-payu' ),
			'id'            => __( 'POS ID', 'thems-payu' ),
			'second_key'    => __( 'Second key (MD5)', 'thems-payu' ),
			'client_id'     => __( 'OAuth client_id', 'thems-payu' ),
			'client_secret' => __( 'OAuth client_secret', 'thems-payu' ),
		);
		$empty   = array(
			'mode'     => Settings::mode(),
			'currency' => get_woocommerce_currency(),
		);
		$rows    = '';
		foreach ( array_merge( Settings::list_rows(), array( $empty ) ) as $number => $row ) {
			$render = static fn( string $column, string $title ): string => self::render_input( "{$name}[$number][$column]", $column, $title, (string) ( $row[ $column ] ?? '' ) );
			$rows  .= '<tr><td style="padding: 8px 4px">' . implode( '</td><td style="padding: 8px 4px">', array_map( $render, array_keys( $columns ), $columns ) ) . '</td></tr>';
			if ( isset( $row['id'] ) && Settings::is_retired( new Point_Of_Sale( $row ) ) ) {
				$rows .= '<tr><td colspan="6" style="padding: 0 4px 8px">' . esc_html__( 'Retired: a later row takes the new payments in this currency. Keep this one for refunds.', 'thems-payu' ) . '</td></tr>';
			}
		}
		$th = '<th style="padding: 8px 4px; width: auto">';
		return '<tr valign="top"><th scope="row" class="titledesc">' . esc_html( $data['title'] ) . '</th><td class="forminp">'
			. "<table class=\"widefat\"><thead><tr>$th" . implode( "</th>$th", array_map( 'esc_html', $columns ) ) . "</th></tr></thead><tbody>$rows</tbody></table>"
			. '<p class="description">' . esc_html( $data['description'] ) . '</p>'
			. '<p>' . Connection_Test::button() . '</p></td></tr>';
	}

	/**
	 * Validate the submitted points of sale and return the rows to store.
	 *
	 * @param array $sent The submitted rows.
	 * @throws \Exception If a row is incomplete or has a wrong currency. WooCommerce shows it and keeps the stored rows.
	 */
	public static function read_points_of_sale( array $sent ): array {
		$rows = array();
		foreach ( $sent as $number => $fields ) {
			$row = array( 'mode' => 'live' === ( $fields['mode'] ?? Settings::mode() ) ? 'live' : 'sandbox' );
			foreach ( array( 'currency', 'id', 'second_key', 'client_id', 'client_secret' ) as $column ) {
				$row[ $column ] = preg_replace( '/[^\w.-]/', '', (string) ( $fields[ $column ] ?? '' ) );
			}
			if ( '' === $row['id'] ) {
				continue;
			}
			$stored = Settings::list_rows()[ $number ] ?? array();
			foreach ( self::SECRETS as $secret ) {
				$row[ $secret ] = '' === $row[ $secret ] ? $stored[ $secret ] ?? '' : $row[ $secret ];
			}
			$row['currency'] = strtoupper( $row['currency'] );
			$mistake         = self::check_currency( $row['currency'] );
			if ( isset( $rows[ $row['mode'] . $row['id'] ] ) ) {
				$mistake = __( 'Another one has the same POS ID and mode.', 'thems-payu' );
			} elseif ( '' === $row['second_key'] || '' === $row['client_secret'] ) {
				$mistake = __( 'It needs a second key and a client_secret.', 'thems-payu' );
			}
			if ( '' !== $mistake ) {
				/* translators: 1: a POS ID, 2: the reason. */
				throw new \Exception( sprintf( __( 'The point of sale %1$s was not saved. %2$s', 'thems-payu' ), $row['id'], $mistake ) ); // phpcs:ignore WordPress.Security.EscapeOutput.ExceptionNotEscaped -- WooCommerce escapes it on output.
			}
			$rows[ $row['mode'] . $row['id'] ] = $row;
		}
		return array_values( $rows );
	}

	/**
	 * Return why a currency cannot be used; empty if it can.
	 *
	 * @param string $currency The code as it was typed.
	 */
	public static function check_currency( string $currency ): string {
		if ( ! isset( get_woocommerce_currencies()[ $currency ] ) ) {
			/* translators: %s: what the owner has typed. */
			return sprintf( __( '"%s" is not a currency code. Expected one such as PLN, RON or EUR.', 'thems-payu' ), $currency );
		}
		/* translators: %s: a currency. */
		return Money::is_supported( $currency ) ? '' : sprintf( __( '%s is not offered, because PayU\'s documents disagree about its unit.', 'thems-payu' ), $currency );
	}

	/**
	 * Return the names of the modes.
	 */
	public static function list_modes(): array {
		return array(
			'sandbox' => __( 'Sandbox', 'thems-payu' ),
			'live'    => __( 'Live', 'thems-payu' ),
		);
	}

	/**
	 * Return the HTML of one cell's input.
	 *
	 * @param string $name   The form field's name.
	 * @param string $column The column's key.
	 * @param string $title  The column's title.
	 * @param string $value  The stored value.
	 */
	private static function render_input( string $name, string $column, string $title, string $value ): string {
		$common = sprintf( 'name="%s" aria-label="%s"', esc_attr( $name ), esc_attr( $title ) );
		if ( 'mode' === $column ) {
			$option = static fn( string $mode, string $label ): string => "<option value=\"$mode\"" . selected( $mode, $value, false ) . '>' . esc_html( $label ) . '</option>';
			return "<select $common style=\"width: auto\">" . implode( '', array_map( $option, array_keys( self::list_modes() ), self::list_modes() ) ) . '</select>';
		}
		$is_secret = in_array( $column, self::SECRETS, true );
		return sprintf(
			'<input type="%s" %s value="%s" placeholder="%s" autocomplete="new-password" style="width: 100%%">',
			$is_secret ? 'password' : 'text',
			$common,
			esc_attr( $is_secret ? '' : $value ),
			esc_attr( $is_secret && '' !== $value ? __( 'stored', 'thems-payu' ) : '' )
		);
	}

	/**
	 * Return the names of the shipping methods and of their instances in each zone, by ID. Buyers' requests skip this.
	 */
	private static function list_shipping_methods(): array {
		static $names = array();
		// phpcs:ignore WordPress.Security.NonceVerification -- It only saves queries.
		$is_needed = ( isset( $_GET['section'] ) && is_admin() ) || false !== strpos( $GLOBALS['wp']->query_vars['rest_route'] ?? '', '/payment_gateways' );
		if ( $is_needed && array() === $names ) {
			foreach ( WC()->shipping()->get_shipping_methods() as $method ) {
				$names[ $method->id ] = $method->get_method_title();
			}
			foreach ( array_merge( array_keys( \WC_Shipping_Zones::get_zones() ), array( 0 ) ) as $zone_id ) {
				$zone = new \WC_Shipping_Zone( $zone_id );
				foreach ( $zone->get_shipping_methods() as $method ) {
					$names[ $method->get_rate_id() ] = $zone->get_zone_name() . ': ' . $method->get_title();
				}
			}
		}
		return $names;
	}
}
