<?php

/*
Plugin Name: Stock
Description: Under concurrent orders, nothing is oversold, and sold out means out of stock.
*/

namespace Thems\Stock;

const MAX_REPAIRS = 10;  // per product and request; each further one needs another concurrent change

// Keep stock reserved until it has been reduced. WooCommerce ignores the reservation as soon as the order leaves
// the draft or pending status, which is slightly earlier, so a concurrent order could oversell.
add_filter('woocommerce_query_for_reserved_stock', static fn(string $query): string => str_replace(
    "'wc-checkout-draft'",
    "'wc-checkout-draft', 'wc-processing', 'wc-on-hold', 'wc-completed'",
    $query
));

// WooCommerce changes `_stock` atomically, but derives the stock status, the lookup table, the `outofstock` term and
// the parent's status from values that it read earlier. So each request checks these after its last write to a product,
// and checks again after a repair. Whichever request writes last sees the final quantity, so no lock is needed.
(static function (array $unchecked): void {
    $remember = static function (mixed $id) use (&$unchecked): void {
        $unchecked += array_fill_keys(array_filter([(int) $id, wp_get_post_parent_id((int) $id)]), true);
    };
    $writes = ['updated_product_stock', 'updated_product_sales', 'update_product', 'update_product_variation'];
    foreach ($writes as $hook) {
        add_action("woocommerce_$hook", $remember);
    }
    add_action('shutdown', static function () use (&$unchecked, $remember): void {
        for ($repairs = []; $id = array_key_first($unchecked);) {
            unset($unchecked[$id]);
            if (($repairs[$id] ??= 0) < MAX_REPAIRS && repair($id)) {
                $remember($id);
                if (++$repairs[$id] === MAX_REPAIRS) {
                    error_log("The stock status of product $id may be wrong: it needed " . MAX_REPAIRS . ' repairs. '
                        . 'Save the product. If this recurs, look for a plugin that overrides the stock status.');
                }
            }
        }
    }, 11);  // WooCommerce saves the parents of changed variations at priority 10
})([]);

/** Make all that derives from a product's stock quantity agree with it. Return whether anything was written. */
function repair(int $id): bool
{
    clear_caches($id);
    $product = wc_get_product($id);
    // A variation without stock of its own is repaired with its parent.
    if (!$product || $product->get_stock_managed_by_id() !== $id) {
        return false;
    }
    $product->validate_props();  // WooCommerce's own rule, with backorders, the threshold and the variations
    if (isset($product->get_changes()['stock_status'])) {
        $product->save();
        return true;
    }
    return repair_term($product) || repair_lookup_table($product);
}

/** Drop what this request has cached about a product. */
function clear_caches(int $id): void
{
    clean_post_cache($id);
    wp_cache_set_terms_last_changed();
    wp_cache_delete('lookup_table', "object_$id");
}

/** Set or remove the term that hides a product from the catalog. Return whether it was wrong. */
function repair_term(\WC_Product $product): bool
{
    global $wpdb;
    $isOut = $product->get_stock_status('edit') === 'outofstock';
    if (has_term('outofstock', 'product_visibility', $product->get_id()) === $isOut) {
        return false;
    }
    // Two requests may add it at once, and one gets a duplicate key. The next check finds any other failure.
    $suppressed = $wpdb->suppress_errors();
    ($isOut ? 'wp_add_object_terms' : 'wp_remove_object_terms')($product->get_id(), 'outofstock', 'product_visibility');
    $wpdb->suppress_errors($suppressed);
    wc_delete_product_transients($product->get_parent_id() ?: $product->get_id());  // they list the visible variations
    return true;
}

/** Rewrite the stale rows of a product and of the variations that share its stock. Return whether there were any. */
function repair_lookup_table(\WC_Product $product): bool
{
    global $wpdb;
    [$id, $status] = [$product->get_id(), $product->get_stock_status('edit')];
    $ids = implode(',', wp_parse_id_list([$id, ...($product->get_manage_stock() ? $product->get_children() : [])]));
    $rows = $wpdb->get_results(
        "SELECT product_id, stock_quantity, stock_status, status.meta_value AS status "
        . "FROM $wpdb->wc_product_meta_lookup "
        . "JOIN $wpdb->postmeta status ON status.post_id = product_id AND status.meta_key = '_stock_status' "
        . "JOIN $wpdb->postmeta own ON own.post_id = product_id AND own.meta_key = '_manage_stock' "
        . "WHERE product_id IN ($ids) AND (product_id = $id OR own.meta_value <> 'yes')"
    );
    $quantity = $product->get_manage_stock('edit') ? (float) $product->get_stock_quantity('edit') : null;
    $stale = array_filter($rows, static fn(object $row): bool =>
        $row->status !== $status || $row->stock_status !== $status
        || ((int) $row->product_id === $id && $quantity !== null && (float) $row->stock_quantity !== $quantity));
    foreach (array_map('intval', array_column($stale, 'product_id')) as $each) {
        clear_caches($each);
        update_post_meta($each, '_stock_status', $status);
        // This rewrites the row in every version. refresh_product_lookup_table() needs WooCommerce 10.8.
        \WC_Data_Store::load('product')->update_product_sales($each, 0, 'increase');
    }
    return (bool) $stale;
}
