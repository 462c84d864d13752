<?php
// The plugin's pure classes do not depend on WordPress.

define('ABSPATH', __DIR__);
foreach (['failure', 'money', 'signature', 'payment', 'payments', 'report', 'refund', 'problems', 'order-state', 'ledger'] as $name) {
    require dirname(__DIR__, 3) . "/resources/wordpress/plugins/thems-payu/includes/class-$name.php";
}
