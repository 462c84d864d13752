<?php

/*
Plugin Name: Paid downloads
Description: WooCommerce checks and counts a download, and the load balancer sends the file. No PHP worker waits for the customer.
*/

namespace Thems\Downloads;

use RuntimeException;
use Thems\Uploads\Files;
use WC_Customer_Download;
use WC_Download_Handler;

const VALID_S = 86400;  // the longest download; the signed URL never leaves the load balancer

/** Return a file's path within the uploads; '' if it is elsewhere, missing or empty. */
function find_upload(string $url): string
{
    ['remote_file' => $is_remote, 'file_path' => $path] = WC_Download_Handler::parse_file_path($url);
    $path = $is_remote ? '' : (string) realpath((string) $path);
    // A stored path may lead through another mount of the uploads, so compare device and inode.
    $identify = static fn(string $folder): array => array_slice(@stat($folder) ?: [$folder], 0, 2);
    $uploads = $identify(wp_get_upload_dir()['basedir']);
    for ($folder = dirname($path); strlen($folder) > 1; $folder = dirname($folder)) {
        if ($identify($folder) === $uploads) {
            return is_file($path) && filesize($path) ? substr($path, strlen($folder) + 1) : '';
        }
    }
    return '';
}

/** Return where nginx gets an upload: [its location in downloads.conf.j2, Host header, URL path], or null. */
function find_source(string $key): ?array
{
    if (!class_exists(Files::class, false)) {
        $is_served = isset($_SERVER['THEMS_DOWNLOADS']) && is_file("{$_SERVER['THEMS_DOWNLOADS']}/$key");
        return $is_served ? ['from-web-server', 'localhost', '/' . strtr(rawurlencode($key), ['%2F' => '/'])] : null;
    }
    foreach ([Files::$others, Files::$pictures] as $bucket) {
        // This also finds out which secret is valid during a rotation.
        if (Files::$store->ask('HEAD', $bucket, $key)[0] === 200) {
            return ['from-store', ...Files::$store->presign($bucket, $key, VALID_S)];
        }
    }
    return null;
}

/** Hand an upload over to the load balancer and exit. Return if WooCommerce has to send the file itself. */
function offload(mixed $url, mixed $name): void
{
    try {
        $source = isset($_SERVER['HTTP_X_DOWNLOAD_OFFLOAD']) && ($key = find_upload((string) $url)) !== '' ? find_source($key) : null;
    } catch (RuntimeException $error) {
        trigger_error($error->getMessage(), E_USER_WARNING);
        return;
    }
    if (!$source || headers_sent()) {
        return;
    }
    $how = get_option('woocommerce_downloads_deliver_inline') === 'yes' ? 'inline' : 'attachment';
    nocache_headers();
    header('Content-Type: ' . (wp_check_filetype($key)['type'] ?: 'application/octet-stream'));
    header("Content-Disposition: $how; filename=\"" . addcslashes((string) $name, '"\\') . '"');
    header("X-Accel-Redirect: /thems-download/$source[0]");
    header("X-Download-Host: $source[1]");
    header("X-Download-Path: $source[2]");
    exit;
}

// Just before WooCommerce's own handlers.
add_action('woocommerce_download_file_force', offload(...), 9, 2);
add_action('woocommerce_download_file_xsendfile', offload(...), 9, 2);

// WooCommerce counts range requests as another download, half an hour later. A resumed download was counted already.
add_filter('pre_as_schedule_single_action', static fn(mixed $id, mixed $at, mixed $hook, mixed $arguments): mixed =>
    $hook === 'track_partial_download' && preg_match('/^bytes=[1-9]/', $_SERVER['HTTP_RANGE'] ?? '')
        && (new WC_Customer_Download($arguments[0]))->get_download_count() ? 0 : $id, 10, 4);
