<?php

/*
Plugin Name: Maintenance mode
Description: After `thems-jobs maintenance on`, customers get a 503 page. Staff and payment notifications pass.
*/

namespace Thems\Maintenance;

const RETRY_AFTER_S = 300;
// In the REST routes and AJAX actions to which payment providers report.
const NOTIFICATION = '~webhook|notif|callback|(^|[^a-z])ipn|^/paypal/v\d+/incoming~i';
const LOGIN = '~login|authenticat|2fa|two.factor~i';  // in those of two-factor plugins
const PAGE = <<<'HTML'
<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>%1$s</title>
<body style="font: 18px/1.5 system-ui, sans-serif; max-width: 32rem; margin: 20vh auto 0; padding: 0 1.5rem">
<h1>%1$s</h1>
<p>%2$s</p>
</html>
HTML;

/** Return since when maintenance mode is on (Unix time), or 0. The option is autoloaded, so this costs no query. */
function get_since(): int
{
    return max(0, (int) (wp_load_alloptions()['thems_maintenance'] ?? 0));
}

/** Return whether the request passes, whatever it asks for. */
function is_exempt(): bool
{
    // The smoke test, the warm-up and the canary analysis read real pages, from the platform's own networks.
    $is_public = filter_var($_SERVER['REMOTE_ADDR'] ?? '', FILTER_VALIDATE_IP, FILTER_FLAG_NO_PRIV_RANGE | FILTER_FLAG_NO_RES_RANGE);
    $is_test = ($_SERVER['HTTP_USER_AGENT'] ?? '') === 'thems-jobs' && $_SERVER['REQUEST_METHOD'] === 'GET' && !$is_public;
    $is_staff = array_filter(['edit_posts', 'manage_woocommerce', 'view_admin_dashboard'], 'current_user_can');
    return (bool) apply_filters('thems_maintenance_exempt', $is_test || $is_staff);
}

function is_open_endpoint(mixed $name): bool
{
    return is_string($name) && !preg_match('~^/(wp|wc/store)/~i', $name) && (preg_match(NOTIFICATION, $name) || preg_match(LOGIN, $name));
}

/** Return whether the request may be a login or a notification. If it turns out to be a page, it is refused later. */
function may_proceed(): bool
{
    global $pagenow;
    if (wp_doing_ajax() && is_admin() || $pagenow === 'admin-post.php') {
        return is_open_endpoint($_REQUEST['action'] ?? '');
    }
    $is_api = isset($_GET['rest_route']) || isset($_GET['wc-api'])
        || preg_match('~^[^?]*/(wc-api|' . preg_quote(rest_get_url_prefix(), '~') . ')/~', $_SERVER['REQUEST_URI'] ?? '');
    return $is_api || is_admin() || $pagenow === 'wp-login.php' || wp_doing_cron();
}

/** End the request with the 503 page, unless it is exempt. */
function refuse(): void
{
    if (is_exempt()) {
        return;
    }
    // With no-store, the page caches drop their copy. After any other 503, they would go on serving it.
    header('Cache-Control: no-store', true, 503);
    header('Retry-After: ' . RETRY_AFTER_S);
    header('X-Maintenance: ' . get_since());  // for the synthetic check and the access log
    $text = __('Briefly unavailable for scheduled maintenance. Check back in a minute.');  // WordPress translates it
    if (defined('REST_REQUEST') || wp_doing_ajax()) {
        wp_send_json(['code' => 'maintenance', 'message' => $text, 'data' => ['status' => 503]]);
    }
    header('Content-Type: text/html; charset=utf-8');
    is_file(WP_CONTENT_DIR . '/maintenance.php') ? require WP_CONTENT_DIR . '/maintenance.php'
        : printf(PAGE, esc_html(get_bloginfo('name')), esc_html($text));
    exit;
}

// Staging has a copy of the database, and must test real pages.
if (
    PHP_SAPI !== 'cli' && get_since()
    && empty(json_decode((string) file_get_contents(getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json'), true)['trial'])
) {
    add_action('wp_loaded', static fn() => may_proceed() || refuse(), PHP_INT_MIN);
    foreach (['template_redirect', 'woocommerce_before_checkout_process', 'woocommerce_before_pay_action'] as $hook) {
        add_action($hook, static fn() => refuse(), PHP_INT_MIN);
    }
    // Only now are API keys checked.
    add_filter('rest_authentication_errors', static function (mixed $result): mixed {
        is_wp_error($result) || is_open_endpoint($GLOBALS['wp']->query_vars['rest_route'] ?? '') || refuse();
        return $result;
    }, PHP_INT_MAX);
    add_action('admin_notices', static fn() => print '<div class="notice notice-warning"><p>The shop is in maintenance '
        . 'mode: customers cannot browse or buy.</p></div>');
}
