<?php

// A minimal S3 client with AWS Signature Version 4.

namespace Thems\Uploads;

use RuntimeException;

final class Store
{
    private const RETRY_S = 20;  // writes pause for a few seconds while storage nodes are replaced
    private const FAIL_FAST_S = 30;  // after a timeout, fail at once for this long: a page may make many requests

    private float $down_until = 0;
    private \CurlHandle $curl;

    /**
     * $endpoint is http://HOST:PORT. $before is the previous secret, which is tried after a 403 during rotation.
     * $host is the Host header, if $endpoint is a proxy for a service with another name.
     */
    public function __construct(
        private string $endpoint,
        private string $user,
        private string $secret,
        private string $before = '',
        private string $host = '',
        private string $region = 'us-east-1'
    ) {
        $this->host = $host ?: preg_replace('#^https?://#', '', $endpoint);
        $this->curl = curl_init();
    }

    /**
     * Request an object, or the bucket if $key is ''. Return [status, headers]; the response body is written to $into.
     * Connection errors and 5xx responses are retried. Throw RuntimeException if they persist for RETRY_S.
     *
     * @param resource|null $body the request body, sent from its start
     * @param resource|null $into
     */
    public function ask(string $method, string $bucket, string $key, $body = null, $into = null, array $query = [], array $headers = []): array
    {
        if (microtime(true) < $this->down_until) {
            throw new RuntimeException("object storage is unavailable: $method: skipped after a recent failure");
        }
        $deadline = microtime(true) + self::RETRY_S;
        $tried = $this->before === '';
        for ($pause_s = 0.2;; $pause_s *= 2) {
            [$status, $received, $error] = $this->try($method, "/$bucket" . ($key === '' ? '' : "/$key"), $body, $into, $query, $headers);
            if ($status === 403 && !$tried) {
                $tried = true;
                [$this->secret, $this->before] = [$this->before, $this->secret];
                continue;
            }
            if ($status !== 0 && $status < 500) {
                return [$status, $received];
            }
            if (microtime(true) + $pause_s > $deadline) {
                $this->down_until = microtime(true) + self::FAIL_FAST_S;
                throw new RuntimeException("object storage is unavailable: $method: " . ($error ?: "HTTP $status"));
            }
            usleep((int) ($pause_s * 1e6));
        }
    }

    /** Return [Host header, URL path with query] with which anybody can GET an object for $valid_s seconds. */
    public function presign(string $bucket, string $key, int $valid_s): array
    {
        $at = gmdate('Ymd\THis\Z');
        $path = implode('/', array_map('rawurlencode', explode('/', "/$bucket/$key")));
        $query = http_build_query([
            'X-Amz-Algorithm' => 'AWS4-HMAC-SHA256', 'X-Amz-Credential' => "$this->user/{$this->scope($at)}",
            'X-Amz-Date' => $at, 'X-Amz-Expires' => $valid_s, 'X-Amz-SignedHeaders' => 'host',
        ], '', '&', PHP_QUERY_RFC3986);
        $signature = $this->sign($at, "GET\n$path\n$query\nhost:$this->host\n\nhost\nUNSIGNED-PAYLOAD");
        return [$this->host, "$path?$query&X-Amz-Signature=$signature"];
    }

    private function try(string $method, string $path, $body, $into, array $query, array $headers): array
    {
        $into ??= fopen('php://temp', 'w+');
        ftruncate($into, 0);
        rewind($into);
        $hash = hash_init('sha256');
        if ($body) {
            rewind($body);
            hash_update_stream($hash, $body);
            rewind($body);
        }
        ksort($query);
        $path = implode('/', array_map('rawurlencode', explode('/', $path)));
        $query = http_build_query($query, '', '&', PHP_QUERY_RFC3986);
        $received = [];
        curl_reset($this->curl);
        curl_setopt_array($this->curl, [
            CURLOPT_URL => $this->endpoint . $path . ($query === '' ? '' : "?$query"),
            CURLOPT_CUSTOMREQUEST => $method,
            CURLOPT_NOBODY => $method === 'HEAD',
            CURLOPT_HTTPHEADER => $this->signed($method, $path, $query, hash_final($hash), $headers),
            CURLOPT_CONNECTTIMEOUT => 3,
            CURLOPT_LOW_SPEED_LIMIT => 1,
            CURLOPT_LOW_SPEED_TIME => 10,
            CURLOPT_WRITEFUNCTION => static fn($_, string $data): int => (int) fwrite($into, $data),
            CURLOPT_HEADERFUNCTION => static function ($_, string $line) use (&$received): int {
                [$name, $value] = [...explode(':', $line, 2), ''];
                $received[strtolower($name)] = trim($value);
                return strlen($line);
            },
        ] + ($body ? [CURLOPT_UPLOAD => true, CURLOPT_INFILE => $body, CURLOPT_INFILESIZE => fstat($body)['size']] : []));
        $done = curl_exec($this->curl);
        rewind($into);
        return [$done ? curl_getinfo($this->curl, CURLINFO_RESPONSE_CODE) : 0, $received, curl_error($this->curl)];
    }

    private function signed(string $method, string $path, string $query, string $hash, array $headers): array
    {
        $at = gmdate('Ymd\THis\Z');
        $headers += ['host' => $this->host, 'x-amz-content-sha256' => $hash, 'x-amz-date' => $at];
        ksort($headers);
        $names = implode(';', array_keys($headers));
        $lines = array_map(static fn(string $name, string $value) => "$name:$value", array_keys($headers), $headers);
        $signature = $this->sign($at, implode("\n", [$method, $path, $query, ...$lines, '', $names, $hash]));
        return [
            ...$lines, 'Expect:',
            "Authorization: AWS4-HMAC-SHA256 Credential=$this->user/{$this->scope($at)},SignedHeaders=$names,Signature=$signature",
        ];
    }

    private function scope(string $at): string
    {
        return substr($at, 0, 8) . "/$this->region/s3/aws4_request";
    }

    private function sign(string $at, string $request): string
    {
        $scope = $this->scope($at);
        $key = "AWS4$this->secret";
        foreach (explode('/', $scope) as $part) {
            $key = hash_hmac('sha256', $part, $key, true);
        }
        return hash_hmac('sha256', "AWS4-HMAC-SHA256\n$at\n$scope\n" . hash('sha256', $request), $key);
    }
}
