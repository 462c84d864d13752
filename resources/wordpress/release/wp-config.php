<?php

// This file is identical on every web server and platform. Site settings and secrets are in a file that only PHP can
// read, written by the Ansible role `web`.
require_once __DIR__ . '/wp-content/mu-plugins/thems-site/manifest.php';

(static function (string $file, callable $password): void {
    $site = json_decode((string) file_get_contents($file), true, 16, JSON_THROW_ON_ERROR);
    define('DB_HOST', $site['database']['address']);
    define('DB_NAME', $site['database']['name']);
    define('DB_USER', $site['database']['user']);
    define('DB_PASSWORD', $password($file, $site['database']));
    define('WP_HOME', $site['address']);
    define('WP_SITEURL', $site['address']);
    // Plugins then keep what differs between visitors out of the page, and set their cookies by JavaScript.
    defined('WP_CACHE') || define('WP_CACHE', $site['page_cache'] ?? false);
    define('THEMS_PAGE_CACHE_TTL_S', $site['page_cache_ttl_s'] ?? 0);
    // All web servers share one key, so a login is valid on each of them. An imported shop keeps its own.
    foreach (['AUTH', 'SECURE_AUTH', 'LOGGED_IN', 'NONCE'] as $use) {
        defined("{$use}_KEY") || define("{$use}_KEY", hash_hmac('sha256', "$use key", $site['key']));
        defined("{$use}_SALT") || define("{$use}_SALT", hash_hmac('sha256', "$use salt", $site['key']));
    }
})(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json', static function (string $file, array $database): string {
    // During rotation, ProxySQL keeps the old password for a few seconds. Probe until it accepts the new one.
    $taken = sys_get_temp_dir() . '/thems-password-' . filemtime($file);
    $before = json_decode((string) @file_get_contents("$file.before"), true)['database']['password'] ?? $database['password'];
    if ($before === $database['password'] || is_file($taken)) {
        return $database['password'];
    }
    try {
        (require __DIR__ . '/wp-content/mu-plugins/thems-site/connect.php')($database)->close();
        touch($taken);
    } catch (mysqli_sql_exception $error) {
        return $error->getCode() === 1045 ? $before : $database['password'];
    }
    return $database['password'];
});

defined('DB_CHARSET') || define('DB_CHARSET', 'utf8mb4');
define('DB_COLLATE', '');
$table_prefix = Thems\Manifest\read_settings(__DIR__)['table_prefix'] ?? 'wp_';

// Only deployments change files, and thems-events.timer runs WP-Cron.
define('DISALLOW_FILE_MODS', true);
define('AUTOMATIC_UPDATER_DISABLED', true);
define('DISABLE_WP_CRON', true);
// Plugins write to the uploads directory directly, without asking for FTP credentials.
define('FS_METHOD', 'direct');

// The load balancers terminate TLS and set X-Forwarded-Proto.
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}

defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
