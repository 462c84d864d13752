<?php
/**
 * Changes of orders that affect their payments.
 *
 * @package Thems\PayU
 */

namespace Thems\PayU;

defined( 'ABSPATH' ) || exit;

/**
 * Balances every order that a request has changed. That waits for the end of the request, because wp-admin saves an
 * order's status, items and total one after another. If the request dies first, reconciliation does it.
 */
final class Order_Watch {

	/**
	 * The changed orders, by ID.
	 *
	 * @var bool[]
	 */
	private static $changed = array();

	/**
	 * Register the WooCommerce hooks, for both kinds of order storage.
	 */
	public static function start(): void {
		foreach ( array( 'new', 'update', 'trash', 'untrash', 'delete' ) as $change ) {
			add_action( "woocommerce_{$change}_order", array( self::class, 'notice' ), 10, 2 );
		}
		foreach ( array( 'trashed_post', 'untrashed_post', 'before_delete_post' ) as $hook ) {
			add_action( $hook, array( self::class, 'notice_post' ) );
		}
		add_action( 'woocommerce_create_refund', static fn( $refund ) => self::notice( $refund->get_parent_id() ) );
		add_filter( 'woocommerce_pre_delete_order_refund', array( self::class, 'notice_deleted_refund' ), 10, 2 );
		add_filter( 'woocommerce_cancel_unpaid_order', array( self::class, 'may_be_cancelled' ), 10, 2 );
		add_action( 'shutdown', array( self::class, 'balance_all' ), 0 ); // Before the response is flushed.
	}

	/**
	 * Remember that an order has changed, unless this plugin changed it or PayU has nothing to do with it.
	 *
	 * @param int   $order_id The order.
	 * @param mixed $order    The order, if the hook passes it.
	 */
	public static function notice( $order_id, $order = null ): void {
		$order_id = (int) $order_id;
		if ( Lock::is_held( $order_id ) || isset( self::$changed[ $order_id ] ) ) {
			return;
		}
		if ( self::mark_due( $order_id ) || ( $order instanceof \WC_Order && Method_Gateway::is_ours( $order ) && $order->is_paid() ) ) {
			self::$changed[ $order_id ] = true;
		}
	}

	/**
	 * Notice an order or a refund that WordPress trashes, restores or deletes as a post.
	 *
	 * @param int $post_id The post.
	 */
	public static function notice_post( $post_id ): void {
		if ( in_array( get_post_type( $post_id ), array( 'shop_order', 'shop_order_refund' ), true ) ) {
			self::notice( 'shop_order' === get_post_type( $post_id ) ? $post_id : wp_get_post_parent_id( $post_id ) );
		}
	}

	/**
	 * Notice the order of a refund that is about to be deleted.
	 *
	 * @param mixed            $check  Another plugin's veto, which is passed on.
	 * @param \WC_Order_Refund $refund The refund.
	 * @return mixed
	 */
	public static function notice_deleted_refund( $check, $refund ) {
		self::notice( $refund->get_parent_id() );
		return $check;
	}

	/**
	 * Balance the changed orders.
	 */
	public static function balance_all(): void {
		list( $order_ids, self::$changed ) = array( array_keys( self::$changed ), array() );
		foreach ( $order_ids as $order_id ) {
			try {
				Settlement::balance( $order_id );
			} catch ( Failure $failure ) {
				Log::write( 'warning', "Order $order_id is left to reconciliation: " . $failure->getMessage() );
				self::mark_due( $order_id );
			}
		}
	}

	/**
	 * Whether WooCommerce may cancel an unpaid order that timed out. Not while a payment is in progress at PayU.
	 *
	 * @param bool      $may   WooCommerce's own decision.
	 * @param \WC_Order $order The order.
	 */
	public static function may_be_cancelled( $may, $order ): bool {
		foreach ( $may ? Payments::of_order( $order->get_id() ) : array() as $payment ) {
			try {
				$payment = $payment->is_open() && null !== Settings::for_payment( $payment ) ? Settlement::ask( $payment ) : $payment;
			} catch ( Failure $failure ) {
				return false; // The status is unknown; retry on the next run.
			}
			if ( $payment->get_kept() > 0 || ( $payment->is_open() && Payment::NEW_ONE !== $payment->status ) ) {
				return false;
			}
		}
		return (bool) $may;
	}

	/**
	 * Make an order's payments due for reconciliation. Return false if it has none. It never fails the order's save.
	 *
	 * @param int $order_id The order.
	 */
	private static function mark_due( int $order_id ): bool {
		try {
			return array() !== array_map( array( Payments::class, 'mark_due' ), Payments::of_order( $order_id ) );
		} catch ( Failure $failure ) {
			Log::write( 'warning', "The payments of order $order_id could not be marked as due: " . $failure->getMessage() );
			return true;
		}
	}
}
