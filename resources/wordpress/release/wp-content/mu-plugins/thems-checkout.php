<?php

/*
Plugin Name: Checkout
Description: A cart that is sent twice makes one order, and the customer does not wait for email.
*/

namespace Thems\Checkout;

// After this, a lock counts as that of a killed request. If it only waits for a payment provider, WooCommerce has
// saved its order in the session by then, and reuses it.
const STALE_LOCK_S = 20;
const REPEAT_S = 60;  // for this long after an order, the same cart gets that order's confirmation
const LAST_ORDER = 'thems_last_order';  // in WooCommerce's session: [order ID, Unix time]

/** Return 'block' or 'classic' if this request places an order, otherwise "". */
function find_kind(): string
{
    if (($_SERVER['REQUEST_METHOD'] ?? '') !== 'POST') {
        return '';
    }
    if (preg_match('~/wc/store(/v\d+)?/checkout/?($|[?&])~i', urldecode($_SERVER['REQUEST_URI']))) {
        return strtoupper($_SERVER['HTTP_X_HTTP_METHOD_OVERRIDE'] ?? 'POST') === 'POST' ? 'block' : '';  // PUT is a draft
    }
    return ($_GET['wc-ajax'] ?? '') === 'checkout' || isset($_POST['woocommerce_checkout_place_order']) ? 'classic' : '';
}

/** Return the session ID that the request claims, or "". It only names a lock, so it need not be genuine. */
function find_session_id(): string
{
    $payload = explode('.', $_SERVER['HTTP_CART_TOKEN'] ?? '')[1] ?? '';
    $cookie = current(preg_grep('/^wp_woocommerce_session_/', array_keys($_COOKIE)));
    $id = json_decode(base64_decode(strtr($payload, '-_', '+/')), true)['user_id'] ?? $_COOKIE[$cookie] ?? '';
    return is_scalar($id) ? explode('|', (string) $id)[0] : '';
}

/**
 * Wait for the session's other checkout request, on any web server. Unlock after WooCommerce has saved the session.
 * On Galera, only a unique key gives mutual exclusion. A database error does not stop the checkout.
 */
function lock(string $session_id): void
{
    global $wpdb;
    [$name, $owner] = ['thems_checkout_' . md5($session_id), random_int(1, PHP_INT_MAX)];
    $insert = "INSERT IGNORE INTO $wpdb->options (option_name, option_value, autoload) "
        . "VALUES ('$name', CONCAT(UNIX_TIMESTAMP(), '.$owner'), 'no')";
    $delete = "DELETE FROM $wpdb->options WHERE option_name = '$name' AND option_value";
    $suppressed = $wpdb->suppress_errors();
    for ($until = time() + STALE_LOCK_S + 5; ($inserted = $wpdb->query($insert)) !== 1; usleep(100_000)) {
        if (time() > $until || ($inserted === false && !str_contains($wpdb->last_error, 'Deadlock'))) {
            break;
        }
        $wpdb->query("$delete < UNIX_TIMESTAMP() - " . STALE_LOCK_S);
    }
    $wpdb->suppress_errors($suppressed);
    add_action('shutdown', static fn() => $wpdb->query("$delete LIKE '%.$owner'"), PHP_INT_MAX - 1);
}

/** Return the order that this cart has just become. An unpaid one does not count: WooCommerce retries its payment. */
function find_last_order(\WC_Cart $cart): ?\WC_Order
{
    [$id, $placed_at] = WC()->session->get(LAST_ORDER) ?: [0, 0];
    // WooCommerce 11.0 reports "not enough stock" if it renews an order's reservation within the same second.
    time() <= $placed_at && sleep(1);
    $order = time() - $placed_at <= REPEAT_S ? wc_get_order($id) : null;
    $is_placed = $order && !$order->has_status(['checkout-draft', 'pending', 'failed', 'cancelled', 'refunded']);
    // Some gateways leave it to the confirmation page to empty the cart.
    return $is_placed && ($cart->is_empty() || $order->has_cart_hash($cart->get_cart_hash())) ? $order : null;
}

/** Answer a repeated classic checkout with the confirmation of its order. */
function confirm_classic(\WC_Order $order): never
{
    $url = $order->get_checkout_order_received_url();
    wp_doing_ajax() && wp_send_json(['result' => 'success', 'redirect' => $url, 'order_id' => $order->get_id()]);
    wp_safe_redirect($url);
    exit;
}

/** Make the Store API refuse a repeated checkout, and replace the refusal with the confirmation of its order. */
function confirm_block(\WC_Order $order): void
{
    add_action('woocommerce_store_api_cart_errors', static fn(\WP_Error $errors) => $errors->add('repeated', 'Already ordered.'));
    add_filter('rest_request_after_callbacks', static function (mixed $response) use ($order): mixed {
        if ($response instanceof \WP_REST_Response && in_array($response->get_status(), [400, 409], true)) {
            $url = $order->get_checkout_order_received_url();
            $response->set_status(200);
            $response->set_data([
                'order_id' => $order->get_id(), 'status' => $order->get_status(), 'order_key' => $order->get_order_key(),
                'order_number' => $order->get_order_number(), 'customer_id' => $order->get_customer_id(),
                'payment_result' => ['payment_status' => 'success', 'payment_details' => [], 'redirect_url' => $url],
            ]);
        }
        return $response;
    });
}

/**
 * Send the emails of these actions after the response. WooCommerce's "Deferred emails" would wait for the next
 * WP-Cron run, and in a traffic spike hold up all other scheduled actions. If a shop has turned them on, they stay.
 */
function defer_emails(array $actions): void
{
    $due = [];
    foreach ($actions as $action) {
        remove_action($action, ['WC_Emails', 'send_transactional_email']) && add_action(
            $action,
            static function (mixed ...$arguments) use (&$due, $action): void {
                $due[] = [$action, $arguments];
            },
            accepted_args: 10
        );
    }
    add_action('shutdown', static function () use (&$due): void {
        if ($due && function_exists('fastcgi_finish_request')) {
            session_write_close();  // the next page may need it
            fastcgi_finish_request();
        }
        while ([$action, $arguments] = array_shift($due)) {
            try {
                \WC_Emails::send_queued_transactional_email($action, $arguments);
            } catch (\Throwable $error) {
                error_log("The email for $action was not sent: {$error->getMessage()}");
            }
        }
    }, PHP_INT_MAX);
}

add_action('woocommerce_add_to_cart', static fn() => WC()->session?->set(LAST_ORDER, null));

(static function (string $kind): void {
    if (!$kind) {
        return;
    }
    ignore_user_abort(true);
    // Before WooCommerce reads the session, so that the second request sees what the first one has left.
    ($session_id = find_session_id()) && lock($session_id);

    $remember = static fn(mixed $order) => WC()->session->set(LAST_ORDER, [wc_get_order($order)->get_id(), time()]);
    add_action('woocommerce_checkout_order_processed', $remember);
    add_action('woocommerce_store_api_checkout_order_processed', $remember);
    add_action('woocommerce_cart_loaded_from_session', static function (\WC_Cart $cart) use ($kind): void {
        if (did_action('woocommerce_cart_loaded_from_session') === 1 && $order = find_last_order($cart)) {
            $kind === 'block' ? confirm_block($order) : confirm_classic($order);
        }
    });

    add_filter('woocommerce_email_actions', static function (array $actions): array {
        add_action('wp_loaded', static fn() => defer_emails($actions), PHP_INT_MIN);
        return $actions;
    }, PHP_INT_MAX);
})(find_kind());
