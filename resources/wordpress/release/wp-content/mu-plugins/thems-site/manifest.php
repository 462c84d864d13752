<?php

// The site manifest's redirects, constants and XML-RPC switch. wp-config.php loads this file first, before WordPress and its database.

namespace Thems\Manifest;

function read(string $file): array
{
    return json_decode((string) file_get_contents($file), true, 64, JSON_THROW_ON_ERROR);
}

/** Return a release's .release.json; [] if it has none. */
function read_settings(string $release): array
{
    static $known = [];
    return $known[$release] ??= is_file("$release/.release.json") ? read("$release/.release.json") : [];
}

/** Return [location, status] for a request, or null. An exact redirect wins, then the longest prefix. */
function find_redirect(array $redirects, string $request): ?array
{
    [$path, $query] = [...explode('?', $request, 2), ''];
    $path = rawurldecode($path);
    [$found, $rest] = [$redirects[rtrim($path, '/')] ?? null, []];
    for ($parts = explode('/', $path); !$found && $parts; array_unshift($rest, array_pop($parts))) {
        if ($found = $redirects[implode('/', $parts) . '/*'] ?? null) {
            break;
        }
    }
    if (!$found) {
        return null;
    }
    [$to, $fragment] = [...explode('#', $found[0], 2), ''];
    $to = str_replace('*', ltrim(implode('/', array_map('rawurlencode', $rest)), '/'), $to);
    $to .= $query === '' ? '' : (str_contains($to, '?') ? '&' : '?') . $query;
    return [$to . ($fragment === '' ? '' : "#$fragment"), $found[1]];
}

(static function (string $release, string $settings): void {
    if (
        ($_SERVER['SCRIPT_NAME'] ?? '') === '/index.php' && PHP_SAPI !== 'cli' && is_file("$release/.redirects.json")
        && $found = find_redirect(read("$release/.redirects.json"), $_SERVER['REQUEST_URI'])
    ) {
        header('X-Redirect-By: site manifest');
        header('Location: ' . ($found[0][0] === '/' ? read($settings)['address'] : '') . $found[0], true, $found[1]);
        exit;
    }
    $manifest = read_settings($release);
    if (defined('XMLRPC_REQUEST') && !($manifest['xmlrpc'] ?? false)) {
        header('Content-Type: text/plain', true, 403);
        exit("XML-RPC is off. To turn it on, set `xmlrpc: true` in the site manifest.\n");
    }
    $secrets = array_map(static fn(array $secret): string => $secret['fingerprint'], $manifest['secrets'] ?? []);
    $is_staging = static fn(): bool => (bool) (read($settings)['trial'] ?? false);
    // Staging cannot reach a cache server, and must not share the live shop's.
    if (is_file("$release/wp-content/object-cache.php") && $is_staging()) {
        require_once "$release/wp-includes/plugin.php";
        add_filter('enable_loading_object_cache_dropin', static fn(): bool => false);
    }
    // Staging runs untested code, so there the fingerprints stand in for the secrets. thems-release writes the file.
    if ($secrets && !$is_staging()) {
        $secrets = read(dirname($settings) . '/constants/' . basename($release) . '.json');
    }
    foreach ($secrets + ($manifest['constants'] ?? []) as $name => $value) {
        defined($name) || define($name, $value);
    }
})(dirname(__DIR__, 3), getenv('THEMS_SITE') ?: '/etc/thems-site/settings.json');
