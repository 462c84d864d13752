<?php

// Runs a task in one release, for thems-release: php wordpress.php DIR schema|plugins|events|mails|payments|go-back
//
// `schema` installs or migrates the tables and verifies them; it reads title, language and administrator from stdin.
// `plugins` runs the deactivation, activation and upgrade hooks (lifecycle.php), each in an `admin-request`.
// `events` runs WP-Cron if this web server holds the cron lock.
// `mails` reports the email queue, and `payments` the orders with a stuck PayU payment.
// `go-back RELEASE` runs those hooks for a rollback of RELEASE, and restores the WP-Cron events from before it.
// Prints one line of JSON, with the key "error" on failure.

const CRON_LOCK_S = 150;  // the cron lock expires when its holder has not renewed it for this long

const INSTALLING = 'thems_installing';  // an option that exists from before the first content until install() ends

const FATAL = E_ERROR | E_PARSE | E_CORE_ERROR | E_COMPILE_ERROR;

$folder = realpath($argv[1]);
$finished = false;
$expected = null;  // the result to print if WordPress is expected to exit by itself
ob_start();
register_shutdown_function(static function () use (&$finished, &$expected): void {
    $error = error_get_last();
    $fatal = $error && ($error['type'] & FATAL) ? $error['message'] : '';
    if (!$finished && $expected && !$fatal) {
        // exit() here would skip the plugins' shutdown functions, so queue it behind them.
        register_shutdown_function(static fn() => finish($expected));
        return;
    }
    if (!$finished) {  // an early exit, wp_die() or a fatal error, of WordPress or any plugin
        $page = (string) preg_replace('~<(style|script)\b.*?</\1>~is', '', (string) ob_get_clean());
        $output = trim(preg_replace('/\s+/', ' ', strip_tags($page)));
        finish(['error' => substr($fatal ?: $output ?: 'WordPress exited without output', 0, 500)], 1);
    }
});

function finish(array $result, int $code = 0): never
{
    global $finished;
    $finished = true;
    while (ob_get_level()) {
        ob_end_clean();
    }
    echo json_encode($result, JSON_INVALID_UTF8_SUBSTITUTE), "\n";
    exit($code);
}

/** Simulate a request for the front page, and return the site settings. */
function visit_front_page(): array
{
    $site = json_decode((string) file_get_contents(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json'), true);
    $url = parse_url($site['address']);
    $_SERVER['HTTP_HOST'] = $_SERVER['SERVER_NAME'] = $url['host'] . (isset($url['port']) ? ":{$url['port']}" : '');
    $_SERVER['HTTP_X_FORWARDED_PROTO'] = $url['scheme'];
    $_SERVER += ['REQUEST_URI' => '/', 'REQUEST_METHOD' => 'GET', 'REMOTE_ADDR' => '127.0.0.1', 'SERVER_PROTOCOL' => ''];
    return $site;
}

/** Return an object whose key "last" tracks the latest database error. */
function database_errors(): ArrayObject
{
    $errors = new ArrayObject();
    add_filter('query', static function (string $query) use ($errors): string {
        global $wpdb;
        if ($wpdb->last_error !== '' && ($errors['last'] ?? '') !== $wpdb->last_error) {
            $errors['last'] = $wpdb->last_error;
        }
        return $query;
    });
    return $errors;
}

/** Suppress the "new site" email to the administrator (a pluggable function). */
function wp_new_blog_notification(): void
{
}

/** Install or migrate the tables, then verify them against the release's schema. */
function schema(string $folder, array $given): array
{
    global $wpdb, $wp_db_version;
    define('WP_INSTALLING', true);
    // WordPress would not load with the tables of a killed installation. With this constant it takes every database
    // for installed, and its widgets would write to tables that may not exist.
    define('WP_REPAIRING', true);
    $skip_widgets = static fn() => remove_action('init', 'wp_widgets_init', 1);
    $GLOBALS['wp_filter']['muplugins_loaded'][0][] = ['function' => $skip_widgets, 'accepted_args' => 0];
    if ($given['language']) {
        $GLOBALS['wp_local_package'] = $given['language'];  // localized defaults for a new shop
    }
    require "$folder/wp-load.php";
    require_once ABSPATH . 'wp-admin/includes/upgrade.php';
    $wpdb->hide_errors();
    $errors = database_errors();
    $installed = is_installed();
    if (!$installed) {
        refuse_second_shop();
        install($given);
    } elseif ((int) get_option('db_version') < $wp_db_version) {
        wp_upgrade();
    }
    administrator($given['administrator']);
    wp_cache_flush();
    $version = (int) $wpdb->get_var("SELECT option_value FROM $wpdb->options WHERE option_name = 'db_version'");
    $missing = $version > $wp_db_version ? [] : array_values(array_filter(dbDelta('all', false), is_needed(...)));
    if ($version < $wp_db_version || $missing) {
        $reason = $errors['last'] ?? $wpdb->last_error;
        finish(['error' => 'the database schema does not match this release: ' . implode('; ', [...$missing, $reason])], 1);
    }
    return ['installed' => !$installed, 'schema' => $version, 'locked_s' => locked_s(), 'php' => PHP_VERSION];
}

/**
 * Return true if a dbDelta() difference is essential: a table, column or unique key. Other indexes and column
 * widths affect only performance, and a shop may have tuned them.
 */
function is_needed(string $difference): bool
{
    global $wpdb;
    if (!preg_match('/^Added index (\S+) (?:PRIMARY|UNIQUE)[^(]*\((.*)\)$/i', $difference, $found)) {
        return (bool) preg_match('/^(Created table|Added column)/', $difference);
    }
    preg_match_all('/`(\w+)`/', $found[2], $wanted);
    $unique = [];
    foreach ($wpdb->get_results('SHOW INDEX FROM ' . thems_quote_name($found[1]) . ' WHERE Non_unique = 0') as $row) {
        $unique[$row->Key_name][] = $row->Column_name;
    }
    return !array_filter($unique, static fn(array $columns): bool => !array_diff($columns, $wanted[1]));
}

/** Return a name as an SQL identifier. A table's name may hold any character. */
function thems_quote_name(string $name): string
{
    return '`' . str_replace('`', '``', $name) . '`';
}

/** Convert all tables to InnoDB, the only engine that Galera replicates. Imported tables may use another. */
function convert_tables(): void
{
    global $wpdb;
    $others = $wpdb->get_col(
        "SELECT table_name AS name FROM information_schema.tables WHERE table_schema = DATABASE() AND table_type = 'BASE TABLE' "
        . "AND engine <> 'InnoDB'"
    );
    foreach ($others as $table) {
        $wpdb->query('ALTER TABLE ' . thems_quote_name($table) . ' ENGINE=InnoDB');
    }
}

/** Return the seconds spent on DDL statements, each of which blocks all writes in a Galera cluster. */
function locked_s(): float
{
    global $wpdb;
    $changes = array_filter($wpdb->queries, static fn($query) => preg_match('/^\s*(ALTER|CREATE|DROP|RENAME|TRUNCATE)\b/i', $query[0]));
    return round(array_sum(array_column($changes, 1)), 2);
}

/** Fail if the database has a shop with another table prefix: an empty one would take its place. */
function refuse_second_shop(): void
{
    global $wpdb;
    if ($other = current(array_diff($wpdb->get_col("SHOW TABLES LIKE '%usermeta'"), [$wpdb->usermeta]))) {
        $found = substr($other, 0, -strlen('usermeta'));
        finish(['error' => "the database has a shop with the table prefix $found, and the site manifest has $wpdb->prefix"], 1);
    }
}

/** Return a query's first column; nothing if one of WordPress' tables does not exist. Fail on any other error. */
function read_column(string $table, string $query): array
{
    global $wpdb;
    $exists = $wpdb->get_col($wpdb->prepare('SHOW TABLES LIKE %s', $wpdb->esc_like($table)));
    $found = $exists ? $wpdb->get_col($query) : [];
    return $wpdb->last_error === '' ? $found : finish(['error' => "cannot read $table: $wpdb->last_error"], 1);
}

/** Return false for an empty database or an unfinished installation. Fail if a shop has lost its options. */
function is_installed(): bool
{
    global $wpdb;
    $names = "SELECT option_name FROM $wpdb->options WHERE option_name IN ('siteurl', '" . INSTALLING . "')";
    if ($options = read_column($wpdb->options, $names)) {
        return !in_array(INSTALLING, $options, true);
    }
    foreach ([$wpdb->users, $wpdb->posts] as $table) {
        if (read_column($table, "SELECT ID FROM $table LIMIT 1")) {
            $found = "the database is damaged: $table has rows, but $wpdb->options has no siteurl";
            finish(['error' => "$found. Restore a backup: thems-jobs restore"], 1);
        }
    }
    return false;
}

/** Install WordPress without its sample content. After a kill at any point, this can be repeated. */
function install(array $given): void
{
    global $wpdb;
    $person = $given['administrator'];
    make_db_current_silent();
    if (!$wpdb->replace($wpdb->options, ['option_name' => INSTALLING, 'option_value' => '1'])) {
        finish(['error' => "cannot begin the installation: $wpdb->last_error"], 1);
    }
    wp_install($given['title'], $person['name'], $person['email'], true, '', $person['password'], $given['language']);
    // Remove the sample content ("Hello world!").
    foreach (get_posts(['post_type' => ['post', 'page'], 'numberposts' => -1, 'post_status' => 'any']) as $post) {
        wp_delete_post($post->ID, true);
    }
    // The sample's comment and category name the post ID 1, which a repeated installation does not get.
    $wpdb->query("DELETE FROM $wpdb->comments");
    $wpdb->query("DELETE FROM $wpdb->term_relationships");
    update_option('permalink_structure', '/%postname%/');
    if (!delete_option(INSTALLING)) {  // a shop that opened with it would be installed again
        finish(['error' => "cannot finish the installation: $wpdb->last_error"], 1);
    }
}

/** Create the administrator if there is none. */
function administrator(array $person): void
{
    $is_required = $person['is_required'] ?? false;  // on a staging site, where no other account has a password
    if ($is_required || !get_users(['role' => 'administrator', 'number' => 1])) {
        $id = username_exists($person['name']) ?: wp_create_user($person['name'], $person['password'], $person['email']);
        ($user = new WP_User($id))->set_role('administrator');
        if ($is_required && !wp_check_password($person['password'], $user->user_pass)) {
            wp_set_password($person['password'], $id);
        }
    }
}

/** Run the hooks and migrations that lead from the release `$from` to `$folder`. See Lifecycle::run(). */
function plugins(array $site, string $folder, string $from, bool $is_strict = true): array
{
    require __DIR__ . '/lifecycle.php';
    return (new Lifecycle($site, $folder, realpath($from) ?: $from, $is_strict))->run();
}

/** Run WooCommerce's database migrations now. It would otherwise run them after the release is live. */
function update_woocommerce(): void
{
    if (!class_exists('WC_Install') || !WC_Install::needs_db_update()) {
        return;
    }
    require_once WC_ABSPATH . 'includes/wc-update-functions.php';
    $version = get_option('woocommerce_db_version');
    foreach (WC_Install::get_db_update_callbacks() as $since => $changes) {
        foreach (version_compare($version, $since, '<') ? $changes : [] as $change) {
            while ($change()) {  // large tables are migrated in batches
            }
        }
    }
    WC_Install::update_db_version();
    WC_Admin_Notices::remove_notice('update', true);
}

/** Connect to the database without loading WordPress or plugins. */
function connection(array $site): mysqli
{
    try {
        return (require __DIR__ . '/connect.php')($site['database']) ?? throw new mysqli_sql_exception(mysqli_connect_error());
    } catch (mysqli_sql_exception $error) {
        finish(['error' => "the database is unreachable: {$error->getMessage()}"], 1);
    }
}

/** Return the name of the option that holds the WP-Cron events from before a release. */
function scheduled_before(string $release): string
{
    return 'thems_scheduled_before_' . substr($release, 0, 12);
}

/** Save the WP-Cron events before a release can change them. Retries of the deployment keep the first snapshot. */
function keep_scheduled(array $site, string $release): void
{
    $name = scheduled_before($release);
    $database = connection($site);
    if ($database->query("SHOW TABLES LIKE '{$site['options']}'")->num_rows) {
        $database->query("INSERT IGNORE INTO {$site['options']} (option_name, option_value, autoload) "
            . "SELECT '$name', option_value, 'no' FROM {$site['options']} WHERE option_name = 'cron'");
        $database->query("DELETE FROM {$site['options']} WHERE option_name LIKE 'thems\\_scheduled\\_before\\_%' AND option_name <> '$name'");
    }
}

/** Restore the WP-Cron events that were removed since `$release` was deployed. Return their hooks. */
function restore_events(string $release): array
{
    $now = _get_cron_array();
    $there = array_merge_recursive(...array_values(array_filter($now, 'is_array')));
    $added = [];
    foreach (array_filter((array) get_option(scheduled_before($release), []), 'is_array') as $at => $due) {
        foreach ($due as $hook => $events) {
            foreach (array_diff_key($events, $there[$hook] ?? []) as $key => $event) {
                if ($event['schedule'] === false && $at <= time()) {
                    continue;  // a one-time event that has already run
                }
                $now[max($at, time())][$hook][$key] = $event;
                $added[] = $hook;
            }
        }
    }
    ksort($now);
    _set_cron_array($now);
    delete_option(scheduled_before($release));  // a redeployment needs a fresh snapshot
    return $added;
}

/** Return the email queue: its length, the Unix time of the oldest entry, and an error message. */
function mails(array $site): array
{
    $found = connection($site)->query(
        "SELECT COUNT(*) AS waiting, MIN(JSON_VALUE(option_value, '$.at')) + 0 AS since, MAX(JSON_VALUE(option_value, '$.why')) AS why "
        . "FROM {$site['options']} WHERE option_name LIKE 'thems\\_mail\\_1%'"
    )->fetch_assoc();
    return ['waiting' => (int) $found['waiting'], 'since' => (float) $found['since'], 'why' => (string) $found['why']];
}

/** Return the number of stuck payments and the time of the oldest, as thems-payu records every five minutes. */
function payments(array $site): array
{
    $found = connection($site)->query("SELECT option_value FROM {$site['options']} WHERE option_name = 'thems_payu_hanging'")->fetch_row();
    return $found ? json_decode($found[0], true) : ['orders' => 0, 'since' => 0];
}

/** Return whether this web server gets the cron lock. The holder renews it on each run. */
function acquire_cron_lock(array $site): bool
{
    $database = connection($site);
    $mine = $database->real_escape_string(gethostname());
    $now = microtime(true);
    $database->query("INSERT IGNORE INTO {$site['options']} (option_name, option_value, autoload) VALUES ('thems_events', 'nobody 0', 'no')");
    $database->query(
        "UPDATE {$site['options']} SET option_value = '$mine $now' WHERE option_name = 'thems_events' AND "
        . "(option_value LIKE '$mine %' OR SUBSTRING_INDEX(option_value, ' ', -1) + 0 < $now - " . CRON_LOCK_S . ')'
    );
    return $database->affected_rows === 1;
}

define('SAVEQUERIES', in_array($argv[2], ['schema', 'admin-request'], true));  // records query durations for locked_s()
$manifest = is_file("$folder/.release.json") ? json_decode(file_get_contents("$folder/.release.json"), true) : [];
$site = ['options' => ($manifest['table_prefix'] ?? 'wp_') . 'options'] + visit_front_page();
if ($argv[2] === 'schema') {
    keep_scheduled($site, basename($folder));
}
if ($argv[2] === 'admin-request') {
    $finished = true;  // it reports by itself, and never returns
    require __DIR__ . '/admin-request.php';
}
// Plugins load at the top level: they expect the variables of their main files to be global.
if ($argv[2] === 'events' && acquire_cron_lock($site)) {
    $expected = ['ours' => true];  // wp-cron.php ends with die()
    require "$folder/wp-cron.php";
    finish($expected);
}
if ($argv[2] === 'go-back') {
    $thems_hooks = plugins($site, $folder, dirname($folder) . "/$argv[3]", false);
    require "$folder/wp-load.php";
    finish(['scheduled' => restore_events($argv[3])] + $thems_hooks);
}
finish(match ($argv[2]) {
    'schema' => schema($folder, json_decode(stream_get_contents(STDIN), true, 16, JSON_THROW_ON_ERROR)),
    'plugins' => plugins($site, $folder, dirname($folder, 2) . (($site['trial'] ?? false) ? '/trial' : '/current')),
    'events' => ['ours' => false],
    'mails' => mails($site),
    'payments' => payments($site),
});
