<?php

/*
Plugin Name: Wordfence's firewall storage
Description: If Wordfence is installed, keeps its firewall's rules and state in the database, which all web servers share.
*/

// Its file storage holds the rules as generated PHP, which never runs here. For its database storage, it looks for the
// credentials in the text of wp-config.php, and silently falls back to files if there are none.
is_dir(WP_PLUGIN_DIR . '/wordfence') && (static function (array $database): void {
    $constants = [
        'STORAGE_ENGINE' => 'mysqli',
        'DB_HOST' => DB_HOST, 'DB_NAME' => DB_NAME, 'DB_USER' => DB_USER, 'DB_PASSWORD' => DB_PASSWORD,
        ...(isset($database['ca_file'])
            ? ['MYSQL_CLIENT_FLAGS' => MYSQLI_CLIENT_SSL, 'DB_SSL_CA_CERTIFICATE' => $database['ca_file']] : []),
    ];
    foreach ($constants as $name => $value) {
        defined("WFWAF_$name") || define("WFWAF_$name", $value);
    }
})(json_decode((string) file_get_contents(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json'), true)['database']);
