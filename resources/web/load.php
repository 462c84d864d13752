<?php

// Loads the live release. thems-jobs sends this before mail.php, pulse.php and sales.php.

$_SERVER += ['HTTP_HOST' => 'localhost', 'REQUEST_METHOD' => 'GET', 'REQUEST_URI' => '/', 'SERVER_PROTOCOL' => ''];
ob_start();
require '/srv/shop/current/wp-load.php';
ob_end_clean();
