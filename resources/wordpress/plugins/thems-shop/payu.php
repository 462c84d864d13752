<?php

// PayU payments for the built-in sample shop. Needs the thems-payu plugin and a point of sale for EUR.

namespace Thems\Shop;

use Thems\PayU\{Checkout, Failure, Orders, Payment, Payments, Problems, Refund, Return_Page, Settings};

function takes_payu(): bool
{
    return class_exists(Settings::class) && Settings::for_currency('EUR') !== null;
}

/** Return the payment URL for an order, or null on failure. The order is then deleted, unless it is locked. */
function pay(int $order): ?string
{
    global $wpdb;
    $found = $wpdb->get_row($wpdb->prepare('SELECT * FROM ' . table('orders') . ' WHERE id = %d', $order));
    $amount = number_format($found->cents / 100, 2, '.', '');
    try {
        return Checkout::start($order, $amount, 'EUR', [
            'description' => get_bloginfo('name') . ": $order", 'customerIp' => $_SERVER['REMOTE_ADDR'],
            'buyer' => ['email' => $found->email, 'language' => substr(get_locale(), 0, 2)],
            'products' => [['name' => "$order", 'unitPrice' => "$found->cents", 'quantity' => '1']],
        ]);
    } catch (Failure $failure) {
        if ($failure->reason !== Failure::BUSY) {  // BUSY means a double click: the order is already being paid
            take_back($order);
        }
        return null;
    }
}

/** The plugin's own table records the payments, so the shop only has to notify the buyer. */
final class PayuOrders implements Orders
{
    public function paid(Payment $payment): void
    {
        global $wpdb;
        $email = $wpdb->get_var($wpdb->prepare('SELECT email FROM ' . table('orders') . ' WHERE id = %d', $payment->order_id));
        if ($email) {
            wp_mail($email, "Order $payment->order_id is paid", "We have received {$payment->amount()}. Thank you!");
        } else {
            Payments::change($payment, ['problem' => Problems::GONE, 'problem_units' => $payment->units]);
        }
    }

    public function authorised(Payment $payment): void
    {
    }

    public function not_paid(Payment $payment): void
    {
        take_back($payment->order_id);
    }

    public function refunded(Payment $payment, Refund $refund): void
    {
    }

    public function balance(int $order_id): void
    {
    }

    public function page_after(Payment $payment): string
    {
        $is_off = Return_Page::has_left($payment);
        return add_query_arg($is_off ? ['sorry' => 'unpaid'] : ['order' => $payment->order_id], home_url('/cart/'));
    }
}

add_filter('thems_payu_orders', static fn() => new PayuOrders());
