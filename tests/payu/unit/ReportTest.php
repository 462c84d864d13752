<?php

use PHPUnit\Framework\TestCase;
use Thems\PayU\{Payment, Report};

final class ReportTest extends TestCase
{
    private const ORDER = ['orderId' => 'P1', 'extOrderId' => '7-ab', 'merchantPosId' => '1', 'totalAmount' => '1999',
        'currencyCode' => 'EUR', 'status' => 'COMPLETED'];

    private static function payment(string $status, bool $settled = false, string $payu_id = 'P1'): Payment
    {
        return new Payment((object) ['id' => 1, 'order_id' => 7, 'reference' => '7-ab', 'payu_id' => $payu_id, 'pos_id' => '1',
            'units' => 1999, 'currency' => 'EUR', 'status' => $status, 'settled' => $settled, 'problem' => '', 'created_at' => 0,
            'asked_at' => 0]);
    }

    private static function follows(array $changed, Payment $payment): string
    {
        return (new Report($changed + self::ORDER))->follows($payment);
    }

    public function test_only_the_full_amount_of_the_same_payment_counts(): void
    {
        $payment = self::payment('PENDING');
        $this->assertSame(Report::PAID, self::follows([], $payment));
        $this->assertSame(Report::PAID, self::follows([], self::payment('NEW', false, '')), 'PayU\'s response was lost');
        foreach ([['totalAmount' => '1998'], ['totalAmount' => '19.99'], ['totalAmount' => '-1999'], ['totalAmount' => ['1999']],
            ['totalAmount' => '1999e0'], ['currencyCode' => 'PLN']] as $changed) {
            $this->assertSame(Report::MISMATCH, self::follows($changed, $payment), json_encode($changed));
        }
        foreach ([['orderId' => 'P2'], ['extOrderId' => '8-cd'], ['merchantPosId' => '2'], ['extOrderId' => null]] as $changed) {
            $this->assertSame(Report::ANOTHER, self::follows($changed, $payment), json_encode($changed));
        }
    }

    /** Once a payment is completed, no sequence of notifications changes it. */
    public function test_every_order_of_notifications_ends_the_same(): void
    {
        $statuses = ['NEW', 'PENDING', 'WAITING_FOR_CONFIRMATION', 'COMPLETED', 'CANCELED', 'SOMETHING_NEW'];
        foreach (range(0, 499) as $seed) {
            mt_srand($seed);
            [$status, $settled, $paid] = ['NEW', false, 0];
            foreach (range(1, 12) as $_) {
                $word = $statuses[mt_rand(0, 5)];
                $follows = self::follows(['status' => $word], self::payment($status, $settled));
                $paid += (int) ($follows === Report::PAID);
                if ($follows !== Report::KNOWN) {
                    $status = $word;
                    $settled = in_array($follows, [Report::PAID, Report::CANCELED], true);
                }
                if ($paid) {
                    $this->assertSame(['COMPLETED', true, 1], [$status, $settled, $paid]);
                }
            }
        }
    }
}
