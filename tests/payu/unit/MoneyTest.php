<?php

use PHPUnit\Framework\TestCase;
use Thems\PayU\{Failure, Money};

final class MoneyTest extends TestCase
{
    /** @dataProvider amounts */
    public function test_amounts_convert_to_payu_s_units($amount, string $currency, int $units, string $back): void
    {
        $this->assertSame($units, Money::to_units($amount, $currency));
        $this->assertSame($back, Money::format($units));
    }

    public static function amounts(): array
    {
        return [
            ['0.29', 'EUR', 29, '0.29'], ['19.99', 'EUR', 1999, '19.99'], [1234567.89, 'EUR', 123456789, '1234567.89'],
            ['1000', 'HUF', 100000, '1000.00'], ['0', 'PLN', 0, '0.00'],
        ];
    }

    public function test_no_amount_is_off_by_one(): void
    {
        for ($cents = 0; $cents < 200000; $cents += 7) {
            $this->assertSame($cents, Money::to_units($cents / 100, 'EUR'));
            $this->assertSame($cents, Money::to_units(Money::format($cents), 'EUR'));
        }
    }

    /** @dataProvider no_amounts */
    public function test_invalid_amounts_and_currencies_are_rejected($amount, string $currency): void
    {
        $this->expectException(Failure::class);
        Money::to_units($amount, $currency);
    }

    public static function no_amounts(): array
    {
        return [['1.005', 'EUR'], ['5900', 'JPY'], ['5900', 'ISK'], ['1.845', 'KWD'], ['1', 'KWD'], ['', 'EUR'], ['12 EUR', 'EUR'], ['1', 'euro']];
    }
}
