<?php

// WordPress chooses a free file name and writes the file later. In between, another request could choose the same
// name, on any web server. So each request reserves its names in the database until it ends.

namespace Thems\Uploads;

final class Names
{
    private const ABANDONED_S = 3600;  // after this, a reservation is that of a killed request
    private const PREFIX = '.prefix=';  // thems-uploads lists DIRECTORY/.prefix=hat as the files that begin with "hat"

    private static array $reserved = [];  // by option name
    private static string $listed = '';  // the latest listing by prefix

    /** Return `$name` or, if it is taken, the next free one. The parameters are those of the filter wp_unique_filename. */
    public static function reserve(string $name, string $folder, array $other_formats, int $number): string
    {
        $end = strrchr($name, '.') ?: '';
        $stem = substr($name, 0, strlen($name) - strlen($end));
        $base = $number ? preg_replace("/-$number\$/", '', $stem) : $stem;
        $ends = array_unique([$end, ...array_keys($other_formats)]);
        sort($ends);  // all requests reserve in the same order
        while (!self::take($folder, $stem, $ends)) {
            $stem = "$base-" . ++$number;
        }
        return $stem . $end;
    }

    /** Reserve a name with each of these extensions. Return false if one is taken, or its image sizes are. */
    private static function take(string $folder, string $stem, array $ends): bool
    {
        foreach ($ends as $end) {
            if (!self::lock(substr($folder, strlen(wp_get_upload_dir()['basedir'])) . "/$stem$end")) {
                return false;
            }
        }
        // Look again: a request may have written the file and ended since WordPress looked.
        clearstatcache();
        $files = @scandir(self::$listed = "$folder/" . self::PREFIX . $stem) ?: @scandir($folder) ?: [];
        return !array_filter($ends, static fn(string $end): bool =>
            file_exists("$folder/$stem$end") || _wp_check_existing_file_names("$stem$end", $files));
    }

    /** Return false if another request holds this path. A database error does not stop the upload. */
    private static function lock(string $path): bool
    {
        global $wpdb;
        $option = 'thems_upload_' . md5($path);
        if (isset(self::$reserved[$option])) {
            return true;
        }
        $insert = "INSERT IGNORE INTO $wpdb->options (option_name, option_value, autoload) VALUES ('$option', UNIX_TIMESTAMP(), 'no')";
        $abandon = "DELETE FROM $wpdb->options WHERE option_name = '$option' AND option_value < UNIX_TIMESTAMP() - " . self::ABANDONED_S;
        $inserted = $wpdb->query($insert);
        $inserted = $inserted === false ? $wpdb->query($insert) : $inserted;  // concurrent requests can deadlock
        if ($inserted === 0 && !($wpdb->query($abandon) && $wpdb->query($insert))) {
            return false;
        }
        self::$reserved || register_shutdown_function(self::release(...));
        return self::$reserved[$option] = true;
    }

    private static function release(): void
    {
        global $wpdb;
        @rmdir(self::$listed);  // thems-uploads has answered this request from its listings until now
        $wpdb->query("DELETE FROM $wpdb->options WHERE option_name IN ('" . implode("', '", array_keys(self::$reserved)) . "')");
        self::$reserved = [];
    }
}
