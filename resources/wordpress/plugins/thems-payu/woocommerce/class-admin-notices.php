<?php
/**
 * Admin notices for shop staff.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Shows payments that need manual review, and warns when notifications are not arriving.
 */
final class Admin_Notices {

	private const ACTION = 'thems_payu_done';

	/**
	 * Register the admin hooks.
	 */
	public static function start(): void {
		add_action( 'admin_notices', array( self::class, 'show' ) );
		add_action( 'admin_post_' . self::ACTION, array( self::class, 'finish' ) );
	}

	/**
	 * Show the notices to users who can edit orders.
	 */
	public static function show(): void {
		if ( ! current_user_can( 'edit_shop_orders' ) ) {
			return;
		}
		try {
			foreach ( Payments::with_problems() as $payment ) {
				self::show_problem( $payment );
			}
			if ( Payments::are_notifications_missing() ) {
				/* translators: %s: a link to the settings. */
				$words = __( 'PayU\'s notifications do not reach this shop. Payments are still detected, but up to a few minutes later. The notification URL may be blocked, or the second key is wrong: %s', 'thems-payu' );
				$link  = '<a href="' . esc_url( Gateway::settings_url() ) . '">' . esc_html__( 'test the connection', 'thems-payu' ) . '</a>';
				printf( '<div class="notice notice-warning"><p>%s</p></div>', sprintf( esc_html( $words ), $link ) ); // phpcs:ignore WordPress.Security.EscapeOutput -- Both are escaped.
			}
		} catch ( Failure $failure ) {
			Log::write( 'warning', $failure->getMessage() );
		}
	}

	/**
	 * Show the notice for a payment that needs manual review.
	 *
	 * @param Payment $payment The payment.
	 */
	private static function show_problem( Payment $payment ): void {
		$order = wc_get_order( $payment->order_id );
		$name  = $order instanceof \WC_Order ? $order->get_order_number() : (string) $payment->order_id;
		$done  = wp_nonce_url( admin_url( 'admin-post.php?action=' . self::ACTION . "&payment=$payment->id" ), self::ACTION . $payment->id );
		printf(
			'<div class="notice notice-error"><p><strong><a href="%s">%s</a></strong> %s (PayU: %s) <a class="button" href="%s">%s</a></p></div>',
			esc_url( $order instanceof \WC_Order ? $order->get_edit_order_url() : '' ),
			/* translators: %s: the order's number. */
			esc_html( sprintf( __( 'Order %s:', 'thems-payu' ), $name ) ),
			esc_html( Problems::in_words( $payment->problem, $payment ) ),
			esc_html( $payment->payu_id ),
			esc_url( $done ),
			esc_html__( 'Done', 'thems-payu' )
		);
	}

	/**
	 * Mark a payment's problem as resolved. Handles the "Done" button.
	 */
	public static function finish(): void {
		$id = absint( $_GET['payment'] ?? 0 );
		check_admin_referer( self::ACTION . $id );
		if ( ! current_user_can( 'edit_shop_orders' ) ) {
			wp_die( esc_html__( 'Only users who manage orders can do this.', 'thems-payu' ), '', array( 'response' => 403 ) );
		}
		$payment = Payments::find( 'id', $id );
		if ( null !== $payment ) {
			Payments::change( $payment, array( 'problem' => '' ) );
			Log::write( 'info', "Payment $payment->reference was marked as resolved by user " . get_current_user_id() . '.' );
		}
		wp_safe_redirect( wp_get_referer() ? wp_get_referer() : admin_url() );
		exit;
	}
}
