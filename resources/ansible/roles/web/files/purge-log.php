<?php

// The purge log, for thems-purge on the load balancers and edges; the must-use plugin thems-page-cache.php writes it.
//
// Responds with this web server's release, and with entries [position, ID, tags]: those from ?since=POSITION on, or
// else the last one. It runs twice a second for each cache, so it does not load WordPress.
const THEMS_PREFIX = 'thems_purge_';

header('Content-Type: application/json');
header('Cache-Control: no-store');
$release = (string) realpath('/srv/shop/current');
$site = json_decode((string) @file_get_contents(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json'), true);
$manifest = json_decode((string) @file_get_contents("$release/.release.json"), true);
$entries = [];
try {
    if ($site && $manifest) {
        $since = (int) ($_GET['since'] ?? 0);
        $entries = (require __DIR__ . '/connect.php')($site['database'], 2)->query(
            'SELECT option_name, option_value FROM ' . ($manifest['table_prefix'] ?? 'wp_') . 'options '
            . "WHERE option_name BETWEEN '" . THEMS_PREFIX . "$since' AND '" . THEMS_PREFIX . "9' "
            . 'ORDER BY option_name ' . ($since ? 'LIMIT 200' : 'DESC LIMIT 1')
        )->fetch_all();
    }
} catch (mysqli_sql_exception) {
    http_response_code(503);
    exit('{"error": "the database does not answer"}');
}
$parse = static fn(array $row): array => [(int) substr($row[0], strlen(THEMS_PREFIX)), ...explode(' ', "$row[1] ", 2)];
echo json_encode(['release' => basename($release), 'entries' => array_map($parse, $entries)]);
