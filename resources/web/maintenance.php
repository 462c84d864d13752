<?php

// Sets or reads maintenance mode; see the must-use plugin thems-maintenance.php.
// thems-jobs sends this script after a line that sets $asked: `on` is true, false, or null to change nothing.
// Prints {"since": Unix time}: 0 if it is off, and null if it cannot be turned on, because the release lacks the plugin.

define('SHORTINIT', true);  // without plugins, one of which may be the reason for the maintenance
$release = $asked['release'] ?? realpath('/srv/shop/current');
if (!is_file("$release/wp-content/mu-plugins/thems-maintenance.php") && ($asked['on'] || !is_file("$release/wp-load.php"))) {
    exit(json_encode(['since' => $asked['on'] ? null : 0]));
}
ob_start();
require "$release/wp-load.php";
ob_end_clean();
// The option is the time at which it began, or minus the time at which it ended.
$since = max(0, (int) get_option('thems_maintenance'));
if ($asked['on'] !== null && $asked['on'] !== (bool) $since) {
    $since = $asked['on'] ? time() : 0;
    update_option('thems_maintenance', $since ?: -time(), true) || exit(1);
    if (is_file($log = "$release/wp-content/mu-plugins/thems-page-cache/log.php")) {  // for caches that are away now
        require $log;
        Thems\PageCache\append(['all']);
    }
}
echo json_encode(['since' => $since]);
