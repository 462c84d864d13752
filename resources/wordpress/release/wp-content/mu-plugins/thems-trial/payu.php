<?php

// A fake PayU for staging tests: payments run through the thems-payu plugin as usual, but no money moves.
// It answers the plugin's API requests. Its payment page sends the notification and redirects back to the shop.

namespace Thems\Trial;

const PAYU = 'https://payu.invalid';
const KEY = 'trial';

define('THEMS_PAYU_URL', PAYU);

function settings(): array
{
    $pos = ['currency' => get_option('woocommerce_currency', 'EUR'), 'id' => '1', 'second_key' => KEY, 'client_secret' => KEY];
    return ['enabled' => 'yes', 'title' => 'PayU', 'mode' => 'live', 'points_of_sale' => [$pos]];
}

function answer(string $method, string $path, array $order): array
{
    if (str_ends_with($path, '/authorize')) {
        return ['access_token' => KEY, 'expires_in' => 3600];
    }
    if ($method === 'POST') {
        $id = strtoupper(bin2hex(random_bytes(10)));
        set_transient("thems_trial_$id", ['orderId' => $id, 'status' => 'NEW'] + $order, HOUR_IN_SECONDS);
        return ['orderId' => $id, 'redirectUri' => home_url("/?thems-trial=$id")];
    }
    return ['orders' => [get_transient('thems_trial_' . basename($path))]];
}

/** Send the shop a signed notification over HTTP, as PayU does. Return the response body. */
function report(array $order): string
{
    $body = json_encode(['order' => ['status' => 'COMPLETED'] + $order]);
    $to = wp_parse_url($order['notifyUrl']);
    $at = getenv('THEMS_TRIAL_AT') ?: '127.0.0.1:8098';  // the shop's own URL would reach the live release
    $request = curl_init("http://$at{$to['path']}?{$to['query']}");  // WP_HTTP_BLOCK_EXTERNAL would block WordPress' own client
    curl_setopt_array($request, [CURLOPT_POSTFIELDS => $body, CURLOPT_TIMEOUT => 30, CURLOPT_RETURNTRANSFER => true, CURLOPT_HTTPHEADER => [
        "Host: {$to['host']}" . (isset($to['port']) ? ":{$to['port']}" : ''), "X-Forwarded-Proto: {$to['scheme']}", 'User-Agent: PayU',
        'Content-Type: application/json', 'OpenPayu-Signature: signature=' . md5($body . KEY) . ';algorithm=MD5',
    ]]);
    return curl_exec($request) ?: curl_error($request);
}

add_filter('option_woocommerce_thems_payu_settings', __NAMESPACE__ . '\settings');
add_filter('default_option_woocommerce_thems_payu_settings', __NAMESPACE__ . '\settings');

add_filter('pre_http_request', static function ($found, array $sent, string $url) {
    if (!str_starts_with($url, PAYU)) {
        return $found;
    }
    $order = is_string($sent['body']) ? (array) json_decode($sent['body'], true) : [];
    return ['response' => ['code' => 200], 'headers' => [], 'body' => json_encode(answer($sent['method'], $url, $order))];
}, 10, 3);

add_action('template_redirect', static function (): void {
    if (!isset($_GET['thems-trial'])) {
        return;
    }
    $order = get_transient('thems_trial_' . $_GET['thems-trial']);
    $response = report($order);
    if ($response !== '{"payu":"paid"}') {
        wp_die('The shop did not accept the payment notification: ' . esc_html(substr($response, 0, 200)), '', ['response' => 500]);
    }
    wp_redirect($order['continueUrl']);
    exit;
}, -1);
