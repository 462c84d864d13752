<?php

/*
Plugin Name: Site manifest
Description: Activates the plugins and theme named in the site manifest (site.yaml) in git. To change them, edit that file.
*/

// The release defines them, not the database. So a rollback also restores the set of active plugins, and a plugin
// is not deactivated when its files are briefly missing.
(static function (array $release): void {
    foreach (['active_plugins' => 'plugins', 'template' => 'template', 'stylesheet' => 'stylesheet'] as $option => $key) {
        // Plugins may still filter the option, to skip a plugin on some pages. Deployments need the whole list.
        add_filter("pre_option_$option", static fn(): mixed =>
            PHP_SAPI === 'cli' ? $release[$key] : apply_filters("option_$option", $release[$key], $option));
    }
})(json_decode((string) file_get_contents(ABSPATH . '.release.json'), true, 16, JSON_THROW_ON_ERROR));

// A removed plugin is deactivated shortly before the switch. Until then, it must not schedule its events again.
add_filter('pre_schedule_event', static function (mixed $result, object $event): mixed {
    global $wpdb;
    $retired = $wpdb->get_var("SELECT option_value FROM $wpdb->options WHERE option_name = 'thems_retired_events'");
    foreach (array_intersect_key(maybe_unserialize($retired) ?: [], array_flip(get_option('active_plugins'))) as $one) {
        $result = $one['until'] > time() && in_array($event->hook, $one['hooks'], true) ? false : $result;
    }
    return $result;
}, 10, 2);

// Galera replicates only InnoDB, so override any other storage engine that a plugin requests.
add_filter('query', static function (mixed $query): mixed {
    $start = '~^(?:\s++|/\*.*?\*/|(?:--|#)[^\n]*+)*+(?:CREATE(?:\s+OR\s+REPLACE)?|ALTER(?:\s+ONLINE)?(?:\s+IGNORE)?)\s+TABLE\b~is';
    if (!is_string($query) || !preg_match($start, $query)) {
        return $query;
    }
    require_once __DIR__ . '/thems-site/engines.php';
    return Thems\Site\force_innodb($query);
});

// Without a blog post, as in most shops, WordPress sends its sitemaps with the status 404. They set it where it is due.
add_filter('pre_handle_404', static fn(mixed $skip, WP_Query $query): mixed =>
    $query->get('sitemap') || $query->get('sitemap-stylesheet') ? true : $skip, 10, 2);

// Apache ignores .htaccess. Otherwise, every plugin that flushes the rewrite rules would try to write it.
add_filter('flush_rewrite_rules_hard', '__return_false');

// thems-jobs runs WooCommerce's database migrations, after testing them on a staging database.
add_filter('woocommerce_enable_auto_update_db', '__return_false');

// WooCommerce traces each step of a checkout to its log, which is in the database here, and saves the order for each
// entry. That is a third of a checkout's commits. To get the trace, set WooCommerce's log level threshold to Debug.
add_filter('woocommerce_order_step_logging_enabled', static fn(): bool =>
    (defined('WC_LOG_THRESHOLD') ? WC_LOG_THRESHOLD : get_option('woocommerce_logs_level_threshold')) === 'debug', 0);

// The tamper check reads the checkout page without a cart: with one, it would leave draft orders that reserve stock.
if (isset($_GET['thems-shop-check'])) {
    add_filter('woocommerce_checkout_redirect_empty_cart', '__return_false');
    add_filter('woocommerce_coming_soon_exclude', static fn(mixed $is): bool => $is || (is_checkout() && WC()->cart->is_empty()));
}

// On staging: suppress all email, and let orders be paid without a payment provider.
(static function (array $site): void {
    if (!($site['trial'] ?? false)) {
        return;
    }
    add_filter('pre_wp_mail', '__return_true');
    add_filter('option_woocommerce_cod_settings', static fn($found) => ['enabled' => 'yes'] + (array) $found);
    add_filter('default_option_woocommerce_cod_settings', static fn() => ['enabled' => 'yes']);
    require __DIR__ . '/thems-trial/payu.php';
    if (isset($site['staging_site'])) {
        (require __DIR__ . '/thems-trial/site.php')($site['staging_site']);
    }
})(json_decode((string) file_get_contents(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json'), true));

add_filter('plugin_action_links', static fn(mixed $links): mixed =>
    is_array($links) ? array_diff_key($links, ['activate' => 0, 'deactivate' => 0]) : $links);
