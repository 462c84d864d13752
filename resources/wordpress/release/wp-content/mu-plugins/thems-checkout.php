<?php

/*
Plugin Name: Checkout
Description: A cart that is sent twice makes one order, and the customer does not wait for email.
*/

namespace Thems\Checkout;

const WAIT_S = 25;  // for the same customer's other checkout request
const STALE_LOCK_S = 120;  // PHP-FPM ends a request after 110 s, so an older lock is that of a killed one
const REPEAT_S = 60;  // for this long after an order, the same cart gets the same answer
const LAST_ORDER = 'thems_last_order';  // in WooCommerce's session: [order ID, Unix time, the next page's URL]
const AFTER_SESSION = 21;  // WooCommerce saves the session at shutdown, with priority 20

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
 * Wait for the session's other checkout request, on any web server. End with a 409 if that takes too long.
 * On Galera, only a unique key gives mutual exclusion. A database error does not stop the checkout.
 */
function lock(string $session_id): void
{
    global $wpdb;
    $name = 'thems_checkout_' . md5($session_id);
    $insert = "INSERT IGNORE INTO $wpdb->options (option_name, option_value, autoload) VALUES ('$name', UNIX_TIMESTAMP(), 'no')";
    $delete = "DELETE FROM $wpdb->options WHERE option_name = '$name'";
    $suppressed = $wpdb->suppress_errors();
    $is_held = static fn(int|bool $inserted): bool => $inserted === 0 || str_contains($wpdb->last_error, 'Deadlock');
    for ($until = time() + WAIT_S; $is_held($wpdb->query($insert)); usleep(100_000)) {
        time() > $until && wp_die('Your order is still being processed. Please check your email before you try again.', 409);
        $wpdb->query("$delete AND option_value < UNIX_TIMESTAMP() - " . STALE_LOCK_S);
    }
    $wpdb->suppress_errors($suppressed);
    add_action('shutdown', static fn() => $wpdb->query($delete), AFTER_SESSION);
}

/** Note an order and the page that follows it. `$session_id` is that of the request. */
function remember(string $session_id, mixed $order, string $url = ''): void
{
    $order = wc_get_order($order);
    $last = [$order->get_id(), time(), $url ?: $order->get_checkout_order_received_url()];
    WC()->session->set(LAST_ORDER, $last);
    // A new account gets a new session, but a repeated request still has the guest's cookie.
    if ($session_id !== '' && $session_id !== (string) WC()->session->get_customer_id() && did_action('woocommerce_created_customer')) {
        set_transient(LAST_ORDER . md5($session_id), $last, REPEAT_S);
    }
}

/** Return [order, URL] if this cart has just become an order. WooCommerce itself retries a pending or failed one. */
function find_last_order(\WC_Cart $cart): ?array
{
    [$id, $placed_at, $url] = WC()->session->get(LAST_ORDER)
        ?: ($cart->is_empty() ? get_transient(LAST_ORDER . md5(WC()->session->get_customer_id())) : null) ?: [0, 0, ''];
    // WooCommerce 11.0 reports "not enough stock" if it renews an order's reservation within the same second.
    time() <= $placed_at && sleep(1);
    $order = time() - $placed_at <= REPEAT_S ? wc_get_order($id) : null;
    $is_placed = $order && !$order->has_status(['checkout-draft', 'pending', 'failed', 'cancelled', 'refunded']);
    // Some gateways leave it to the confirmation page to empty the cart.
    return $is_placed && ($cart->is_empty() || $order->has_cart_hash($cart->get_cart_hash())) ? [$order, $url] : null;
}

/** Answer a repeated classic checkout as the first one was answered. */
function confirm_classic(\WC_Order $order, string $url): never
{
    wp_doing_ajax() && wp_send_json(['result' => 'success', 'redirect' => $url, 'order_id' => $order->get_id()]);
    wp_redirect($url);
    exit;
}

/** Make the Store API refuse a repeated checkout, and replace the refusal with the first one's answer. */
function confirm_block(\WC_Order $order, string $url): void
{
    add_action('woocommerce_store_api_cart_errors', static fn(\WP_Error $errors) => $errors->add('repeated', 'Already ordered.'));
    add_filter('rest_request_after_callbacks', static function (mixed $response) use ($order, $url): mixed {
        if ($response instanceof \WP_REST_Response && in_array($response->get_status(), [400, 409], true)) {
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
    }, AFTER_SESSION);
}

/** Call `$remember` with the order when it exists, and again with the URL that its payment leads to. */
function watch_order(\Closure $remember): void
{
    add_action('woocommerce_checkout_order_processed', $remember);
    add_action('woocommerce_store_api_checkout_order_processed', $remember);
    add_filter('woocommerce_payment_successful_result', static function (mixed $result, mixed $order) use ($remember): mixed {
        $remember($order, (string) ($result['redirect'] ?? ''));
        return $result;
    }, PHP_INT_MAX, 2);
    add_action('woocommerce_rest_checkout_process_payment_with_context', static fn(object $context, object $result) =>
        $remember($context->order, (string) $result->redirect_url), PHP_INT_MAX, 2);
}

foreach (['add_to_cart', 'ordered_again', 'cart_item_restored'] as $thems_event) {  // a new order begins
    add_action("woocommerce_$thems_event", static fn() => WC()->session?->set(LAST_ORDER, null));
}

(static function (string $kind): void {
    if (!$kind) {
        return;
    }
    ignore_user_abort(true);
    // Before WooCommerce reads the session, so that the second request sees what the first one has left.
    ($session_id = find_session_id()) && lock($session_id);
    watch_order(static fn(mixed $order, string $url = '') => remember($session_id, $order, $url));
    add_action('woocommerce_cart_loaded_from_session', static function (\WC_Cart $cart) use ($kind): void {
        if (did_action('woocommerce_cart_loaded_from_session') === 1 && $last = find_last_order($cart)) {
            $kind === 'block' ? confirm_block(...$last) : confirm_classic(...$last);
        }
    });
    add_filter('woocommerce_email_actions', static function (array $actions): array {
        add_action('wp_loaded', static fn() =>
            apply_filters('woocommerce_defer_transactional_emails', true) && defer_emails($actions), PHP_INT_MIN);
        return $actions;
    }, PHP_INT_MAX);
})(find_kind());
