<?php

// After a restore: holds the one-time WP-Cron events that may have run already, and lets WP-Cron go on.
// thems-jobs sends this script after a line that sets $asked: `held_until` (Unix time) and `repeatable` (a pattern of
// hooks). Prints {"held": {hook: count}, "stays_closed": bool}; `held` includes the actions of Action Scheduler.

define('SHORTINIT', true);  // without plugins: their migrations may not have run yet
ob_start();
require '/srv/shop/current/wp-load.php';
ob_end_clean();
$restored = json_decode((string) get_option('thems_restored'), true) ?: exit(1);
$cron = (array) get_option('cron', []);
foreach (array_filter($cron, 'is_array') as $at => $hooks) {
    foreach ($at <= $restored['until'] ? $hooks : [] as $hook => $events) {
        foreach (preg_match("/{$asked['repeatable']}/", $hook) ? [] : $events as $key => $event) {
            if (!$event['schedule']) {
                $cron[$asked['held_until']][$hook][$key] = $event;
                unset($cron[$at][$hook][$key]);
            }
        }
    }
    $cron[$at] = array_filter($cron[$at]);
}
$cron = array_filter($cron);
uksort($cron, 'strnatcasecmp');  // as WordPress does; its key "version" comes last
$wpdb->update($wpdb->options, ['option_value' => serialize($cron)], ['option_name' => 'cron']) === false && exit(1);
$restored['is_drill'] || $wpdb->delete($wpdb->options, ['option_name' => 'thems_events']) !== false || exit(1);

$held = array_map('count', $cron[$asked['held_until']] ?? []);
$actions = "{$wpdb->prefix}actionscheduler_actions";
$query = "SELECT hook FROM $actions WHERE status = 'pending' AND scheduled_date_gmt = '" . gmdate('Y-m-d H:i:s', $asked['held_until']) . "'";
foreach ($wpdb->get_var("SHOW TABLES LIKE '$actions'") ? $wpdb->get_col($query) : [] as $hook) {
    $held[$hook] = ($held[$hook] ?? 0) + 1;
}
echo json_encode(['held' => (object) $held, 'stays_closed' => $restored['stays_closed']], JSON_INVALID_UTF8_SUBSTITUTE);
