<?php

/*
Plugin Name: Email queue
Description: Sends email through the platform's SMTP relay. Undeliverable messages are queued in the database and retried.
*/

namespace Thems\Mails;

// Flush the queue after WP-Cron, which one web server runs every minute.
add_action('init', static function (): void {
    if (wp_doing_cron()) {
        add_action('shutdown', static function (): void {
            require_once __DIR__ . '/thems-mails/kept.php';
            Kept::send();
        });
    }
});

// WordPress reuses an existing $phpmailer. If a plugin has set its own, its mail() reaches the queue through sendmail.
add_filter('pre_wp_mail', static function (mixed $done): mixed {
    global $phpmailer;
    if ($done === null && relay() && !$phpmailer) {
        require_once __DIR__ . '/thems-mails/kept.php';
        $phpmailer = new Mailer(true);
        $phpmailer::$validator = static fn(string $address): bool => (bool) is_email($address);
    }
    return $done;
}, PHP_INT_MAX);

/** Return the SMTP relay as HOST:PORT, or "" if none is configured. */
function relay(): string
{
    return settings()['mail_relay'] ?? '';
}

function settings(): array
{
    return json_decode((string) file_get_contents(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json'), true);
}
