<?php

// A stream wrapper for uploads in object storage, such as uploads://2026/12/hat.jpg. WordPress and plugins use
// PHP's normal file functions, and every web server sees the same files.

namespace Thems\Uploads;

use RuntimeException;

// The root directory. It needs a name because WordPress and plugins strip trailing slashes, even from `uploads://`.
const ALL = 'uploads://all';

final class Files
{
    private const FILE = 0100666;
    private const FOLDER = 0040777;
    private const TO_RUN = 128;  // STREAM_OPEN_FOR_INCLUDE, set for include and require

    public static Store $store;
    public static string $pictures;  // the public bucket
    public static string $others;  // the private bucket
    /** @var callable(string): string */
    public static $type;  // returns the content type for a file name

    public $context;  // set by PHP
    private string $path;
    private $file;  // a local buffer of the open object
    private bool $changed = false;
    private array $names = [];

    public static function begin(Store $store, string $pictures, string $others, callable $type): void
    {
        [self::$store, self::$pictures, self::$others, self::$type] = [$store, $pictures, $others, $type];
        stream_wrapper_register('uploads', self::class);
    }

    /**
     * Return [bucket, key]. The media library's year directories are public, as are top-level files other than
     * WooCommerce's exports. Everything else, such as paid downloads, is private.
     */
    private static function place(string $path): array
    {
        $key = trim(preg_replace(['#/+#', '#^/?all(/|$)#'], ['/', ''], explode('://', $path, 2)[1]), '/');
        $top = strstr($key, '/', true);
        $export = preg_match('/^wc-.*\.csv$/i', $key);
        $public = $top === false ? !self::is_folder($key) && !$export : preg_match('/^\d{4}$/', $top);
        return [$public ? self::$pictures : self::$others, $key];
    }

    /** S3 has no directories. Any name without a dot is treated as an existing directory. */
    private static function is_folder(string $key): bool
    {
        return !str_contains(basename($key), '.');
    }

    /** Request an object and return [status, headers]. If storage is unavailable, warn and return status 0. */
    private static function ask(string $method, string $path, $body = null, $into = null, array $headers = []): array
    {
        try {
            return self::$store->ask($method, ...self::place($path), body: $body, into: $into, headers: $headers);
        } catch (RuntimeException $error) {
            trigger_error($error->getMessage(), E_USER_WARNING);
            return [0, []];
        }
    }

    // Files

    public function stream_open(string $path, string $mode, int $options): bool
    {
        if ($options & self::TO_RUN) {
            trigger_error("$path is an upload and must not be executed", E_USER_WARNING);
            return false;
        }
        [$this->path, $this->file] = [$path, fopen('php://temp', 'w+')];
        $status = $mode[0] === 'w' ? 404 : self::ask('GET', $path, into: $this->file)[0];
        $there = $status === 200;
        if ($mode[0] === 'r' ? !$there : ($status !== 404 && (!$there || $mode[0] === 'x'))) {
            if ($options & STREAM_REPORT_ERRORS) {
                trigger_error("$path cannot be opened (HTTP $status)", E_USER_WARNING);
            }
            return false;
        }
        if (!$there) {
            ftruncate($this->file, 0);  // discard the error response's body
            $this->changed = true;
        }
        fseek($this->file, 0, $mode[0] === 'a' ? SEEK_END : SEEK_SET);
        return true;
    }

    public function stream_read(int $count): string|false
    {
        return fread($this->file, $count);
    }

    public function stream_write(string $data): int
    {
        $this->changed = true;
        return (int) fwrite($this->file, $data);
    }

    public function stream_eof(): bool
    {
        return feof($this->file);
    }

    public function stream_tell(): int
    {
        return (int) ftell($this->file);
    }

    public function stream_seek(int $offset, int $whence = SEEK_SET): bool
    {
        return fseek($this->file, $offset, $whence) === 0;
    }

    public function stream_truncate(int $size): bool
    {
        $this->changed = true;
        return ftruncate($this->file, $size);
    }

    public function stream_stat(): array
    {
        return self::stat(self::FILE, fstat($this->file)['size'], time());
    }

    public function stream_lock(): bool
    {
        return true;  // object writes are atomic
    }

    public function stream_set_option(): bool
    {
        return false;
    }

    public function stream_flush(): bool
    {
        if ($this->changed) {
            $position = ftell($this->file);
            $status = self::ask('PUT', $this->path, $this->file, headers: ['content-type' => (self::$type)($this->path)])[0];
            fseek($this->file, $position);
            $this->changed = $status !== 200;
        }
        return !$this->changed;
    }

    public function stream_close(): void
    {
        $this->stream_flush();  // PHP skips the flush if nothing was written, as with a new empty file
    }

    public function stream_metadata(string $path, int $option): bool
    {
        return $option !== STREAM_META_TOUCH || $this->url_stat($path) || file_put_contents($path, '') !== false;
    }

    public function unlink(string $path): bool
    {
        return in_array(self::ask('DELETE', $path)[0], [200, 204], true);
    }

    public function rename(string $from, string $to): bool
    {
        return copy($from, $to) && $this->unlink($from);
    }

    public function url_stat(string $path): array|false
    {
        if (self::is_folder(self::place($path)[1])) {
            return self::stat(self::FOLDER, 0, 0);
        }
        [$status, $headers] = self::ask('HEAD', $path);
        return $status === 200
            ? self::stat(self::FILE, (int) $headers['content-length'], (int) strtotime($headers['last-modified'])) : false;
    }

    private static function stat(int $mode, int $size, int $since): array
    {
        return ['mode' => $mode, 'size' => $size, 'nlink' => 1, 'mtime' => $since, 'atime' => $since, 'ctime' => $since];
    }

    // Directories

    public function mkdir(): bool
    {
        return true;
    }

    public function rmdir(): bool
    {
        return true;
    }

    public function dir_opendir(string $path): bool
    {
        [$bucket, $key] = self::place("$path/.");
        $folder = rtrim($key, '.');
        $query = ['list-type' => '2', 'delimiter' => '/', 'prefix' => $folder];
        try {
            do {
                [$status] = self::$store->ask('GET', $bucket, '', into: $page = fopen('php://temp', 'w+'), query: $query);
                $found = $status === 200 ? simplexml_load_string(stream_get_contents($page)) : false;
                if (!$found) {
                    return false;
                }
                foreach (
                    [...$found->xpath('*[local-name()="Contents"]/*[local-name()="Key"]'),
                    ...$found->xpath('*[local-name()="CommonPrefixes"]/*[local-name()="Prefix"]')] as $name
                ) {
                    $this->names[] = basename((string) $name);
                }
                $query['continuation-token'] = (string) $found->NextContinuationToken;
            } while ((string) $found->IsTruncated === 'true');
        } catch (RuntimeException $error) {
            trigger_error($error->getMessage(), E_USER_WARNING);
            return false;
        }
        return true;
    }

    public function dir_readdir(): string|false
    {
        $name = current($this->names);
        next($this->names);
        return $name;
    }

    public function dir_rewinddir(): bool
    {
        reset($this->names);
        return true;
    }

    public function dir_closedir(): bool
    {
        return true;
    }
}
