<?php

// Runs before every script on staging (auto_prepend_file). Records where a plugin or theme cannot write.
//
// Appends lines of JSON to the file `writes` beside the settings: {"component": "plugins/hats", "path":
// "wp-content/hats/a.css", "kind": "file"}. The kind is "file", "directory", or "check" if the code only asked.
// Paths in the release are relative to it. Most plugins hide such errors, so PHP's log does not have them.

namespace Thems\Staging {
    // The position of the path among a function's arguments.
    const WRITERS = [
        'mkdir' => 0, 'file_put_contents' => 0, 'fopen' => 0, 'gzopen' => 0, 'touch' => 0, 'copy' => 1, 'rename' => 1,
        'move_uploaded_file' => 1, 'symlink' => 1, 'link' => 1, 'error_log' => 2,
        'imagejpeg' => 1, 'imagepng' => 1, 'imagegif' => 1, 'imagewebp' => 1, 'imageavif' => 1,
    ];

    /** Return whether a path, or its nearest existing parent, is read-only. */
    function is_read_only(string $path): bool
    {
        while (!file_exists($path) && dirname($path) !== $path) {
            $path = dirname($path);
        }
        return !is_writeable($path);
    }

    /** Return the innermost plugin or theme on the call stack, as "plugins/hats"; "" if there is none. */
    function find_component(): string
    {
        $files = implode("\n", array_column(debug_backtrace(DEBUG_BACKTRACE_IGNORE_ARGS), 'file'));
        return preg_match('~/wp-content/((?:plugins|themes|mu-plugins(?!/thems-))/[^/\n]+)~', $files, $found) ? $found[1] : '';
    }

    function record(string $path, string $kind): void
    {
        static $seen = [];
        if ($path === '' || str_contains($path, '://') || !is_read_only($path) || !($component = find_component())) {
            return;
        }
        $path = preg_replace('~/(\.?/)+~', '/', $path[0] === '/' ? "$path/" : getcwd() . "/$path/");
        do {
            $path = preg_replace('~/(?!\.\./)[^/]+/\.\./~', '/', $path, 1, $count);
        } while ($count);
        $path = defined('ABSPATH') && str_starts_with($path, ABSPATH) ? substr($path, strlen(ABSPATH)) : $path;
        $line = json_encode(['component' => $component, 'path' => rtrim($path, '/'), 'kind' => $kind], JSON_INVALID_UTF8_SUBSTITUTE);
        $seen[$line] ??= file_put_contents(dirname(getenv('THEMS_SITE')) . '/writes', "$line\n", FILE_APPEND);
    }

    /** Record the write, if any, that has caused a warning. `$call` is the frame of the function that warned. */
    function record_call(array $call): void
    {
        [$function, $arguments] = [isset($call['class']) ? '' : $call['function'] ?? '', $call['args'] ?? []];
        $is_read = in_array($function, ['fopen', 'gzopen'], true) && !strpbrk((string) ($arguments[1] ?? ''), 'waxc+');
        $path = isset(WRITERS[$function]) && !$is_read ? $arguments[WRITERS[$function]] ?? null : null;
        if (is_string($path) && !is_dir($path)) {
            record($path, $function === 'mkdir' ? 'directory' : 'file');
        }
    }

    /** Put our error handler in front of the current one, unless it is ours. */
    function watch(): void
    {
        static $ours = null;
        $other = set_error_handler(null);
        restore_error_handler();
        if (!$ours || $other !== $ours) {
            $ours = static function (int $level, mixed ...$more) use ($other): mixed {
                record_call(debug_backtrace(0, 2)[1] ?? []);
                return $other ? $other($level, ...$more) : false;
            };
            set_error_handler($ours, E_WARNING | E_USER_WARNING | E_USER_ERROR);
        }
    }

    watch();
    // Plugins install their own error handlers. WordPress adopts hooks that were set before it was loaded.
    foreach (['mu_plugin_loaded', 'plugin_loaded', 'after_setup_theme', 'wp_loaded'] as $hook) {
        $GLOBALS['wp_filter'][$hook][PHP_INT_MAX][] = ['function' => __NAMESPACE__ . '\watch', 'accepted_args' => 0];
    }
    unset($hook);
}

namespace {
    // Many plugins ask first, and then do nothing. Staging disables PHP's own function; its alias remains.
    if (!function_exists('is_writable')) {
        function is_writable(mixed $filename): bool
        {
            is_writeable((string) $filename) || Thems\Staging\record((string) $filename, 'check');
            return is_writeable((string) $filename);
        }
    }
}
