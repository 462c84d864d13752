<?php

// The only file of the release that is live during an import. No WordPress code may run on the copy: it would send
// the old shop's emails and renew its subscriptions.
$is_test = ($_SERVER['HTTP_USER_AGENT'] ?? '') === 'thems-jobs' && $_SERVER['REQUEST_METHOD'] === 'GET';
header('Cache-Control: no-store', true, $is_test ? 200 : 503);
header('Retry-After: 300');
header('X-Maintenance: 1');  // as in thems-maintenance.php. To `status`, this time means an import
?>
<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>Maintenance</title>
<body style="font: 18px/1.5 system-ui, sans-serif; max-width: 32rem; margin: 20vh auto 0; padding: 0 1.5rem">
<p>Briefly unavailable for scheduled maintenance. Check back in a minute.</p>
</html>
