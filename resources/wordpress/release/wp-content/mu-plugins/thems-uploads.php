<?php

/*
Plugin Name: Uploads in object storage
Description: Writes media and other uploads directly to object storage, so that all web servers share them.
*/

// Log to the database: WooCommerce's logs must be shared too, and appending to an object rewrites all of it.
defined('WC_LOG_HANDLER') || define('WC_LOG_HANDLER', 'WC_Log_Handler_DB');

// Paid downloads have no public URL, so PHP serves them even if WooCommerce is set to "Redirect only".
add_filter('woocommerce_file_download_method', static function (mixed $how, mixed $product = 0, mixed $file = ''): mixed {
    $host = static fn(string $url): string => strtolower((string) parse_url($url, PHP_URL_HOST));
    $is_ours = in_array($host((string) $file), ['', $host(home_url()), $host(wp_get_upload_dir()['baseurl'])], true);
    return $how === 'redirect' && $is_ours && str_contains((string) $file, '/woocommerce_uploads/') ? 'force' : $how;
}, PHP_INT_MAX, 3);

// Names stay as they are unless taken. A plugin's own naming, and directories outside uploads, are left alone.
(static function (Closure $is_upload): void {
    add_filter('wp_unique_filename', static function (
        mixed $name,
        mixed $end = '',
        mixed $folder = '',
        mixed $callback = null,
        mixed $other_formats = [],
        mixed $number = 0
    ) use ($is_upload): mixed {
        if (is_callable($callback) || !is_string($name) || $name === '' || !$is_upload($folder)) {
            return $name;
        }
        require_once __DIR__ . '/thems-uploads/names.php';
        return Thems\Uploads\Names::reserve($name, rtrim($folder, '/'), (array) $other_formats, (int) $number);
    }, PHP_INT_MIN, 6);
    // Names::reserve() looks for image sizes itself, so WordPress need not list the month's directory.
    add_filter('pre_wp_unique_filename_file_list', static fn(mixed $files, mixed $folder = ''): mixed =>
        $files ?? ($is_upload($folder) ? [] : null), PHP_INT_MAX, 2);
})(static fn(mixed $folder): bool => is_string($folder) && str_starts_with("$folder/", wp_get_upload_dir()['basedir'] . '/'));

(static function (?array $place, ?array $before): void {
    // thems-mounts provides wp-content/uploads. A web server of an earlier version has only the directory outside the
    // release, or the stream wrapper. The listing does not touch the mount, so pages do not wait for object storage.
    $outside = $place ? $place['folder'] ?? 'uploads://all' : '/srv/shop/shared/uploads';
    $url = ($place['address'] ?? '') ? "{$place['address']}/wp-content/uploads" : '';
    // First, so that plugins can change the result. It overrides the option upload_path of a previous host.
    add_filter('upload_dir', static function (array $dir) use ($outside, $url): array {
        static $folder;
        $folder ??= in_array('uploads', scandir(WP_CONTENT_DIR), true) ? WP_CONTENT_DIR . '/uploads' : $outside;
        return [
            ...$dir, 'basedir' => $folder, 'path' => $folder . $dir['subdir'],
            ...($url ? ['baseurl' => $url, 'url' => $url . $dir['subdir']] : []),
        ];
    }, PHP_INT_MIN);
    if (!$place) {
        return;  // no object storage: uploads stay on the web server that received them
    }
    // The stream wrapper remains for uploads:// paths that plugins have stored.
    require __DIR__ . '/thems-uploads/store.php';
    require __DIR__ . '/thems-uploads/files.php';
    Thems\Uploads\Files::begin(
        new Thems\Uploads\Store(
            $place['endpoint'],
            $place['user'],
            $place['secret'],
            $before['secret'] ?? '',
            $place['host'] ?? '',
            $place['region'] ?? 'us-east-1'
        ),
        $place['pictures'],
        $place['others'],
        static fn(string $name): string => wp_check_filetype($name)['type'] ?: 'application/octet-stream'
    );

    // PHP does not report a failed write to WordPress, so verify that the file exists, before a plugin moves it.
    add_filter('wp_handle_upload', static fn(mixed $file): mixed => !isset($file['file']) || file_exists($file['file'])
        ? $file : ['error' => 'The file could not be saved. Please try again in a moment.'], PHP_INT_MIN);
})(...array_map(
    static fn(string $file): ?array => json_decode((string) @file_get_contents($file), true)['uploads'] ?? null,
    [$site = getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json', "$site.before"]
));
