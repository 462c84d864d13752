<?php

// Part of wordpress.php: one step of lifecycle.php, as an administrator's request for wp-admin/plugins.php.
//
// Reads the job from stdin: `step`, `folder`, the `active` plugins, the callbacks to `skip`, and `is_plain` to load
// WordPress as for a visitor. Writes a report to descriptor 3, however the request ends: `is_finished`, `error`, the file
// of the `callback` that ended it, more callbacks to `skip`, the `unscheduled` WP-Cron hooks, and `locked_s`.

final class AdminRequest
{
    private const REPEATABLE = ['admin_menu', 'admin_init'];  // they fire on every request, the others once
    // Core's callbacks that ask wordpress.org for updates.
    private const ONLINE = '/^(_maybe_update_|wp_version_check|wp_update_(plugins|themes)|Language_Pack_Upgrader)/';

    public static array $job;
    private static array $report = ['skip' => [], 'unscheduled' => []];
    private static array $running = [];  // the guarded callbacks in progress: [id, file, bytes printed before it]
    private static bool $has_redirected = false;

    /** Prepare the request and its hooks. WordPress adopts the hooks that it finds in $wp_filter. */
    public static function start(): void
    {
        self::$job = json_decode(stream_get_contents(STDIN), true);
        register_shutdown_function(self::report(...));
        define('WP_DISABLE_FATAL_ERROR_HANDLER', true);  // it would email the owner about a release that is not live
        if (!self::$job['is_plain']) {
            array_map('define', ['WP_ADMIN', 'WP_BLOG_ADMIN', 'WP_NETWORK_ADMIN', 'WP_USER_ADMIN'], [true, true, false, false]);
            $_SERVER['REQUEST_URI'] = $_SERVER['PHP_SELF'] = $_SERVER['SCRIPT_NAME'] = '/wp-admin/plugins.php';
        }
        $filters = [
            'pre_option_active_plugins' => static fn(): array => self::$job['active'],
            'pre_update_option_active_plugins' => static fn(array $new): array => self::$job['active'] = array_values($new),
            'determine_current_user' => static fn(): int => self::$job['is_plain'] ? 0 : self::find_administrator(),
            'wp_die_handler' => static fn(): Closure => self::fail(...),
            'wp_redirect' => static fn(mixed $to): mixed => (self::$has_redirected = true) ? $to : '',
        ];
        foreach ($filters as $hook => $filter) {
            $GLOBALS['wp_filter'][$hook][PHP_INT_MAX][] = ['function' => $filter, 'accepted_args' => 1];
        }
    }

    /** Become the administrator, now that WordPress is loaded. */
    public static function log_in(): void
    {
        wp_set_current_user(self::find_administrator());
        if (self::$job['is_plain']) {
            set_current_screen('plugins');  // from here on, is_admin() is true
        }
        if ($plugin = self::$job['plugin'] ?? '') {  // hooks verify the nonce of the link on the plugins page
            $nonce = wp_create_nonce(self::$job['step'] . "-plugin_$plugin");
            $_REQUEST = $_GET = ['action' => self::$job['step'], 'plugin' => $plugin, '_wpnonce' => $nonce];
        }
        array_map(self::guard(...), self::REPEATABLE);
    }

    public static function perform(): void
    {
        self::{self::$job['step']}(self::$job);
        self::$report['is_finished'] = true;
    }

    private static function find_administrator(): int
    {
        global $wpdb;
        return (int) $wpdb->get_var("SELECT MIN(user_id) FROM $wpdb->usermeta WHERE meta_key = '{$wpdb->prefix}capabilities' "
            . "AND meta_value LIKE '%\"administrator\"%'");
    }

    private static function activate(array $job): void
    {
        self::$job['active'] = array_values(array_diff($job['active'], [$job['plugin']]));
        array_map(self::guard(...), ['activate_plugin', "activate_{$job['plugin']}", 'activated_plugin']);
        wp_clean_plugins_cache(false);
        $error = activate_plugin($job['plugin']);
        if (is_wp_error($error) && $error->get_error_code() !== 'unexpected_output') {
            self::$report['error'] = $error->get_error_message();
        }
    }

    private static function deactivate(array $job): void
    {
        add_filter('pre_update_option_cron', static function (array $new, mixed $old): array {
            $hooks = static fn(mixed $cron): array => array_keys(array_merge(...array_filter((array) $cron, 'is_array')));
            array_push(self::$report['unscheduled'], ...array_diff($hooks($old), $hooks($new)));
            return $new;
        }, 10, 2);
        array_map(self::guard(...), ['deactivate_plugin', "deactivate_{$job['plugin']}", 'deactivated_plugin']);
        deactivate_plugins($job['plugin']);
    }

    private static function upgrade(array $job): void
    {
        require_once ABSPATH . 'wp-admin/includes/class-wp-upgrader.php';
        self::guard('upgrader_process_complete');
        $upgrader = new (ucfirst($job['type']) . '_Upgrader')(new Automatic_Upgrader_Skin());
        $which = $job['type'] === 'core' ? [] : ['bulk' => true, "{$job['type']}s" => $job['names']];
        do_action('upgrader_process_complete', $upgrader, ['action' => 'update', 'type' => $job['type'], ...$which]);
    }

    /** Run the old theme's own callbacks of switch_theme, in the release that still has it. */
    private static function leave_theme(array $job): void
    {
        self::guard('switch_theme', static fn(string $file): bool => str_starts_with($file, 'wp-content/themes/'));
        $new = new WP_Theme($job['new'], $job['themes']);
        do_action('switch_theme', $new->get('Name'), $new, wp_get_theme());
    }

    private static function enter_theme(array $job): void
    {
        self::guard('switch_theme', static fn(string $file): bool => !str_starts_with($file, 'wp-content/themes/'));
        self::guard('after_switch_theme');
        // If it were stored, the live release would act on it with the old theme.
        add_filter('pre_update_option_theme_switched', static fn(mixed $new, mixed $old): mixed => $old, 10, 2);
        if (!$job['old']) {  // a new shop
            do_action('after_switch_theme', '', wp_get_theme());
            return;
        }
        if (!preg_grep('/^after_switch_theme /', $job['skip'])) {
            $GLOBALS['sidebars_widgets'] = array_diff_key(get_option('sidebars_widgets', []), ['array_version' => 0]);
            $as_before = static fn(): string => $job['old'];  // the release already names the new theme
            add_filter('pre_option_stylesheet', $as_before, PHP_INT_MAX);
            add_action('switch_theme', static fn() => remove_filter('pre_option_stylesheet', $as_before, PHP_INT_MAX), PHP_INT_MIN);
            switch_theme($job['new']);
        }
        add_filter('pre_option_theme_switched', static fn(): string => $job['old']);
        check_theme_switched();
    }

    /** Run the migrations that wait for an administrator's next visit. */
    private static function visit(): void
    {
        update_woocommerce();
        do_action('admin_init');
        convert_tables();
        flush_rewrite_rules(false);
    }

    /** When `$hook` fires, track which of its callbacks is running, and leave out those that must not run (again). */
    private static function guard(string $hook, ?Closure $is_wanted = null): void
    {
        add_action($hook, $wrap = static function () use ($hook, $is_wanted, &$wrap): void {
            $seen = [];
            foreach ($GLOBALS['wp_filter'][$hook]->callbacks as &$callbacks) {
                foreach ($callbacks as $name => &$one) {
                    if ($one['function'] === $wrap || isset($one['is_guarded']) || !is_callable($one['function'])) {
                        continue;
                    }
                    $code = new ReflectionFunction($callback = Closure::fromCallable($one['function']));
                    $file = self::shorten((string) $code->getFileName());
                    $seen[] = $place = "$hook $file:{$code->getStartLine()}";
                    $id = "$place " . array_count_values($seen)[$place];
                    $is_skipped = in_array($id, self::$job['skip'], true) || preg_match(self::ONLINE, (string) $name)
                        || ($is_wanted && $code->getFileName() !== __FILE__ && !$is_wanted($file));
                    $call = static fn(mixed ...$arguments) => $is_skipped ? null : self::call($id, $file, $callback, $arguments);
                    $one = ['function' => $call, 'is_guarded' => true] + $one;
                }
            }
        }, PHP_INT_MIN, 0);
    }

    private static function call(string $id, string $file, Closure $callback, array $arguments): void
    {
        if (!in_array(strtok($id, ' '), self::REPEATABLE, true)) {
            self::$report['skip'][] = $id;
        }
        self::$running[] = [$id, $file, array_sum(array_column(ob_get_status(true), 'buffer_used'))];
        self::$has_redirected = false;
        call_user_func_array($callback, $arguments);
        array_pop(self::$running);
    }

    /** The handler of wp_die(). */
    private static function fail(mixed $message): never
    {
        if (!self::$has_redirected) {
            self::$report['error'] = (is_wp_error($message) ? $message->get_error_message() : (string) $message) ?: 'wp_die()';
        }
        exit;
    }

    /** Write the report. A callback that exits has failed only if it left a message instead of a redirect. */
    private static function report(): void
    {
        for ($printed = ''; ob_get_level() && ($text = ob_get_clean()) !== false;) {
            $printed = $text . $printed;
        }
        [$id, $file, $printed_before] = end(self::$running) ?: ['', '', 0];
        $fatal = error_get_last();
        $error = match (true) {
            $fatal && ($fatal['type'] & (FATAL | E_USER_ERROR)) =>
                strtok($fatal['message'], "\n") . (str_contains($fatal['message'], $fatal['file']) ? '' : " in {$fatal['file']}"),
            isset(self::$report['error']) => self::$report['error'],
            self::$has_redirected || isset(self::$report['is_finished']) => '',
            default => substr($printed, $printed_before),
        };
        $error = rtrim(mb_strcut(trim(preg_replace('/\s+/', ' ', strip_tags(self::shorten($error)))), 0, 400), '.');
        $more = ['error' => $error ? $error . ($file && !str_contains($error, $file) ? " ($file)" : '') : null];
        $more += $id ? ['callback' => $file, 'skip' => [...self::$report['skip'], $id]] : [];
        $more += ['locked_s' => isset($GLOBALS['wpdb']->queries) ? locked_s() : 0];
        $report = array_filter($more + self::$report, static fn(mixed $value): bool => $value !== null);
        file_put_contents('php://fd/3', json_encode($report, JSON_INVALID_UTF8_SUBSTITUTE));
    }

    private static function shorten(string $text): string
    {
        return str_replace(self::$job['folder'] . '/', '', $text);
    }
}

// At the top level, as in wp-admin/admin.php: plugins expect the variables of their main files to be global.
AdminRequest::start();
require AdminRequest::$job['folder'] . '/wp-load.php';
require_once ABSPATH . 'wp-admin/includes/admin.php';
AdminRequest::log_in();
if (AdminRequest::$job['step'] === 'visit' && !AdminRequest::$job['is_plain']) {
    require ABSPATH . 'wp-admin/menu.php';
}
AdminRequest::perform();
exit;
