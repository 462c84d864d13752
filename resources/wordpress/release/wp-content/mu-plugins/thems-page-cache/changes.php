<?php

// Turns WordPress' changes into entries of the purge log (see log.php), in requests and commands alike.
// A change of a product purges the pages that show it. A change of other public content purges all pages.

namespace Thems\PageCache;

const DESIGN_TYPES = ['wp_template', 'wp_template_part', 'wp_global_styles', 'wp_navigation', 'wp_block', 'wp_font_family',
    'wp_font_face', 'nav_menu_item', 'custom_css'];
const UNSHOWN_TYPES = '/^(shop_(order|coupon|subscription)|revision$|scheduled-action$|oembed_cache$|customize_changeset$)/';
const UNSHOWN_META = ['_edit_lock', '_edit_last', 'total_sales', '_product_version', '_encloseme', '_pingme'];
const DELAY_S = 0.5;  // of a purge, in a request or command that runs longer

/** The tags that this request has yet to log. */
final class Pending
{
    private static array $tags = [];
    private static array $logged = [];  // before the request's end, so their change may not have been complete
    private static float $due_at = 0;
    private static bool $has_ended = false;

    public static function add(string ...$tags): void
    {
        self::$due_at = self::$due_at ?: microtime(true) + DELAY_S;
        self::$tags += array_fill_keys($tags, true);
        self::$has_ended && self::flush();
    }

    /** Log the tags if they are due, before a query that does not depend on the previous one. */
    public static function flush_if_due(mixed $query): mixed
    {
        global $wpdb;
        if (
            self::$due_at && microtime(true) > self::$due_at && is_string($query)
            && preg_match('/^\s*SELECT\b(?!.*(FOUND_ROWS|LAST_INSERT_ID|ROW_COUNT)\s*\()/is', $query)
            && method_exists($wpdb, 'is_in_transaction') && !$wpdb->is_in_transaction()
        ) {
            self::flush();
        }
        return $query;
    }

    public static function finish(): void
    {
        self::$has_ended = true;
        self::flush();
        self::$logged = [];
    }

    private static function flush(): void
    {
        global $wpdb;
        [$tags, $insert_id] = [self::$tags + self::$logged, $wpdb->insert_id];
        [self::$logged, self::$tags, self::$due_at] = [self::$tags, [], 0];
        $tags && !wp_installing() && append(array_keys($tags));
        $wpdb->insert_id = $insert_id;
    }
}

/** Return whether a visitor is only looking. What plugins store then are counters and caches of their own. */
function is_page_view(): bool
{
    return PHP_SAPI !== 'cli' && in_array($_SERVER['REQUEST_METHOD'] ?? '', ['GET', 'HEAD'], true)
        && !is_admin() && !isset($_SERVER['HTTP_AUTHORIZATION']);
}

/** Purge the pages that show a post, or would show it now. `$is_structural`: more than its fields has changed. */
function purge_post(int $id, bool $is_structural = false): void
{
    $post = get_post($id);
    if (!$post || preg_match(UNSHOWN_TYPES, $post->post_type) || $post->post_status === 'auto-draft') {
        return;
    }
    Pending::add("p$id", ...$is_structural ? [hash_tag('y', $post->post_type)] : []);
    if ($post->post_type === 'product_variation') {
        $post->post_parent && purge_post($post->post_parent);
    } elseif ($post->post_status !== 'publish') {
        return;
    } elseif ($post->post_type === 'product') {
        Pending::add('lists', ...list_archive_tags($post), ...$is_structural ? ['all'] : []);
    } elseif (in_array($post->post_type, DESIGN_TYPES, true) || ($is_structural && is_post_type_viewable($post->post_type))) {
        Pending::add('all');
    }
}

/** Return the tags of the archives that list a product. */
function list_archive_tags(\WP_Post $product): array
{
    $ids = [];
    foreach (array_filter(get_object_taxonomies($product), 'is_taxonomy_viewable') as $taxonomy) {
        foreach (is_array($terms = get_the_terms($product, $taxonomy)) ? $terms : [] as $term) {
            array_push($ids, $term->term_id, ...get_ancestors($term->term_id, $taxonomy, 'taxonomy'));
        }
    }
    return array_map(static fn(int $id): string => "t$id", $ids);
}

function purge_quantity(mixed $id): void
{
    Pending::add('q' . (int) $id, 'q' . (wp_get_post_parent_id((int) $id) ?: (int) $id));
}

add_action('transition_post_status', static function (string $status, string $before, \WP_Post $post): void {
    $is_product = in_array($post->post_type, ['product', 'product_variation'], true);
    purge_post($post->ID, !$is_product || ($status !== $before && $post->post_type === 'product'));
    if ($before === 'publish' && $status !== 'publish' && is_shown_everywhere($post)) {
        Pending::add('all');
    }
}, 10, 3);
// Before, to find what the post was part of. After, because a slow deletion may have been logged meanwhile.
add_action('before_delete_post', static fn(mixed $id) => purge_post((int) $id, get_post_type($id) !== 'product_variation'));
add_action('deleted_post', static fn(mixed $id, mixed $post = null) =>
    preg_match(UNSHOWN_TYPES, $post->post_type ?? '') || Pending::add('p' . (int) $id), 10, 2);
add_action('edit_attachment', static fn(mixed $id) => purge_post((int) $id));

function is_shown_everywhere(\WP_Post $post): bool
{
    return in_array($post->post_type, DESIGN_TYPES, true) || is_post_type_viewable($post->post_type);
}

foreach (['added', 'updated', 'deleted'] as $thems_verb) {
    add_action("{$thems_verb}_post_meta", static function (mixed $_, mixed $id, mixed $key): void {
        // Each order rewrites the prices of a variable product, which only repeat those of its variations.
        $is_derived = $key === '_price' && has_term(['variable', 'grouped'], 'product_type', (int) $id);
        $is_commercial = (bool) preg_match('/^_(stock|.*price)/', (string) $key);  // a sale may begin in a page view
        if ($id && !$is_derived && !in_array($key, UNSHOWN_META, true) && ($is_commercial || !is_page_view())) {
            $key === '_stock' ? purge_quantity($id) : purge_post((int) $id);
        }
    }, 10, 3);
    add_action("{$thems_verb}_option", static function (mixed $name): void {
        is_internal_option((string) $name) || is_page_view() || Pending::add(hash_tag('o', (string) $name));
    });
}
unset($thems_verb);
add_action('woocommerce_updated_product_stock', purge_quantity(...));

array_map(static fn(string $hook) => add_action($hook, static function (mixed $id, mixed $_, mixed $taxonomy = ''): void {
    purge_post((int) $id, $taxonomy !== 'product_visibility' && get_post_type((int) $id) !== 'product_variation');
}, 10, 3), ['added_term_relationship', 'deleted_term_relationships']);

// Reviews and comments.
add_action('wp_update_comment_count', static fn(mixed $id, mixed $now, mixed $before) => $now == $before || purge_post((int) $id), 10, 3);
add_action('edit_comment', static fn(mixed $id) => purge_post((int) get_comment($id)?->comment_post_ID));

// Authors. A customer's profile changes with each order.
add_action('profile_update', static fn(mixed $id) => count_user_posts((int) $id, 'post', true) && Pending::add('all'));

array_map(static fn(string $hook) => add_action($hook, static fn(mixed $_, mixed $__, mixed $taxonomy) =>
    (is_taxonomy_viewable($taxonomy) || preg_match('/^(pa_|nav_menu$)/', $taxonomy)) && Pending::add('all'), 10, 3), ['saved_term', 'delete_term']);
array_map(static fn(string $hook) => add_action($hook, static fn() => Pending::add('all')), [
    'wp_update_nav_menu', 'woocommerce_after_set_term_order', 'woocommerce_after_product_ordering',
    'woocommerce_tax_rate_added', 'woocommerce_tax_rate_updated', 'woocommerce_tax_rate_deleted',
    'woocommerce_attribute_updated', 'woocommerce_attribute_deleted',
]);

// For plugins with tables of their own: do_action('thems_purge_page_cache'), with the ID of a post or without.
add_action('thems_purge_page_cache', static fn(mixed $id = 0) => $id ? purge_post((int) $id) : Pending::add('all'));

add_filter('query', Pending::flush_if_due(...), PHP_INT_MIN);
add_action('shutdown', Pending::finish(...), PHP_INT_MAX);
