<?php
/*
Plugin Name: Uploads in object storage
Description: Writes media and other uploads directly to object storage, so that all web servers share them.
*/

// Log to the database: WooCommerce's logs must be shared too, and appending to an object rewrites all of it.
defined('WC_LOG_HANDLER') || define('WC_LOG_HANDLER', 'WC_Log_Handler_DB');

// Paid downloads have no public URL, so PHP serves them even if WooCommerce is set to "Redirect only".
add_filter('woocommerce_file_download_method', static fn(string $how, mixed $product = 0, mixed $file = ''): string =>
    $how === 'redirect' && str_contains((string) $file, '/woocommerce_uploads/') ? 'force' : $how, PHP_INT_MAX, 3);

(static function (?array $place, ?array $before): void {
    if (!$place) {
        // No object storage: uploads stay on the web server that received them, outside the release directory.
        $shared = '/srv/shop/shared/uploads';
        add_filter('upload_dir', static fn(array $folder): array => [
            ...$folder, 'basedir' => $shared, 'path' => $shared . $folder['subdir'],
        ]);
        return;
    }
    require __DIR__ . '/thems-uploads/store.php';
    require __DIR__ . '/thems-uploads/files.php';
    Thems\Uploads\Files::begin(
        new Thems\Uploads\Store(
            $place['endpoint'], $place['user'], $place['secret'], $before['secret'] ?? '',
            $place['host'] ?? '', $place['region'] ?? 'us-east-1'
        ),
        $place['pictures'], $place['others'],
        static fn(string $name): string => wp_check_filetype($name)['type'] ?: 'application/octet-stream'
    );
    // Prefer the thems-uploads FUSE mount, which is an ordinary directory. The stream wrapper remains for uploads://
    // paths that plugins have stored, and for web servers whose settings name no mount.
    $folder = $place['folder'] ?? Thems\Uploads\ALL;
    $url = ($place['address'] ?? '') ? "{$place['address']}/wp-content/uploads" : '';
    add_filter('upload_dir', static fn(array $dir): array => [
        ...$dir, 'basedir' => $folder, 'path' => $folder . $dir['subdir'],
        ...($url ? ['baseurl' => $url, 'url' => $url . $dir['subdir']] : []),
    ]);

    // Add a random suffix: two web servers may receive the same file name at once. thems-uploads recognizes the suffix.
    $unique = static function (array $file): array {
        ['filename' => $name, 'extension' => $end] = pathinfo($file['name']) + ['extension' => ''];
        $file['name'] = "$name-" . random_int(0, 9) . substr(bin2hex(random_bytes(2)), 0, 4) . ($end === '' ? '' : ".$end");
        return $file;
    };
    add_filter('wp_handle_upload_prefilter', $unique);
    add_filter('wp_handle_sideload_prefilter', $unique);
    // Names are already unique, so WordPress need not list the month's directory.
    add_filter('pre_wp_unique_filename_file_list', static fn(): array => []);

    // PHP does not report a failed write to WordPress, so verify that the file exists.
    add_filter('wp_handle_upload', static fn(array $file): array => file_exists($file['file'])
        ? $file : ['error' => 'The file could not be saved. Please try again in a moment.']);
})(...array_map(
    static fn(string $file): ?array => json_decode((string) @file_get_contents($file), true)['uploads'] ?? null,
    [$site = getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json', "$site.before"]
));
