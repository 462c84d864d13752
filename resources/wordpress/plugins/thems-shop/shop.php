<?php

// A minimal shop for demos and tests where WooCommerce is unavailable: products, stock, a cart, transactional orders.

namespace Thems\Shop;

const CART = 'thems_cart';  // a cookie: the cart is not secret, and every web server can read it

add_action('plugins_loaded', static function (): void {
    if (interface_exists('Thems\PayU\Orders')) {
        require __DIR__ . '/payu.php';
    }
});

function table(string $name): string
{
    return $GLOBALS['wpdb']->prefix . "thems_$name";
}

// --- activation ---------------------------------------------------------------------------------------------------

register_activation_hook(MAIN, static function (): void {
    global $wpdb;
    $options = "ENGINE=InnoDB {$wpdb->get_charset_collate()}";
    [$products, $orders, $lines] = [table('products'), table('orders'), table('order_lines')];
    $wpdb->query("CREATE TABLE IF NOT EXISTS $products (slug VARCHAR(40) PRIMARY KEY, name VARCHAR(200) NOT NULL,
        cents INT UNSIGNED NOT NULL, stock INT UNSIGNED NOT NULL) $options");
    // The token deduplicates an order that is submitted twice, by a double click or after a lost response.
    $wpdb->query("CREATE TABLE IF NOT EXISTS $orders (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY,
        token CHAR(32) NOT NULL UNIQUE, name VARCHAR(200) NOT NULL, email VARCHAR(200) NOT NULL,
        cents INT UNSIGNED NOT NULL, placed_at DATETIME NOT NULL) $options");
    $wpdb->query("CREATE TABLE IF NOT EXISTS $lines (order_id BIGINT UNSIGNED, slug VARCHAR(40), number INT UNSIGNED NOT NULL,
        PRIMARY KEY (order_id, slug)) $options");
    foreach (PRODUCTS as [$slug, $name, $cents]) {
        $wpdb->query($wpdb->prepare("INSERT IGNORE INTO $products VALUES (%s, %s, %d, %d)", $slug, $name, $cents, STOCK));
    }
    foreach (['shop' => 'New in', 'cart' => 'Your cart'] as $page => $title) {
        $id = get_page_by_path($page)->ID ?? wp_insert_post([
            'post_type' => 'page', 'post_status' => 'publish', 'post_name' => $page, 'post_title' => $title,
            'post_content' => "[thems_$page]",
        ]);
        if ($page === 'shop') {
            update_option('page_on_front', $id);
            update_option('show_on_front', 'page');
        }
    }
});

// --- the cart -----------------------------------------------------------------------------------------------------

/** Return how many of each product are in the visitor's cart. */
function cart(): array
{
    $known = array_column(PRODUCTS, 0);
    $found = json_decode(wp_unslash($_COOKIE[CART] ?? ''), true);
    $numbers = array_map('intval', array_intersect_key(is_array($found) ? $found : [], array_flip($known)));
    return array_filter($numbers, static fn(int $number) => $number > 0 && $number < 100);
}

function keep(array $cart): void
{
    setcookie(CART, $cart ? json_encode($cart) : '', ['path' => '/', 'httponly' => true, 'samesite' => 'Lax']);
}

add_action('template_redirect', static function (): void {
    if ($_SERVER['REQUEST_METHOD'] !== 'POST' || !isset($_POST['thems'])) {
        return;
    }
    nocache_headers();
    if ($_POST['thems'] === 'add') {
        $slug = sanitize_key($_POST['product'] ?? '');
        $cart = cart();
        keep([...$cart, $slug => ($cart[$slug] ?? 0) + 1]);
        $next = home_url('/cart/');
    } else {
        $order = place_order(
            cart(),
            sanitize_text_field(wp_unslash($_POST['name'] ?? '')),
            sanitize_email(wp_unslash($_POST['email'] ?? '')),
            preg_replace('/[^0-9a-f]/', '', $_POST['token'] ?? '')
        );
        $payu = is_int($order) && isset($_POST['payu']) ? pay($order) : '';
        $order = $payu === null ? 'unreachable' : $order;
        if (is_int($order)) {
            keep([]);
        }
        $next = $payu ?: add_query_arg(is_int($order) ? ['order' => $order] : ['sorry' => $order], home_url('/cart/'));
    }
    wp_redirect($next, 303);
    exit;
});

/** Reduce the stock and record the order in one transaction. Return the order ID, or an error code. */
function place_order(array $cart, string $name, string $email, string $token): int|string
{
    global $wpdb;
    [$products, $orders, $lines] = [table('products'), table('orders'), table('order_lines')];
    if (!$cart || $name === '' || !is_email($email) || strlen($token) !== 32) {
        return 'incomplete';
    }
    $same = fn(): ?string => $wpdb->get_var($wpdb->prepare("SELECT id FROM $orders WHERE token = %s", $token));
    if ($before = $same()) {
        return (int) $before;
    }
    $wpdb->query('START TRANSACTION');
    $cents = 0;
    ksort($cart);  // lock rows in a fixed order to avoid deadlocks
    foreach ($cart as $slug => $number) {
        $taken = $wpdb->query($wpdb->prepare(
            "UPDATE $products SET stock = stock - %d WHERE slug = %s AND stock >= %d",
            $number,
            $slug,
            $number
        ));
        if ($taken !== 1) {
            $wpdb->query('ROLLBACK');
            return $taken === 0 ? 'sold-out' : 'busy';
        }
        $cents += $number * (int) $wpdb->get_var($wpdb->prepare("SELECT cents FROM $products WHERE slug = %s", $slug));
    }
    $written = $wpdb->insert($orders, ['token' => $token, 'name' => $name, 'email' => $email, 'cents' => $cents,
        'placed_at' => gmdate('Y-m-d H:i:s')]);
    $id = $wpdb->insert_id;
    foreach ($cart as $slug => $number) {
        $written = $written && $wpdb->insert($lines, ['order_id' => $id, 'slug' => $slug, 'number' => $number]);
    }
    if (!$written || $wpdb->query('COMMIT') === false) {
        $wpdb->query('ROLLBACK');
        return ($before = $same()) ? (int) $before : 'busy';
    }
    $wpdb->get_var("SELECT 1 FROM $products WHERE stock = 0") && do_action('thems_purge_page_cache');
    return $id;
}

/** Delete an order and restock its products. */
function take_back(int $order): void
{
    global $wpdb;
    [$products, $orders, $lines] = [table('products'), table('orders'), table('order_lines')];
    $wpdb->query('START TRANSACTION');
    if ($wpdb->delete($orders, ['id' => $order])) {  // restock only once, even if called repeatedly
        $wpdb->query($wpdb->prepare("UPDATE $products JOIN $lines USING (slug) SET stock = stock + number WHERE order_id = %d", $order));
        $wpdb->delete($lines, ['order_id' => $order]);
        do_action('thems_purge_page_cache');
    }
    $wpdb->query('COMMIT');
}

// --- storefront ---------------------------------------------------------------------------------------------------

function price(int $cents): string
{
    return '€ ' . number_format($cents / 100, 2, '.', ',');
}

add_shortcode('thems_shop', static function (): string {
    global $wpdb;
    $html = '';
    foreach ($wpdb->get_results('SELECT * FROM ' . table('products') . ' ORDER BY cents DESC') as $product) {
        $picture = plugins_url("pictures/$product->slug.svg", MAIN);
        $html .= '<form method="post" class="thems-product"><img src="' . esc_url($picture) . '" alt="" width="300" height="360">'
            . '<h2>' . esc_html($product->name) . '</h2><p>' . price((int) $product->cents) . '</p>'
            . '<input type="hidden" name="product" value="' . esc_attr($product->slug) . '">'
            . ($product->stock > 0 ? '<button class="add_to_cart_button" name="thems" value="add">Add to cart</button>' : '<p>Sold out</p>') . '</form>';
    }
    return "<div class=\"thems-products\">$html</div>";
});

add_shortcode('thems_cart', static function (): string {
    global $wpdb;
    $sorry = ['sold-out' => 'Something in your cart has just been sold out.', 'busy' => 'Please try again in a moment.',
        'incomplete' => 'Please tell us your name and your e-mail address.',
        'unreachable' => 'PayU cannot be reached at the moment. Nothing was paid. Please try again in a few minutes.',
        'unpaid' => 'You have not paid, so your order was cancelled. To try again, refill your cart.'][$_GET['sorry'] ?? ''] ?? '';
    if ($number = absint($_GET['order'] ?? 0)) {
        return "<p class=\"thems-thanks\">Thank you! Your order has the number <strong>$number</strong>.</p>";
    }
    $sorry = $sorry ? "<p class=\"thems-sorry\">$sorry</p>" : '';
    if (!$cart = cart()) {
        return $sorry . '<p>Your cart is empty. <a href="' . esc_url(home_url('/')) . '">See what is new</a></p>';
    }
    $rows = '';
    $total = 0;
    foreach ($wpdb->get_results('SELECT * FROM ' . table('products')) as $product) {
        if ($count = $cart[$product->slug] ?? 0) {
            $total += $count * $product->cents;
            $rows .= "<tr><td>$count ×</td><td>" . esc_html($product->name) . '</td><td>' . price($count * $product->cents) . '</td></tr>';
        }
    }
    return $sorry
        . "<table class=\"thems-cart\">$rows<tr><td></td><th>Total</th><th>" . price($total) . '</th></tr></table>'
        . '<form method="post" class="thems-order"><input type="hidden" name="token" value="' . bin2hex(random_bytes(16)) . '">'
        . '<label>Name <input name="name" autocomplete="name" required></label>'
        . '<label>E-mail <input name="email" type="email" autocomplete="email" required></label>'
        . (function_exists(__NAMESPACE__ . '\takes_payu') && takes_payu()
            ? '<label>Pay online, through PayU <input type="checkbox" name="payu" value="thems_payu"></label>' : '')
        . '<button name="thems" value="order">Order now</button></form>';
});

add_action('wp_enqueue_scripts', static fn() => wp_enqueue_style('thems-shop', plugins_url('shop.css', MAIN), [], '1.0.0'));
