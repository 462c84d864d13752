<?php

namespace Thems\Images;

const SRGB_PROFILE = '/usr/share/color/icc/sRGB.icc';  // Debian's icc-profiles-free

/** WordPress' editor, with WebP sizes and correct colors. */
class Editor extends \WP_Image_Editor_Imagick
{
    private bool $makes_size = false;

    /** WebP has only RGB. Imagick would convert the pixels by a formula, and ignore a CMYK or gray profile. */
    public function load()
    {
        $loaded = parent::load();
        $space = $loaded === true ? $this->image->getImageColorspace() : 0;
        try {
            $is_other = in_array($space, [\Imagick::COLORSPACE_CMYK, \Imagick::COLORSPACE_GRAY], true);
            if ($is_other && $this->image->getImageProfiles('icc', false) && is_file(SRGB_PROFILE)) {
                $this->image->profileImage('icc', file_get_contents(SRGB_PROFILE));
                $this->image->removeImageProfile('icc');  // browsers assume sRGB
            }
        } catch (\ImagickException $error) {
            error_log("The color profile of $this->file is ignored: {$error->getMessage()}");
        }
        return $loaded;
    }

    public function make_subsize($size_data)
    {
        $this->makes_size = true;
        try {
            return parent::make_subsize($size_data);
        } finally {
            $this->makes_size = false;
        }
    }

    /** Save the whole image as WebP. Return its metadata, or null if that failed or saves nothing. */
    public function make_full_size(): ?array
    {
        $this->maybe_exif_rotate();
        $saved = static::supports_mime_type('image/webp') ? $this->_save($this->image, "$this->file.webp", 'image/webp') : null;
        if (is_array($saved) && $saved['filesize'] >= wp_filesize($this->file)) {
            wp_delete_file($saved['path']);
            return null;
        }
        return is_array($saved) ? array_diff_key($saved, ['path' => 0]) : null;
    }

    protected function get_output_format($filename = null, $mime_type = null)
    {
        $format = [$name, $extension, $type] = parent::get_output_format($filename, $mime_type);
        $is_due = $this->makes_size && is_enabled() && in_array($type, ['image/jpeg', 'image/png', 'image/avif'], true);
        if (!($is_due || ($type === 'image/avif' && !self::can_write_avif())) || !static::supports_mime_type('image/webp')) {
            return $format;
        }
        // ImageMagick 6 takes AVIF for HEIC, whose sizes WordPress names .jpg.
        $name = $name ?: $this->generate_filename(null, null, preg_match('/\.avif$/i', $this->file) ? 'avif' : $extension);
        parent::get_output_format(null, 'image/webp');  // it sets the quality
        return ["$name.webp", 'webp', 'image/webp'];
    }

    /** Imagick lists AVIF even if libheif has no encoder, as on Debian 13 without recommended packages. */
    private static function can_write_avif(): bool
    {
        try {
            $probe = new \Imagick();
            $probe->newImage(16, 16, 'white', 'avif');
            return $probe->getImageBlob() !== '';
        } catch (\ImagickException) {
            return false;
        }
    }
}
