// Opens the shop with 2,000 products in 20 categories: 800 simple ones, and 1,200 with six variations each.
// WooCommerce creates one of each kind, and SQL clones them. Runs in LoopbackShop.php().
global $wpdb;
WC_Install::newly_installed();  // as on the first visit to wp-admin; it enables HPOS
update_option('action_scheduler_migration_status', 'complete');  // as after the first runs of WP-Cron
update_option('woocommerce_coming_soon', 'no');
update_option('woocommerce_cod_settings', ['enabled' => 'yes']);
$stock = ['regular_price' => 90, 'manage_stock' => true, 'stock_quantity' => 100000];
$text = ['name' => 'Model', 'description' => str_repeat('Woven from wool and sewn by hand. ', 20)];
$simple = new WC_Product_Simple();
$simple->set_props($text + $stock);
$simple->save();
$size = new WC_Product_Attribute();
$size->set_name('Size');
$size->set_options(['XS', 'S', 'M', 'L', 'XL', 'XXL']);
$size->set_variation(true);
$variable = new WC_Product_Variable();
$variable->set_props($text + ['attributes' => [$size]]);
$variable->save();
foreach ($size->get_options() as $option) {
    $variation = new WC_Product_Variation();
    $variation->set_props(['parent_id' => $variable->get_id(), 'attributes' => ['size' => $option]] + $stock);
    $variation->save();
}
WC_Post_Data::do_deferred_product_sync();

$run = fn(string $query) => $wpdb->query($query) !== false or exit(1);
$clone = function (string $table, string $key, array $changes) use ($wpdb, $run): void {
    $columns = array_diff($wpdb->get_col("DESCRIBE $table"), ['meta_id']);
    $values = array_map(fn($column) => ([$key => 'new'] + $changes)[$column] ?? "t.`$column`", $columns);
    $run("INSERT INTO $table (`" . implode('`, `', $columns) . '`) SELECT ' . implode(', ', $values)
        . " FROM clones JOIN $table t ON t.$key = old ORDER BY new");
};
$run('CREATE TEMPORARY TABLE clones (n INT, old INT, new INT PRIMARY KEY)');
$run("INSERT INTO clones SELECT seq, ID, seq * 1000 + ID FROM seq_1_to_2000 JOIN $wpdb->posts "
    . "ON IF(seq <= 800, {$simple->get_id()}, {$variable->get_id()}) IN (ID, post_parent)");
$clone($wpdb->posts, 'ID', [
    'post_parent' => 'IF(post_parent, n * 1000 + post_parent, 0)',
    'post_title' => "REPLACE(post_title, 'Model', "
        . "CONCAT(ELT(1 + n % 7, 'Dress', 'Coat', 'Hat', 'Bag', 'Shirt', 'Scarf', 'Belt'), ' ', n))",
    'post_name' => "REPLACE(REPLACE(post_name, 'model-2', 'model'), 'model', CONCAT('item-', n))",
]);
$clone($wpdb->postmeta, 'post_id', []);
$clone($wpdb->wc_product_meta_lookup, 'product_id', []);
$clone($wpdb->term_relationships, 'object_id', []);
$default = get_term(get_option('default_product_cat'))->term_taxonomy_id;
foreach (range(0, 19) as $number) {
    $term = wp_insert_term("Line $number", 'product_cat')['term_taxonomy_id'];
    $run("UPDATE $wpdb->term_relationships JOIN clones ON new = object_id SET term_taxonomy_id = $term "
        . "WHERE term_taxonomy_id = $default AND n % 20 = $number");
    wp_update_term_count_now([$term], 'product_cat');
}
$first = $simple->get_id();
$simple->delete(true);
$variable->delete(true);
wc_recount_all_terms();
$run("ANALYZE TABLE $wpdb->posts, $wpdb->postmeta, $wpdb->term_relationships, $wpdb->wc_product_meta_lookup");
echo $first;  // product number N has the ID N * 1000 + this
