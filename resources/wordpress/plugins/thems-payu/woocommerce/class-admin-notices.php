<?php
/**
 * Admin notices for shop staff.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Shows payments that need manual review, and warns about the sandbox and when notifications are not arriving.
 */
final class Admin_Notices {

	private const ACTION = 'thems_payu_done';

	/**
	 * The option with the IDs of removed points of sale that still had payments.
	 */
	private const REMOVED = 'thems_payu_removed';

	/**
	 * How many payments are shown unfolded. A restore can flag dozens, which would fill every page of wp-admin.
	 */
	private const UNFOLDED = 3;

	/**
	 * Register the hooks.
	 */
	public static function start(): void {
		add_action( 'update_option_' . Settings::OPTION, array( self::class, 'remember_removed' ) );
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
		if ( 'live' !== Settings::mode() && 'yes' === ( Settings::all()['enabled'] ?? '' ) ) {
			printf(
				'<div class="notice notice-warning"><p><a href="%s">%s</a></p></div>',
				esc_url( Gateway::settings_url() ),
				esc_html__( 'PayU is in sandbox mode: anyone can order without paying. Do not ship orders that are marked [TEST].', 'thems-payu' )
			);
		}
		self::show_removed();
		try {
			self::show_problems( Payments::with_problems() );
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
	 * Remember the points of sale that a change of the settings has removed, if they have recent payments.
	 *
	 * @param mixed $old The settings before the change.
	 */
	public static function remember_removed( $old ): void {
		$before  = array_merge( array_column( (array) ( $old['points_of_sale'] ?? array() ), 'id' ), get_option( self::REMOVED, array() ) );
		$removed = array_diff( array_unique( $before ), array_column( Settings::points_of_sale(), 'id' ) );
		update_option( self::REMOVED, array_values( array_filter( $removed, array( Payments::class, 'has_recent' ) ) ) );
	}

	/**
	 * Show one notice for all payments of removed points of sale.
	 */
	private static function show_removed(): void {
		$removed = implode( ', ', get_option( self::REMOVED, array() ) );
		if ( '' !== $removed ) {
			printf(
				'<div class="notice notice-error"><p>%s</p><p><a class="button" href="%s">%s</a></p></div>',
				/* translators: %s: a POS ID. */
				esc_html( sprintf( __( 'The PayU point of sale %s is no longer in the settings. Its orders cannot be refunded here, and do not show refunds from PayU\'s panel. Add it again.', 'thems-payu' ), $removed ) ),
				esc_url( wp_nonce_url( admin_url( 'admin-post.php?action=' . self::ACTION ), self::ACTION . '0' ) ),
				esc_html__( 'Done', 'thems-payu' )
			);
		}
	}

	/**
	 * Show a notice for each of the newest payments that need manual review, and one that unfolds to the rest.
	 *
	 * @param Payment[] $payments The payments, newest first.
	 */
	private static function show_problems( array $payments ): void {
		$problems = array_map( array( self::class, 'render_problem' ), $payments );
		$folded   = implode( '', array_splice( $problems, self::UNFOLDED ) );
		if ( '' !== $folded ) {
			$problems[] = '<details><summary style="cursor:pointer;padding:.5em 0"><strong>' . esc_html__( 'More PayU payments need manual review.', 'thems-payu' ) . "</strong></summary>$folded</details>";
		}
		foreach ( $problems as $problem ) {
			printf( '<div class="notice notice-error">%s</div>', $problem ); // phpcs:ignore WordPress.Security.EscapeOutput -- render_problem() escapes.
		}
	}

	/**
	 * Return the HTML of a payment's problem, with its buttons.
	 *
	 * @param Payment $payment The payment.
	 */
	private static function render_problem( Payment $payment ): string {
		$order   = wc_get_order( $payment->order_id );
		$name    = $order instanceof \WC_Order ? $order->get_order_number() : (string) ( $payment->order_id % Payments::WITHOUT_ORDER );
		$buttons = self::render_button( $payment, 'done', __( 'Done', 'thems-payu' ) );
		if ( in_array( $payment->problem, Problems::REFUNDABLE, true ) ) {
			/* translators: %s: an amount with its currency. */
			$buttons = self::render_button( $payment, 'pay-back', sprintf( __( 'Pay %s back', 'thems-payu' ), Money::format( $payment->problem_units, $payment->currency ) ) ) . $buttons;
		}
		return sprintf(
			'<p><strong><a%s>%s</a></strong> %s %s</p><p>%s</p>',
			$order instanceof \WC_Order ? ' href="' . esc_url( $order->get_edit_order_url() ) . '"' : '',
			/* translators: %s: the order's number. */
			esc_html( ( $payment->is_test() ? '[TEST] ' : '' ) . sprintf( __( 'Order %s:', 'thems-payu' ), $name ) ),
			esc_html( Problems::describe( $payment ) ),
			esc_html( '' === $payment->payu_id ? '' : "(PayU: $payment->payu_id)" ),
			$buttons
		);
	}

	/**
	 * Return the HTML of a button. It is valid only for the problem and the amount that the notice shows.
	 *
	 * @param Payment $payment The flagged payment.
	 * @param string  $choice  `done` or `pay-back`.
	 * @param string  $label   Its text.
	 */
	private static function render_button( Payment $payment, string $choice, string $label ): string {
		$query = 'action=' . self::ACTION . "&payment=$payment->id&choice=$choice&problem=$payment->problem&units=$payment->problem_units";
		return sprintf(
			'<a class="button" href="%s"%s>%s</a> ',
			esc_url( wp_nonce_url( admin_url( "admin-post.php?$query" ), self::ACTION . $payment->id ) ),
			'done' === $choice ? '' : ' onclick="return confirm(this.textContent + \'?\')"',
			esc_html( $label )
		);
	}

	/**
	 * Handle a notice's buttons.
	 */
	public static function finish(): void {
		$id = absint( $_GET['payment'] ?? 0 );
		check_admin_referer( self::ACTION . $id );
		if ( ! current_user_can( 'edit_shop_orders' ) ) {
			wp_die( esc_html__( 'Only users who manage orders can do this.', 'thems-payu' ), '', array( 'response' => 403 ) );
		}
		$payment = Payments::find( 'id', $id );
		$units   = absint( $_GET['units'] ?? 0 );
		$result  = true;
		if ( 0 === $id ) {
			update_option( self::REMOVED, array() );
		} elseif ( null !== $payment && 'pay-back' === sanitize_key( $_GET['choice'] ?? '' ) ) {
			$result = Refunds::pay_back( $payment, $units );
			Log::write( 'info', 'User ' . get_current_user_id() . " asked to pay back $units hundredths of payment $payment->reference." );
		} elseif ( null !== $payment && sanitize_key( $_GET['problem'] ?? '' ) === $payment->problem && $units === $payment->problem_units ) {
			self::dismiss( $payment );
		}
		if ( is_wp_error( $result ) ) {
			wp_die( esc_html( $result->get_error_message() ), '', array( 'back_link' => true ) );
		}
		wp_safe_redirect( wp_get_referer() ? wp_get_referer() : admin_url() );
		exit;
	}

	/**
	 * Hide a payment's problem until it changes, and note who did that. A refund then counts as paid another way.
	 *
	 * @param Payment $payment The flagged payment.
	 */
	private static function dismiss( Payment $payment ): void {
		Payments::change(
			$payment,
			array(
				'problem'      => '',
				'dismissed'    => Problems::REFUND === $payment->problem ? '' : "$payment->problem $payment->problem_units",
				'paid_outside' => $payment->paid_outside + ( Problems::REFUND === $payment->problem ? $payment->problem_units : 0 ),
				'unsure'       => (int) ( $payment->is_unsure && Problems::CAPTURE_UNKNOWN !== $payment->problem ),
			)
		);
		/* translators: 1: a user's name, 2: the text of a notice. */
		Woo_Orders::add_note( $payment, sprintf( __( '%1$s marked this as done: %2$s', 'thems-payu' ), wp_get_current_user()->display_name, Problems::describe( $payment ) ) );
	}
}
