<?php

/*
Plugin Name: Rate limit hints
Description: Tells the load balancers which requests come from staff, and which were logins or checkouts. They strip these headers.
*/

// Count logins and checkouts that the load balancers cannot recognize from the request.
$costly = [
    'wp_login_failed' => 'login', 'application_password_failed_authentication' => 'login',
    'woocommerce_before_checkout_process' => 'checkout', 'woocommerce_before_pay_action' => 'checkout',
];
foreach ($costly as $hook => $kind) {
    add_action($hook, static fn() => headers_sent() || header("X-Costly: $kind"));
}

// Exempt staff and API clients with valid keys from rate limits. Only the request's own login counts, because
// plugins also switch the current user.
(static function (int $came): void {
    add_filter('determine_current_user', static function (mixed $id) use (&$came): mixed {
        $came = (int) $id;
        return $id;
    }, PHP_INT_MAX);
    // XML-RPC sends the credentials with each call.
    add_filter('authenticate', static function (mixed $user) use (&$came): mixed {
        $came = defined('XMLRPC_REQUEST') && $user instanceof WP_User ? $user->ID : $came;
        return $user;
    }, PHP_INT_MAX);
    add_action('set_current_user', static function () use (&$came): void {
        $may = static fn(): array => array_filter(['edit_posts', 'manage_woocommerce', 'view_admin_dashboard'], 'current_user_can');
        if ($came && $came === get_current_user_id() && !headers_sent() && $may()) {
            header('X-Known: 1');
        }
    });
})(0);
