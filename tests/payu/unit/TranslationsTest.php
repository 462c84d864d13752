<?php

use PHPUnit\Framework\TestCase;

final class TranslationsTest extends TestCase
{
    private const PLUGIN = __DIR__ . '/../../../resources/wordpress/plugins/thems-payu';

    /** Return all translatable strings of the plugin. */
    private static function texts(): array
    {
        $found = [];
        foreach (glob(self::PLUGIN . '/{includes,woocommerce}/*.php', GLOB_BRACE) as $file) {
            $text = "/\\b(?:__|esc_html__|esc_attr__)\\( ('(?:[^'\\\\]|\\\\.)*'), 'thems-payu' \\)/";
            preg_match_all($text, file_get_contents($file), $matches);
            $found = [...$found, ...array_map(static fn($literal) => eval("return $literal;"), $matches[1])];
        }
        return array_values(array_unique($found));
    }

    /** @dataProvider languages */
    public function test_every_text_is_translated_with_the_same_placeholders(string $file): void
    {
        $messages = (require $file)['messages'];
        $this->assertGreaterThan(50, count(self::texts()));
        $this->assertEqualsCanonicalizing(self::texts(), array_keys($messages));
        foreach ($messages as $text => $translated) {
            $this->assertSame(self::marks($text), self::marks($translated), $text);
        }
    }

    public function test_the_template_has_every_text(): void
    {
        preg_match_all('/^msgid "(.+)"$/m', file_get_contents(self::PLUGIN . '/languages/thems-payu.pot'), $found);
        $this->assertEqualsCanonicalizing(self::texts(), array_map('stripslashes', $found[1]), 'run: make pot');
    }

    public static function languages(): array
    {
        $files = glob(self::PLUGIN . '/languages/*.l10n.php');
        return array_combine(array_map('basename', $files), array_map(static fn($file) => [$file], $files));
    }

    private static function marks(string $text): array
    {
        preg_match_all('/%(?:\d\$)?s/', $text, $found);
        sort($found[0]);
        return $found[0];
    }
}
