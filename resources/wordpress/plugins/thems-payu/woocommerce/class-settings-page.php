<?php
/**
 * The gateway's settings page.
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
	 * Return the field definitions for WooCommerce's Settings API.
	 */
	public static function fields(): array {
		return array(
			'enabled'        => array(
				'title'   => __( 'Enabled', 'thems-payu' ),
				'type'    => 'checkbox',
				'label'   => __( 'Buyers can pay through PayU', 'thems-payu' ),
				'default' => 'no',
			),
			'title'          => array(
				'title'   => __( 'Title at checkout', 'thems-payu' ),
				'type'    => 'safe_text',
				'default' => __( 'Pay online (PayU)', 'thems-payu' ),
			),
			'description'    => array(
				'title'   => __( 'Description at checkout', 'thems-payu' ),
				'type'    => 'textarea',
				'default' => __( 'Pay by card, bank transfer or phone on PayU\'s page, then return here.', 'thems-payu' ),
			),
			'mode'           => array(
				'title'       => __( 'Money', 'thems-payu' ),
				'type'        => 'select',
				'options'     => array(
					'sandbox' => __( 'Sandbox: no real payments', 'thems-payu' ),
					'live'    => __( 'Real money', 'thems-payu' ),
				),
				'default'     => 'sandbox',
				'description' => __( 'PayU\'s sandbox has its own points of sale.', 'thems-payu' ),
			),
			'points_of_sale' => array(
				'title'       => __( 'Points of sale', 'thems-payu' ),
				'type'        => 'points_of_sale',
				'default'     => array(),
				'description' => __( 'PayU\'s panel shows these details for each point of sale. Each accepts one currency. To remove one, clear its POS ID.', 'thems-payu' ),
			),
		);
	}

	/**
	 * Return the HTML table of points of sale, with an empty row for adding one.
	 *
	 * @param string $name   The form field's name.
	 * @param array  $data   The field definition.
	 * @param array  $stored The stored points of sale.
	 */
	public static function points_of_sale( string $name, array $data, array $stored ): string {
		$columns = array(
			'currency'      => __( 'Currency', 'thems-payu' ),
			'id'            => __( 'POS ID', 'thems-payu' ),
			'second_key'    => __( 'Second key (MD5)', 'thems-payu' ),
			'client_id'     => __( 'OAuth client_id', 'thems-payu' ),
			'client_secret' => __( 'OAuth client_secret', 'thems-payu' ),
		);
		$rows    = '';
		$number  = 0;
		foreach ( array_merge( array_values( $stored ), array( array( 'currency' => array() === $stored ? get_woocommerce_currency() : '' ) ) ) as $row ) {
			$cells = '';
			foreach ( $columns as $column => $title ) {
				$is_secret = in_array( $column, self::SECRETS, true );
				$cells    .= sprintf(
					'<td><input type="%s" name="%s" value="%s" placeholder="%s" aria-label="%s" autocomplete="new-password" style="width: 100%%"></td>',
					$is_secret ? 'password' : 'text',
					esc_attr( "{$name}[$number][$column]" ),
					esc_attr( $is_secret ? '' : $row[ $column ] ?? '' ),
					esc_attr( $is_secret && ! empty( $row[ $column ] ) ? __( 'stored', 'thems-payu' ) : '' ),
					esc_attr( $title )
				);
			}
			$rows .= "<tr>$cells</tr>";
			++$number;
		}
		return '<tr valign="top"><th scope="row" class="titledesc">' . esc_html( $data['title'] ) . '</th><td class="forminp">'
			. '<table class="widefat"><thead><tr><th>' . implode( '</th><th>', array_map( 'esc_html', $columns ) ) . "</th></tr></thead><tbody>$rows</tbody></table>"
			. '<p class="description">' . esc_html( $data['description'] ) . '</p>'
			. '<p>' . Connection_Test::button() . '</p></td></tr>';
	}

	/**
	 * Validate the submitted points of sale and return the rows to store.
	 *
	 * @param array $sent   The submitted rows.
	 * @param array $stored The stored rows.
	 * @throws \Exception If a row is incomplete or repeats a currency. WooCommerce shows it and keeps the stored rows.
	 */
	public static function read_points_of_sale( array $sent, array $stored ): array {
		$old  = array_column( $stored, null, 'id' );
		$rows = array();
		foreach ( $sent as $fields ) {
			$row = array();
			foreach ( array( 'currency', 'id', 'second_key', 'client_id', 'client_secret' ) as $column ) {
				$row[ $column ] = preg_replace( '/[^\w.-]/', '', (string) ( $fields[ $column ] ?? '' ) );
			}
			if ( '' === $row['id'] ) {
				continue;
			}
			foreach ( self::SECRETS as $secret ) {
				$row[ $secret ] = '' === $row[ $secret ] ? $old[ $row['id'] ][ $secret ] ?? '' : $row[ $secret ];
			}
			$row['currency'] = strtoupper( $row['currency'] );
			if ( ! ( new Point_Of_Sale( $row ) )->is_complete() || isset( $rows[ $row['currency'] ] ) ) {
				/* translators: %s: a POS ID. */
				throw new \Exception( sprintf( __( 'The point of sale %s was not saved: it needs a unique currency, a second key and a client_secret.', 'thems-payu' ), $row['id'] ) ); // phpcs:ignore WordPress.Security.EscapeOutput.ExceptionNotEscaped -- WooCommerce escapes it on output.
			}
			$rows[ $row['currency'] ] = $row;
		}
		return array_values( $rows );
	}
}
