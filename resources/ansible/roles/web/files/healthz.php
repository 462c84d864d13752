<?php

// Health check: responds with 200 if this web server is ready, otherwise with 503 and the reasons.
//
// /healthz?database also reports whether the database is reachable. The load balancers do not check that: a database
// outage would take all web servers out of service at once.
function database(string $file): ?string
{
    if (!$site = json_decode((string) @file_get_contents($file), true)) {
        return null;  // this platform has no WordPress yet
    }
    try {
        $connection = (require __DIR__ . '/connect.php')($site['database'], 1);
        @$connection->query('SELECT 1');  // ProxySQL accepts logins even without a writer
        return 'answers';
    } catch (mysqli_sql_exception $error) {
        return $error->getMessage();
    }
}

// Return whether the load balancer that asks has no other web server to use. HAProxy's `http-check send-state` gives
// this server's weight, and the total of all servers in rotation.
function is_last(string $state): bool
{
    return preg_match('~^(\w+).*; weight=(\d+)/(\d+)~', $state, $found)
        && $found[3] <= ($found[1] === 'UP' ? $found[2] : 0);
}

clearstatcache();
$release = realpath('/srv/shop/current');
$missing = [];
if ($release === false || !is_file("$release/index.php")) {
    $missing[] = 'no release at /srv/shop/current';
}
if (!is_writable('/srv/shop/shared/uploads')) {
    $missing[] = 'the uploads directory is not writable';
}
if (!file_exists('/srv/shop/current.sock')) {
    $missing[] = 'PHP-FPM is not running';
}
if (get_cfg_var('thems.installed_only') && !extension_loaded('installed_only')) {
    $missing[] = 'the PHP extension installed_only is not loaded, so uploads could be executed';
}
// If all web servers seem to hang, the cause is overload or the database, and an empty pool would only add errors.
if (!is_last($_SERVER['HTTP_X_HAPROXY_SERVER_STATE'] ?? '')) {
    $live = str_replace('shop-', 'shop-php@', basename((string) @readlink('/srv/shop/current.sock'), '.sock'));
    foreach ([$live, 'apache2', 'haproxy', 'thems-uploads'] as $unit) {
        if (file_exists("/run/thems-hung/$unit.service")) {  // written by thems-heal
            $missing[] = "$unit does not answer";
        }
    }
}
http_response_code($missing ? 503 : 200);
header('Content-Type: application/json');
header('Cache-Control: no-store');
echo json_encode([
    'ready' => !$missing,
    'missing' => $missing,
    'machine' => gethostname(),
    'release' => $release === false ? null : basename($release),
    ...isset($_GET['database']) ? ['database' => database('/etc/thems-site/settings.json')] : [],
]), "\n";
