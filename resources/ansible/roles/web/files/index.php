<?php

// The placeholder release: until the shop is deployed, it shows which web server responded.
header('Content-Type: text/html; charset=utf-8');
$machine = htmlspecialchars(gethostname());
$release = htmlspecialchars(basename(__DIR__));
?>
<!doctype html>
<title>shop</title>
<h1>This is <?= $machine ?></h1>
<p>Release <?= $release ?>, <?= gmdate('Y-m-d H:i:s') ?> UTC</p>
