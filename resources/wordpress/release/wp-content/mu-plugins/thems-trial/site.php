<?php

// A staging site that people open: it is marked, catches email, and offers only payments that move no money.

namespace Thems\Trial;

require_once __DIR__ . '/mailbox.php';

/** `$site` has the keys branch, commit and until (Unix time). */
return static function (array $site): void {
    defined('WP_ENVIRONMENT_TYPE') || define('WP_ENVIRONMENT_TYPE', 'staging');
    add_filter('pre_option_blog_public', static fn(): string => '0');
    add_filter('woocommerce_available_payment_gateways', static fn(mixed $gateways): array =>
        array_intersect_key((array) $gateways, array_flip(preg_grep('/^(cod|bacs|cheque|thems_payu.*)$/', array_keys((array) $gateways)))), PHP_INT_MAX);

    add_filter('pre_wp_mail', static function (mixed $done, array $email): mixed {
        $type = apply_filters('wp_mail_content_type', 'text/plain') . implode(' ', (array) $email['headers']);
        $is_html = (bool) preg_match('~text/html|multipart/~i', $type);
        catch_email(implode(', ', (array) $email['to']), (string) $email['subject'], (string) $email['message'], $is_html);
        return $done;
    }, PHP_INT_MIN, 2);
    add_action('admin_menu', static fn() =>
        add_management_page('Caught email', 'Caught email', 'manage_options', 'thems-mailbox', show_mailbox(...)));

    $label = trim("{$site['branch']} {$site['commit']}");
    add_action('admin_bar_menu', static function (\WP_Admin_Bar $bar) use ($label, $site): void {
        $bar->add_node(['id' => 'thems-staging', 'title' => esc_html("STAGING: $label"), 'href' => admin_url('tools.php?page=thems-mailbox')]);
        $notice = 'Customers are anonymized, email is caught, payments are fake. All of it is deleted at ' . wp_date('Y-m-d H:i T', (int) $site['until']);
        $bar->add_node(['id' => 'thems-staging-about', 'parent' => 'thems-staging', 'title' => esc_html("$notice.")]);
    }, 35);
    add_action('admin_bar_menu', static fn(\WP_Admin_Bar $bar) => $bar->remove_node('woocommerce-site-visibility-badge'), PHP_INT_MAX);
    add_action('admin_bar_init', static fn() => wp_add_inline_style('admin-bar', '#wpadminbar { background: #a03500 !important }'));
};
