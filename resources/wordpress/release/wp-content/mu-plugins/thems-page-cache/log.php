<?php

// The purge log: one row of wp_options for each change, "ID TAG TAG…", named by its position. thems-purge follows it on
// all load balancers and edges. A row is inserted only after the one before it, so positions commit in order.
//
// Tags:  all       every page                       lists   pages that may list any product
//        p12       pages that read post 12          t7      the archive of the product term 7
//        q12       … the stock quantity of it       y…, o…  pages that query a post type, or read an option (hashed)
//        any       pages with too many tags; every change purges them

namespace Thems\PageCache;

const PREFIX = 'thems_purge_';
const BEFORE_FIRST = 10 ** 11;  // all positions have twelve digits, so that they sort as text
const KEPT_ENTRIES = 2000;  // a cache that is further behind purges everything
const MAX_TAGS = 500;
const MAX_ATTEMPTS = 100;

/** Return the position of the last entry; 0 if there is none. */
function read_position(): int
{
    global $wpdb;
    $last = $wpdb->get_var("SELECT option_name FROM $wpdb->options WHERE option_name BETWEEN '" . PREFIX . "0' AND '" . PREFIX
        . "9' ORDER BY option_name DESC LIMIT 1");
    return (int) substr((string) $last, strlen(PREFIX));
}

/** Purge the pages that have one of these tags. Call it after the change is committed. */
function append(array $tags): void
{
    global $wpdb;
    $entry = bin2hex(random_bytes(4)) . ' ' . (count($tags) > MAX_TAGS || in_array('all', $tags, true) ? 'all' : implode(' ', $tags));
    $insert = "INSERT IGNORE INTO $wpdb->options (option_name, option_value, autoload) VALUES (%s, %s, 'no')";
    for ($attempt = 0; $attempt < MAX_ATTEMPTS; $attempt++) {
        $position = max(read_position(), BEFORE_FIRST) + 1;
        if ($inserted = $wpdb->query($wpdb->prepare($insert, PREFIX . $position, $entry))) {
            $oldest = PREFIX . max(BEFORE_FIRST, $position - KEPT_ENTRIES);
            $position % 100 || $wpdb->query("DELETE FROM $wpdb->options WHERE option_name BETWEEN '" . PREFIX . "0' AND '$oldest'");
            return;
        }
        $attempt += $inserted === false ? intdiv(MAX_ATTEMPTS, 3) : 0;  // an error, not a concurrent entry
    }
    error_log("The page cache was not purged: $wpdb->last_error. Pages may be outdated; run: thems-jobs purge --all");
}

/** Return the tag of an option (`o`) or a post type (`y`). A page reads hundreds of options, so it is short. */
function hash_tag(string $kind, string $name): string
{
    return $kind . base_convert((string) (crc32($name) % 36 ** 4), 10, 36);
}

/** Return whether an option is bookkeeping that no page shows. */
function is_internal_option(string $name): bool
{
    return (bool) preg_match('/^(_|thems_|cron$|action_scheduler|schema-|recently_|woocommerce_(admin|meta_box)_(notices|errors))/', $name);
}
