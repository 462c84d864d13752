<?php

// Runs on the old server during `thems-jobs import`, from standard input: nothing is installed. It needs PHP 7.2.
//
// Each request is a line of JSON. The response is any number of frames, {"bytes": N} and a line break before N bytes,
// and then {"result": ...} or {"error": ...}. Its database session is read-only. It writes one file: .maintenance.

const THEMS_FRAME = 1 << 20;
// WordPress loads this file before it connects to its database. So it stops WP-Cron, WP-CLI and payment notifications,
// too. Providers repeat a notification after a 503.
const THEMS_MAINTENANCE = '<?php
// Written by `thems-jobs import cut-over`: this shop has moved. `thems-jobs import rollback` deletes this file.
// WordPress reads this file again at shutdown. By then, the request has got this page, or began before it was written.
if (isset($GLOBALS["wpdb"]) || defined("THEMS_PAGE_SENT")) {
    $upgrading = 0;
    return;
}
define("THEMS_PAGE_SENT", true);
headers_sent() || header("Retry-After: 300", true, 503);
headers_sent() || header("Cache-Control: no-store");
echo "<!doctype html><title>Maintenance</title><p>Briefly unavailable for scheduled maintenance. Check back in a minute.\n";
exit(1);
';

function thems_send(array $message, string $data = ''): void
{
    $text = json_encode($message, JSON_INVALID_UTF8_SUBSTITUTE | JSON_PARTIAL_OUTPUT_ON_ERROR) . "\n" . $data;
    fwrite(STDOUT, $text) === strlen($text) || exit(1);
}

/** Send texts in frames, separated by NUL. */
function thems_send_all(iterable $texts): void
{
    [$parts, $size] = [[], 0];
    foreach ($texts as $text) {
        [$parts[], $size] = [$text, $size + strlen($text) + 1];
        if ($size >= THEMS_FRAME) {
            thems_send(['bytes' => $size - 1], implode("\0", $parts));
            [$parts, $size] = [[], 0];
        }
    }
    $parts && thems_send(['bytes' => $size - 1], implode("\0", $parts));
}

/** Run wp-config.php without starting WordPress, as WP-CLI does. */
function thems_configure(array $asked): array
{
    $root = realpath($asked['root']);
    if (!$root || !is_file("$root/wp-load.php") || !chdir($root)) {
        throw new RuntimeException("{$asked['root']} has no wp-load.php; expected WordPress' directory");
    }
    $file = is_file("$root/wp-config.php") ? "$root/wp-config.php" : dirname($root) . '/wp-config.php';
    $code = preg_replace('/\b(require|include)(_once)?\b[^;]*wp-settings\.php[^;]*;/', ';', file_get_contents($file));
    $code = strtr($code, ['__FILE__' => var_export($file, true), '__DIR__' => var_export(dirname($file), true)]);
    define('ABSPATH', "$root/");
    is_file("$root/wp-includes/plugin.php") && require_once "$root/wp-includes/plugin.php";
    $prefix = (static function () {
        $handler = set_error_handler(null);
        ob_start();
        eval('?>' . func_get_arg(0));
        ob_end_clean();
        set_error_handler($handler);
        return $table_prefix ?? '';
    })($code);
    $constants = get_defined_constants(true)['user'];
    unset($constants['DB_PASSWORD'], $constants['THEMS_FRAME'], $constants['THEMS_MAINTENANCE']);
    thems_connect();
    return ['root' => $root, 'prefix' => $prefix, 'constants' => $constants, 'charset' => $GLOBALS['thems_charset']];
}

/** Return a session. An idle one is replaced, because hosting accounts have short timeouts. */
function thems_connect(): mysqli
{
    static $session, $used_at = 0;
    if ($used_at < time() - 10) {
        mysqli_report(MYSQLI_REPORT_ERROR | MYSQLI_REPORT_STRICT);
        preg_match('~^(?:p:)?\[?(.*?)\]?(?::(\d+))?(?::(/.*))?$~', DB_HOST, $host);
        $session = mysqli_init();
        $flags = defined('MYSQL_CLIENT_FLAGS') ? MYSQL_CLIENT_FLAGS : 0;
        $session->real_connect($host[1], DB_USER, DB_PASSWORD, DB_NAME, (int) ($host[2] ?? 0) ?: null, $host[3] ?? null, $flags);
        $GLOBALS['thems_charset'] = $session->character_set_name();
        $session->set_charset('utf8mb4');
        $session->query("SET sql_mode = '', time_zone = '+00:00', net_write_timeout = 600, sql_quote_show_create = 1");
        $session->query('SET SESSION TRANSACTION READ ONLY');
    }
    $used_at = time();
    return $session;
}

function thems_query(array $asked): array
{
    return thems_connect()->query($asked['sql'])->fetch_all();
}

/** Send the one column of a query's rows. */
function thems_rows(array $asked): void
{
    thems_send_all((static function (mysqli $session, string $sql): Generator {
        $result = $session->query($sql, MYSQLI_USE_RESULT);
        while ($row = $result->fetch_row()) {
            if ($row[0] === null) {
                throw new RuntimeException('a row is larger than max_allowed_packet');
            }
            yield $row[0];
        }
        if ($session->errno) {
            throw new RuntimeException($session->error);
        }
    })(thems_connect(), $asked['sql']));
}

/** Send "SIZE MTIME PATH" for the files in a directory. Without `deep`, a directory has a final slash. */
function thems_list(array $asked): void
{
    thems_send_all(is_dir("./{$asked['folder']}") ? thems_walk($asked['folder'], $asked['deep']) : []);
}

function thems_walk(string $folder, bool $deep): Generator
{
    foreach (array_diff(scandir("./$folder"), ['.', '..']) as $name) {
        $path = $folder . $name;
        try {
            $found = lstat("./$path");
        } catch (ErrorException $error) {
            continue;  // it has just been deleted
        }
        if ($deep ? filetype("./$path") === 'dir' : is_dir("./$path")) {
            yield from $deep ? thems_walk("$path/", true) : ["0 0 $path/"];
        } else {
            yield (filetype("./$path") === 'file' ? $found['size'] : -1) . " {$found['mtime']} $path";
        }
    }
}

/** Send files. Each begins with {"file": PATH}. Those that no longer exist are left out. */
function thems_read(array $asked): void
{
    foreach ($asked['paths'] as $path) {
        clearstatcache();
        if (is_file("./$path")) {
            $file = fopen("./$path", 'rb');
            thems_send(['file' => $path]);
            while (($data = fread($file, THEMS_FRAME)) !== '') {
                thems_send(['bytes' => strlen($data)], $data);
            }
        }
    }
}

/** Turn maintenance mode on or off, or with null neither. Return whether it is on, and whether it can be turned on. */
function thems_maintenance(array $asked): array
{
    clearstatcache();
    $found = is_file('.maintenance') ? file_get_contents('.maintenance') : null;
    $is_ours = strpos((string) $found, 'thems-jobs import') !== false;
    if ($asked['on'] && !$is_ours) {
        if ($found !== null) {
            throw new RuntimeException('it has a .maintenance file. Delete that if no update is running');
        }
        file_put_contents('.maintenance-new', THEMS_MAINTENANCE);
        chmod('.maintenance-new', 0644);
        rename('.maintenance-new', '.maintenance');
    } elseif ($asked['on'] === false && $is_ours) {
        unlink('.maintenance');
    }
    return ['on' => $asked['on'] ?? $is_ours, 'writable' => is_writable('.')];
}

ini_set('display_errors', 'stderr');
ini_set('memory_limit', '512M');
set_error_handler(static function (int $level, string $message) {
    throw new ErrorException($message);
}, E_WARNING);
fwrite(STDOUT, "\nthems-jobs import\n");  // after whatever the login shell prints
while ($line = fgets(STDIN)) {
    $asked = json_decode($line, true);
    try {
        thems_send(['result' => ("thems_{$asked['do']}")($asked)]);
    } catch (Throwable $error) {
        thems_send(['error' => $error->getMessage()]);
    }
}
