<?php

// A guest keeps WooCommerce's session cookie for two days after the cart was emptied, and it bypasses the page cache.
// While the session changes no page, its cookie gets a name that the caches ignore. PHP sees it under its own name.

namespace Thems\PageCache;

const SESSION_COOKIE = 'wp_woocommerce_session_';
const PARKED = 'idle_wc_session_';  // WooCommerce drops a Set-Cookie whose name contains that of a later one
// What WooCommerce keeps in a session that only the cart and the checkout read. Any other value may change pages.
const CHECKOUT_KEYS = '/^(customer|cart_totals|(removed_cart_contents|coupon_discount(_tax)?_totals|order_awaiting_payment|stock_holding_orders)'
    . '|chosen_(shipping_methods|payment_method)|previous_shipping_methods|shipping_(for_package_.+|method_counts)|store_api_.+|thems_last_order)$/';

/** Return the name of the session cookie that the request has, under either name; "" if there is none. */
function find_session_cookie(): string
{
    return (string) current(preg_grep('/^' . SESSION_COOKIE . '[0-9a-f]{32}$/', array_map('strval', array_keys($_COOKIE))));
}

/** Set a session cookie, or delete it with the value "". The second field of the value is when it expires. */
function send_cookie(string $name, string $value): void
{
    $expires = (int) (explode('|', $value)[1] ?? 1);
    setcookie($name, $value, $expires, COOKIEPATH ?: '/', (string) COOKIE_DOMAIN, str_starts_with(WP_HOME, 'https:'), true);
}

/** Return whether a guest sees the same pages as a visitor without a session. */
function is_idle(): bool
{
    $shop = function_exists('WC') ? WC() : null;
    if (!$shop?->session instanceof \WC_Session_Handler || !$shop->cart || !$shop->customer || is_user_logged_in() || is_geolocated()) {
        return false;
    }
    // The session as it will be saved. WooCommerce has no getter for that.
    $filled = array_filter((fn(): array => $this->_data)->call($shop->session), static fn(mixed $value) => maybe_unserialize($value));
    $is_loaded = did_action('woocommerce_load_cart_from_session') && $shop->cart->is_empty();
    return $is_loaded && !preg_grep(CHECKOUT_KEYS, array_keys($filled), PREG_GREP_INVERT) && has_default_prices($shop->customer);
}

/** Return whether a customer has the country, and the tax rates, of a visitor who has given no address. */
function has_default_prices(\WC_Customer $customer): bool
{
    $default = wc_get_customer_default_location();
    $countries = array_filter([$customer->get_billing_country(), $customer->get_shipping_country()]);
    if (array_diff($countries, [$default['country']]) || $customer->get_is_vat_exempt()) {
        return false;
    }
    $anonymous = new \WC_Customer();
    $anonymous->set_billing_location($default['country'], $default['state']);
    $anonymous->set_shipping_location($default['country'], $default['state']);
    $differs = static fn(string $class): bool => \WC_Tax::get_rates($class, $customer) != \WC_Tax::get_rates($class, $anonymous);
    return !wc_tax_enabled() || !array_filter(['', ...\WC_Tax::get_tax_class_slugs()], $differs);
}

/** Rename the cookie of an idle session. It runs just before the headers leave. */
function park_idle_session(): void
{
    $name = find_session_cookie();
    if ($name && defined('WP_CACHE') && WP_CACHE && did_action('wp_loaded') && is_idle()) {
        $sent = preg_grep('/^set-cookie: ' . $name . '=/i', headers_list());  // WooCommerce may have renewed or deleted it
        $value = $sent ? urldecode(strtok(explode('=', end($sent), 2)[1], ';')) : wp_unslash($_COOKIE[$name]);
        send_cookie(str_replace(SESSION_COOKIE, PARKED, $name), is_string($value) && str_contains($value, '|') ? $value : '');
        send_cookie($name, '');
    }
}

/** WooCommerce binds its nonces to the session. A form from a cached page has that of a visitor without one: user 0. */
function accept_shared_nonce(mixed $user, mixed $action = ''): mixed
{
    static $is_checking = false;
    if ($is_checking || !is_string($action) || !str_starts_with($action, 'woocommerce')) {
        return $is_checking ? 0 : $user;
    }
    $is_checking = true;
    $sent = preg_grep('/^[0-9a-f]{10}$/', array_filter($_POST + $_GET, 'is_string'));
    $is_shared = array_filter($sent, static fn(string $nonce) => wp_verify_nonce($nonce, $action));
    $is_checking = false;
    return $is_shared ? 0 : $user;
}

// Each request first restores the name. If it ends unexpectedly, the visitor bypasses the cache.
foreach (preg_grep('/^' . PARKED . '[0-9a-f]{32}$/', array_map('strval', array_keys($_COOKIE))) as $thems_parked) {
    $thems_name = str_replace(PARKED, SESSION_COOKIE, $thems_parked);
    $thems_value = isset($_COOKIE[$thems_name]) || !is_string($_COOKIE[$thems_parked]) ? '' : $_COOKIE[$thems_parked];
    $thems_value && $_COOKIE[$thems_name] = $thems_value;
    add_action('plugins_loaded', static function () use ($thems_parked, $thems_name, $thems_value): void {
        send_cookie($thems_parked, '');
        $thems_value && send_cookie($thems_name, $thems_value);
    }, PHP_INT_MIN);
    $thems_value && add_filter('nonce_user_logged_out', accept_shared_nonce(...), PHP_INT_MAX, 2);
}
unset($thems_parked, $thems_name, $thems_value);
