<?php

/*
Plugin Name: Admin notices
Description: Explains how plugins and themes are managed here, and hides tasks that thems-jobs handles.
*/

const THEMS_LIST = 'Plugins and themes of this shop are managed in git (site.yaml), and are the same on all its servers. '
    . 'To add, update or remove one, edit that file or ask its maintainer. The next update deploys the change.';

// These Site Health tests recommend automatic updates and a fallback theme, which do not apply here.
add_filter('site_status_tests', static function (array $tests): array {
    unset($tests['async']['background_updates'], $tests['direct']['plugin_theme_auto_updates'], $tests['direct']['theme_version']);
    return $tests;
});
// Site Health detects the page cache by its header. X-Memory is the former name, which older load balancers send.
add_filter('site_status_page_cache_supported_cache_headers', static fn(array $known): array => array_merge($known, array_fill_keys(
    ['x-cache-status', 'x-memory'],
    static fn(string $status): bool => in_array($status, ['HIT', 'STALE', 'UPDATING'], true),
)));
// Hide the update nag, which tells even administrators to "notify the site administrator".
add_action('admin_init', static fn() => remove_action('admin_notices', 'update_nag', 3));

// Explain why the plugins page has no install button, and replace the permissions error of WooCommerce's setup wizard.
add_action('admin_notices', static function (): void {
    if (in_array(get_current_screen()?->id, ['plugins', 'themes', 'update-core'], true)) {
        printf('<div class="notice notice-info"><p>%s</p></div>', esc_html(THEMS_LIST));
    }
});
add_action('admin_enqueue_scripts', static fn() => wp_add_inline_script('wp-i18n', sprintf(
    "wp.hooks.addFilter('i18n.gettext_woocommerce', 'thems/list', (translation, text) => /permissions? to manage plugins/.test(text) ? %s : translation);",
    wp_json_encode(THEMS_LIST)
)));
