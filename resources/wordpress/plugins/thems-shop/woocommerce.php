<?php

// Creates the sample products in WooCommerce, and the settings needed to order them.

namespace Thems\Shop;

function set_up(): void
{
    update_option('woocommerce_coming_soon', 'no');
    update_option('woocommerce_currency', 'EUR');
    update_option('woocommerce_cod_settings', ['enabled' => 'yes', 'title' => 'Cash on delivery']);
    update_option('page_on_front', wc_get_page_id('shop'));
    update_option('show_on_front', 'page');
    foreach (PRODUCTS as [$slug, $name, $cents]) {
        if (!wc_get_product_id_by_sku($slug)) {
            $product = new \WC_Product_Simple();
            $product->set_props([
                'name' => $name, 'sku' => $slug, 'regular_price' => $cents / 100, 'manage_stock' => true,
                'stock_quantity' => STOCK, 'status' => 'publish',
            ]);
            $product->save();
        }
    }
}

register_activation_hook(MAIN, set_up(...));

// If WooCommerce comes later, it takes over the pages of the minimal shop.
add_action('admin_init', static function (): void {
    [$shop, $cart] = [get_page_by_path('shop'), get_page_by_path('cart')];
    if ($shop?->post_content !== '[thems_shop]') {
        return;
    }
    set_up();
    if ($cart?->post_content === '[thems_cart]') {
        wp_delete_post($cart->ID, true);
        wp_update_post(['ID' => wc_get_page_id('cart'), 'post_name' => 'cart']);
    }
    wp_update_post(['ID' => $shop->ID, 'post_content' => '']);
});

// Without this declaration, WooCommerce keeps orders in its legacy tables instead of HPOS.
add_action('before_woocommerce_init', static function (): void {
    \Automattic\WooCommerce\Utilities\FeaturesUtil::declare_compatibility('custom_order_tables', MAIN, true);
});

// The product images ship with this plugin and are not in the media library.
function picture(\WC_Product $product): string
{
    $file = '/pictures/' . $product->get_sku() . '.svg';
    return file_exists(__DIR__ . $file) ? plugins_url($file, MAIN) : '';
}

add_filter('woocommerce_product_get_image', static fn(string $html, \WC_Product $product): string =>
    ($url = picture($product)) ? '<img src="' . esc_url($url) . '" alt="" width="300" height="360">' : $html, 10, 2);

// A product's page and the image block ask for a placeholder instead.
function find_current_picture(): string
{
    $product = wc_get_product(get_the_ID());
    return $product ? picture($product) : '';
}

add_filter('woocommerce_placeholder_img_src', static fn(string $url): string => find_current_picture() ?: $url);

add_filter('woocommerce_placeholder_img', static fn(string $html): string =>
    ($url = find_current_picture()) ? '<img src="' . esc_url($url) . '" alt="" width="300" height="360">' : $html);

add_filter('woocommerce_store_api_cart_item_images', static fn(array $images, array $item): array =>
    ($url = picture($item['data'])) ? [(object) ['id' => 0, 'src' => $url, 'thumbnail' => $url, 'srcset' => '', 'sizes' => '',
        'thumbnail_srcset' => '', 'thumbnail_sizes' => '', 'name' => '', 'alt' => '']] : $images, 10, 2);
