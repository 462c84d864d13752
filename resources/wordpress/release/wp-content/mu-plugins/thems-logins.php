<?php

/*
Plugin Name: Login protection
Description: Throttles password guesses per account. With the plugin Two Factor, staff need a second factor.
*/

// A browser that has logged in before has a device cookie and its own allowance, so strangers cannot use up the owner's.
// A new browser gets one by resetting the password. See OWASP, "Slow Down Online Guessing Attacks with Device Cookies".

namespace Thems\Logins;

const MAX_FAILURES = 10;
const MAX_ACCOUNTS = 5;  // of one browser
const WINDOW_S = 900;
const COOKIE = 'known_device';  // without a prefix that bypasses the page cache
const THROTTLED = 'too_many_attempts';

/** Sign a browser's ID. A new password ends it: each login with a stolen one could have fetched another allowance. */
function sign(int $user, string $device): string
{
    return "$device." . hash_hmac('sha256', "device $device of $user " . (new \WP_User($user))->user_pass, wp_salt());
}

function trust_device(int $user): void
{
    if (!headers_sent() && find_device($user) === '') {
        $options = ['expires' => time() + YEAR_IN_SECONDS, 'path' => '/', 'secure' => is_ssl(), 'httponly' => true, 'samesite' => 'Lax'];
        $signed = [sign($user, bin2hex(random_bytes(8))), ...read_devices()];
        setcookie(COOKIE, implode('-', array_slice($signed, 0, MAX_ACCOUNTS)), $options);
    }
}

/** Return the signed IDs in the cookie: one for each account that has used this browser. */
function read_devices(): array
{
    return array_slice(array_filter(explode('-', is_string($_COOKIE[COOKIE] ?? null) ? $_COOKIE[COOKIE] : '')), 0, MAX_ACCOUNTS);
}

/** Return the ID of this browser if the account knows it, or ''. */
function find_device(int $user): string
{
    foreach (read_devices() as $signed) {
        if (hash_equals(sign($user, $device = explode('.', $signed)[0]), $signed)) {
            return $device;
        }
    }
    return '';
}

/** Return the name of the transient that counts the failures of this browser, or of all unknown ones, in this window. */
function name_counter(int $user): string
{
    return sprintf('thems_logins_%d_%s_%d', $user, find_device($user), time() / WINDOW_S);
}

/** Count an attempt, or return false if the counter is full. One statement does both, so parallel guesses cannot overshoot. */
function count_attempt(string $counter): bool
{
    global $wpdb;
    $insert = "INSERT INTO $wpdb->options (option_name, option_value, autoload) VALUES (%s, %d, 'no') ON DUPLICATE KEY UPDATE option_value";
    $rows = $wpdb->query($wpdb->prepare("$insert = LEAST(option_value + 1, %d)", "_transient_$counter", 1, MAX_FAILURES));
    if ($rows === 1) {  // MySQL counts 1 for a new row, 2 for a changed one, and 0 otherwise
        $wpdb->query($wpdb->prepare("$insert = option_value", "_transient_timeout_$counter", time() + WINDOW_S));
    }
    return $rows !== 0;
}

// An attempt counts before its password is checked. WordPress checks twice if the username is the email address.
add_filter('wp_authenticate_user', static function (mixed $user): mixed {
    if (!$user instanceof \WP_User || isset($GLOBALS['thems_attempts'][$user->ID])) {
        return $user;
    }
    if (count_attempt($counter = name_counter($user->ID))) {
        $GLOBALS['thems_attempts'][$user->ID] = $counter;
        return $user;
    }
    return new \WP_Error(THROTTLED, sprintf(
        '%s <a href="%s">%s</a>',
        esc_html('Too many wrong passwords were tried for this account. Wait 15 minutes, use a browser in which you have logged in before, or set a new password.'),
        esc_url(wp_lostpassword_url()),
        esc_html__('Lost your password?')
    ));
}, PHP_INT_MAX);

add_action('wp_login_failed', static fn() => $GLOBALS['thems_attempts'] = []);

// The right password takes its attempt back.
add_filter('check_password', static function (mixed $is_right, mixed $password = '', mixed $hash = '', mixed $user = 0): mixed {
    global $wpdb;
    if ($is_right && $counter = $GLOBALS['thems_attempts'][(int) $user] ?? '') {
        unset($GLOBALS['thems_attempts'][(int) $user]);
        $wpdb->query($wpdb->prepare("UPDATE $wpdb->options SET option_value = option_value - 1 WHERE option_name = %s", "_transient_$counter"));
    }
    return $is_right;
}, PHP_INT_MAX, 4);

// WordPress sets its cookie at a login, and again when users change their own password.
add_action('set_logged_in_cookie', static fn(mixed $cookie, mixed $expire = 0, mixed $expiration = 0, mixed $user = 0) => trust_device((int) $user), 10, 4);
add_action('password_reset', static fn() =>
    add_action('wp_set_password', static fn(mixed $password, mixed $user = 0) => trust_device((int) $user), 10, 2));
add_action('after_password_reset', static fn(mixed $user) => trust_device((int) ($user->ID ?? 0)));  // before WordPress 6.2

// WooCommerce's login form names the next page in `redirect`. Two Factor 0.17.0 reads only `redirect_to`.
add_filter('woocommerce_login_credentials', static function (mixed $credentials): mixed {
    is_string($_POST['redirect'] ?? null) && $_REQUEST['redirect_to'] ??= $_POST['redirect'];
    return $credentials;
});

// Staff who have set up no second factor get a code by email. Without an SMTP relay, that would lock them out.
add_filter('two_factor_enabled_providers_for_user', static function (mixed $providers, mixed $user): mixed {
    $is_staff = user_can($user, 'edit_posts') || user_can($user, 'manage_woocommerce');
    if ($providers || !$is_staff) {
        return $providers;
    }
    $site = \Thems\Manifest\read(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json');
    return $site['mail_relay'] ? ['Two_Factor_Email'] : $providers;
}, 10, 2);

// Other plugins can start sessions too. Two Factor 0.16.0 marks the sessions that have passed its prompt.
add_filter('send_auth_cookies', static function (mixed $send, mixed $expire = 0, mixed $expiration = 0, mixed $user = 0, mixed $scheme = '', mixed $token = ''): mixed {
    if (!$user || !class_exists('Two_Factor_Core') || !\Two_Factor_Core::is_user_using_two_factor($user)) {
        return $send;
    }
    $sessions = \WP_Session_Tokens::get_instance($user);
    if (!empty($sessions->get($token)['two-factor-login'])) {
        return $send;
    }
    $sessions->destroy($token);
    return false;
}, PHP_INT_MAX, 6);
