<?php

use PHPUnit\Framework\TestCase;
use Thems\PayU\{Ledger, Order_State, Payment};

/** The decisions about one order. test_books.py runs them on WooCommerce, in random sequences. */
final class LedgerTest extends TestCase
{
    private const HELD = 'WAITING_FOR_CONFIRMATION';

    /** A payment of 100. `$refunds` are its refunds' amounts by status. */
    private static function payment(string $status, array $refunds = [], array $more = []): array
    {
        $list = array_map(fn($state, $units) => ['refundId' => $state, 'status' => $state, 'amount' => $units], array_keys($refunds), $refunds);
        return $more + ['status' => $status, 'refunds' => json_encode($list), 'payu_id' => 'P', 'units' => 100, 'currency' => 'PLN',
            'created_at' => time()];
    }

    public static function cases(): array
    {
        [$paid, $held, $new] = [self::payment('COMPLETED'), self::payment(self::HELD), self::payment('NEW')];
        $back = fn(int $units, string $status = 'FINALIZED') => self::payment('COMPLETED', [$status => $units]);
        [$partly, $cash] = [['capture_units' => 60], ['paid_outside' => 30] + $paid];
        return [
            'paid' => [[], [$paid], ''],
            'the shop has no decimals now' => [['total' => 120, 'tolerance' => 50], [$paid], ''],
            'authorised, on hold' => [['stage' => 'waiting'], [$held], ''],
            'authorised for days' => [['stage' => 'waiting'], [['created_at' => 1] + $held], 'stuck 100'],
            'authorised, processing' => [[], [$held], 'take 100, capture 100'],
            'authorised, lowered' => [['total' => 60], [$held], 'take 60, capture 100'],
            'authorised, raised' => [['total' => 150], [$held], 'take 100, capture 100'],
            'authorised, another currency' => [['currency' => 'EUR'], [$held], 'capture 100'],
            'authorised, free' => [['total' => 0], [$held], 'cancel, void 100'],
            'authorised, deleted' => [['stage' => 'gone'], [$held], 'cancel, void 100'],
            'authorised, paid in cash' => [['is_ours' => false], [$held], 'cancel, void 100'],
            'an authorisation outranks a newer attempt' => [['stage' => 'waiting'], [$new, $held], 'cancel'],
            'the authorisation expired' => [[], [self::payment('CANCELED')], 'unpaid 100'],
            'captured in part' => [['total' => 60], [$partly + $paid], ''],
            'captured in part, perhaps' => [['total' => 60], [$partly + ['unsure' => 1] + $paid], 'capture-unknown 60'],
            'paid, raised' => [['total' => 150], [$paid], 'total 50'],
            'paid, lowered' => [['total' => 60], [$paid], 'overpaid 40'],
            'paid, lowered, paid back' => [['total' => 60], [$back(40)], ''],
            'paid, cancelled' => [['stage' => 'closed'], [$paid], 'canceled 100'],
            'paid, deleted' => [['stage' => 'gone'], [$paid], 'gone 100'],
            'paid twice' => [[], [$paid, $paid], 'twice 100'],
            'paid twice, paid back once' => [[], [$paid, $back(100)], ''],
            'refunded in the panel' => [[], [$back(50)], 'book 50, refund-unknown 50'],
            'refunded in the panel and entered' => [['refunded' => 50], [$back(50, 'PENDING')], ''],
            'PayU cancelled the refund' => [['refunded' => 50], [$back(50, 'CANCELED')], 'refund 50'],
            'refunded in cash' => [['refunded' => 30], [$cash], ''],
            'refunded in cash, then cancelled' => [['refunded' => 30, 'stage' => 'closed'], [$cash], 'canceled 70'],
            'refunded in cash, then raised' => [['refunded' => 30, 'total' => 150], [$cash], 'total 50'],
            'refunded in cash, then more' => [['refunded' => 40], [$cash], 'refund 10'],
            'the refund is unconfirmed' => [['refunded' => 50], [$back(50, 'UNCONFIRMED')], 'refund 50'],
        ];
    }

    /** @dataProvider cases */
    public function test_what_is_done_and_flagged(array $shown, array $rows, string $expected): void
    {
        $order = new Order_State();
        foreach ($shown + ['stage' => 'paid', 'is_ours' => true, 'total' => 100, 'currency' => 'PLN'] as $name => $value) {
            $order->$name = $value;
        }
        $ledger = new Ledger($order, array_map(fn($id, $row) => new Payment((object) (['id' => $id] + $row)), array_keys($rows), $rows));
        $found = $ledger->get_unbooked() > 0 ? ["book {$ledger->get_unbooked()}"] : [];
        foreach ($ledger->payments as $one) {
            $found[] = $ledger->needs_void($one) ? 'cancel' : '';
            $found[] = $ledger->get_units_to_capture($one) ? "take {$ledger->get_units_to_capture($one)}" : '';
            $found[] = implode(' ', $ledger->find_problem($one) ?? []);
        }
        $this->assertSame($expected, implode(', ', array_filter($found)));
    }
}
