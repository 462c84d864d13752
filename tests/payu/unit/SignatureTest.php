<?php

use PHPUnit\Framework\TestCase;
use Thems\PayU\Signature;

final class SignatureTest extends TestCase
{
    private const KEY = '13a980d4f851f3d9a1cfc792fb1f5e50';
    private const BODIES = ['{"order":{}}', "{\n  \"a\" : \"\\u017c/\xc5\xbc\"\n}", ''];

    private static function header(string $body, string $algorithm, string $hash, string $key = self::KEY): string
    {
        return 'sender=checkout;signature=' . hash($hash, $body . $key) . ";algorithm=$algorithm;content=DOCUMENT";
    }

    public static function algorithms(): array
    {
        return [['MD5', 'md5'], ['SHA-1', 'sha1'], ['SHA-256', 'sha256'], ['SHA-384', 'sha384'], ['SHA-512', 'sha512'],
            ['SHA1', 'sha1'], ['SHA256', 'sha256'], ['SHA512', 'sha512']];
    }

    /** @dataProvider algorithms */
    public function test_exactly_the_signed_body_is_accepted(string $algorithm, string $hash): void
    {
        foreach (self::BODIES as $body) {
            $header = self::header($body, $algorithm, $hash);
            $this->assertTrue(Signature::is_valid($header, $body, self::KEY));
            $this->assertFalse(Signature::is_valid($header, "$body ", self::KEY));
            $this->assertFalse(Signature::is_valid($header, $body, 'another'));
        }
    }

    public function test_the_sender_cannot_choose_an_algorithm_or_an_empty_key(): void
    {
        foreach (['crc32b', 'MD4', 'adler32', 'SHA-0', ''] as $algorithm) {
            $this->assertFalse(Signature::is_valid(self::header('{}', $algorithm, 'crc32b'), '{}', self::KEY));
        }
        $this->assertFalse(Signature::is_valid(self::header('{}', 'MD5', 'md5', ''), '{}', ''));
        foreach (['', 'signature=', 'signature', ';;=;', 'sender=checkout;signature=;algorithm=MD5'] as $header) {
            $this->assertFalse(Signature::is_valid($header, '{}', self::KEY));
        }
    }

    /**
     * Compare with PayU's own library, which is not bundled. Set OPENPAYU=PATH to an unpacked openpayu_php.
     *
     * @dataProvider algorithms
     */
    public function test_payus_own_library_agrees(string $algorithm, string $hash): void
    {
        if (!getenv('OPENPAYU')) {
            $this->markTestSkipped('needs PayU\'s library: OPENPAYU=PATH');
        }
        require_once getenv('OPENPAYU') . '/lib/openpayu.php';
        foreach (self::BODIES as $body) {
            foreach ([self::KEY, 'another'] as $key) {
                $header = self::header($body, $algorithm, $hash, $key);
                $theirs = OpenPayU_Util::parseSignature($header);
                $this->assertSame(
                    OpenPayU_Util::verifySignature($body, $theirs['signature'], self::KEY, $theirs['algorithm']),
                    Signature::is_valid($header, $body, self::KEY)
                );
            }
        }
    }
}
