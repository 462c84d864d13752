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

function sign(int $user, string $device): string
{
    return "$device." . hash_hmac('sha256', "device $device of $user", wp_salt());
}

function trust_device(\WP_User $user): void
{
    if (!headers_sent() && find_device($user->ID) === '') {
        $options = ['expires' => time() + YEAR_IN_SECONDS, 'path' => '/', 'secure' => is_ssl(), 'httponly' => true, 'samesite' => 'Lax'];
        $signed = [sign($user->ID, bin2hex(random_bytes(8))), ...read_devices()];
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

// Before the password is checked. Counters are read and written in SQL, so that parallel guesses all count.
add_filter('wp_authenticate_user', static function (mixed $user): mixed {
    global $wpdb;
    if (!$user instanceof \WP_User) {
        return $user;
    }
    $name = '_transient_' . name_counter($user->ID);
    if ($wpdb->get_var($wpdb->prepare("SELECT option_value FROM $wpdb->options WHERE option_name = %s", $name)) < MAX_FAILURES) {
        $GLOBALS['thems_guessed_user'] = $user->ID;
        return $user;
    }
    return new \WP_Error(THROTTLED, sprintf(
        '%s <a href="%s">%s</a>',
        esc_html('Too many wrong passwords were tried for this account. Wait 15 minutes, use a browser in which you have logged in before, or set a new password.'),
        esc_url(wp_lostpassword_url()),
        esc_html__('Lost your password?')
    ));
}, PHP_INT_MAX);

add_action('wp_login_failed', static function (): void {
    global $wpdb;
    if ($user = $GLOBALS['thems_guessed_user'] ?? 0) {
        unset($GLOBALS['thems_guessed_user']);
        $name = name_counter($user);
        $wpdb->query($wpdb->prepare(
            "INSERT INTO $wpdb->options (option_name, option_value, autoload) VALUES (%s, '1', 'no'), (%s, %d, 'no')
             ON DUPLICATE KEY UPDATE option_value = option_value + 1",
            "_transient_$name",
            "_transient_timeout_$name",
            time() + WINDOW_S
        ));
    }
});

add_action('wp_login', static fn(mixed $name, mixed $user = null) => $user instanceof \WP_User && trust_device($user), 0, 2);
add_action('password_reset', static fn(mixed $user) => $user instanceof \WP_User && trust_device($user));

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
