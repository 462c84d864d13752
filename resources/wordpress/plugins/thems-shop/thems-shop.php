<?php

/*
Plugin Name: Sample shop
Description: Sample products for demos and tests. Sold through WooCommerce if it is active, otherwise through a minimal built-in shop.
Version: 1.0.0
Requires PHP: 8.1
*/

namespace Thems\Shop;

defined('ABSPATH') || exit;

const MAIN = __FILE__;
const PRODUCTS = [
    ['dress', 'Evening dress, midnight blue', 24900],
    ['coat', 'Wool coat, camel', 38900],
    ['shirt', 'Linen shirt, white', 8900],
    ['hat', 'Felt hat, burgundy', 6900],
    ['bag', 'Leather bag, cognac', 21900],
    ['scarf', 'Silk scarf, emerald', 5900],
];
const STOCK = 100000;

// WordPress loads plugins in alphabetical order, so WooCommerce may come later.
require __DIR__ . (in_array('woocommerce/woocommerce.php', get_option('active_plugins', []), true) ? '/woocommerce.php' : '/shop.php');
