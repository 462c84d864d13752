<?php

// OPcache status for thems-release; Apache does not serve it. FOLDER is a release, beside the other releases.
$releases = dirname($_SERVER['FOLDER']);
$status = opcache_get_status();
$files = [];
foreach (array_keys($status['scripts'] ?? []) as $path) {
    if (str_starts_with($path, "$releases/")) {
        [$release, $file] = explode('/', substr($path, strlen($releases) + 1), 2);
        $files[$release][] = $file;
    }
}
echo json_encode([
    'files' => (object) $files, 'full' => $status['cache_full'], 'free_mib' => $status['memory_usage']['free_memory'] >> 20,
]);
