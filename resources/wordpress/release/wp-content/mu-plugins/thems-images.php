<?php

/*
Plugin Name: WebP images
Description: Makes the sizes of JPEG, PNG and AVIF uploads as WebP, such as hat-300x300.jpg.webp. Originals stay as they are.
*/

// The filter image_editor_output_format is not used. It replaces the attachment's file, gives hat.jpg and hat.png the
// same name, and breaks plugins that save a file under a name of their own.

namespace Thems\Images;

const FULL = 'full-webp';  // a size with the dimensions of the full one, for zoom and lightboxes
const QUALITY = 80;  // WordPress' 86 saves a third of its JPEG's bytes, and this saves half

/** Return false if the site manifest sets the constant THEMS_WEBP to false. */
function is_enabled(): bool
{
    return !defined('THEMS_WEBP') || THEMS_WEBP;
}

// Only Imagick: GD drops color profiles, and writes empty files for some PNGs.
add_filter('wp_image_editors', static function (array $editors): array {
    require_once __DIR__ . '/thems-images/editor.php';
    return array_map(static fn(string $name): string => $name === 'WP_Image_Editor_Imagick' ? Editor::class : $name, $editors);
});
add_filter('wp_editor_set_quality', static fn(mixed $quality, mixed $type = ''): mixed =>
    $type === 'image/webp' && is_enabled() ? QUALITY : $quality, 0, 2);

add_filter('wp_generate_attachment_metadata', static function (mixed $meta, mixed $id): mixed {
    $file = isset($meta['file']) && is_enabled() ? wp_get_upload_dir()['basedir'] . "/{$meta['file']}" : '';
    $editor = preg_match('/\.(jpe?g|png)$/i', $file) ? wp_get_image_editor($file) : null;
    if ($editor instanceof Editor && $size = $editor->make_full_size()) {
        $meta['sizes'][FULL] = $size;
    }
    return $meta;
}, 0, 2);

/** Return the URL of an image's full size as WebP if `$url` is that of its original, and a browser will load it. */
function replace_full(mixed $url, mixed $meta): mixed
{
    // Feeds, email and the meta tags for social networks keep the original.
    $is_page = did_action('template_redirect') && !is_feed() && !doing_action('wp_head');
    $name = $is_page && is_enabled() && is_string($url) ? $meta['sizes'][FULL]['file'] ?? '' : '';
    return $name && str_ends_with("$url.webp", "/$name") ? "$url.webp" : $url;
}

add_filter('wp_get_attachment_image_src', static fn(mixed $image, mixed $id): mixed =>
    is_array($image) && empty($image[3]) ? [replace_full($image[0], wp_get_attachment_metadata($id))] + $image : $image, 0, 2);
add_filter('wp_calculate_image_srcset', static fn(mixed $sources, mixed $_, mixed $__, mixed $meta): mixed => is_array($sources)
    ? array_map(static fn(array $one): array => ['url' => replace_full($one['url'], $meta)] + $one, $sources) : $sources, 0, 4);
