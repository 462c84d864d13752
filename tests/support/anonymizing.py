"""The anonymizer on a database server of this host, and a shop's data with markers that it must remove."""

import subprocess
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import cast

from thems_jobs.clients.mysql.shell import SqlShell
from thems_jobs.clients.ssh import Ssh
from thems_jobs.core.schema.anonymize import Rules
from thems_jobs.core.shop.manifest import Component, Manifest
from thems_jobs.ops.shop.anonymize import Anonymizer

MARKER = "zqx"  # in every planted value; in no hexadecimal digest, and in nothing of WordPress
CUSTOMER = {
    "first_name": "Zqxfirst", "last_name": "Zqxlast", "company": "Zqx Ltd", "address_1": "Zqxstreet 1",
    "address_2": "Zqxflat", "city": "Zqxcity", "postcode": "10115", "country": "DE", "email": "zqx@example.com",
    "phone": "5550199777", "state": "DE-BE",  # if omitted, WooCommerce 11.4 checks the default state against DE
}  # fmt: skip
MARKERS = (MARKER.encode(), CUSTOMER["phone"].encode())
# PHP for any WordPress. A name with "unknown" has no rule.
PLANT = r"""
require_once ABSPATH . 'wp-admin/includes/admin.php';
$user = wp_insert_user(['user_login' => uniqid('zqxlogin'), 'user_email' => uniqid('zqx') . '@example.com',
    'user_pass' => 'a-long-one', 'first_name' => 'Zqxfirst', 'description' => 'Zqx is me', 'role' => 'subscriber']);
WP_Session_Tokens::get_instance($user)->update('token', ['expiration' => time() + 9999, 'ua' => 'Zqxbrowser']);
WP_Application_Passwords::create_new_application_password($user, ['name' => 'zqxapp']);
update_user_meta($user, 'unknown_birthday', 'zqx-1990');
wp_insert_comment(['comment_post_ID' => 1, 'comment_author' => 'Zqxname', 'comment_author_email' => 'zqx@example.com',
    'comment_content' => 'I am Zqx', 'comment_agent' => 'Zqxbrowser', 'comment_meta' => ['unknown_title' => 'Zqx']]);
wp_create_user_request('zqx@example.com', 'export_personal_data');
wp_insert_post(['post_type' => 'unknown_look', 'post_title' => 'Spring', 'meta_input' => ['colour' => 'red']]);
set_transient('report', ['Zqxfirst'], 9999);
update_option('gateway_settings', ['enabled' => 'yes', 'live_secret_key' => 'zqxsecret', 'to' => 'zqx@example.com']);
global $wpdb;
$wpdb->query("CREATE TABLE IF NOT EXISTS {$wpdb->prefix}unknown_letters (id INT PRIMARY KEY, email TEXT)");
$wpdb->query("REPLACE INTO {$wpdb->prefix}unknown_letters VALUES (1, 'zqx@example.com')");
"""
# PHP for WooCommerce, after some orders.
PLANT_IN_WOOCOMMERCE = r"""
global $wpdb;
$product = wc_get_products(['limit' => 1])[0]->get_id();
$coupon = new WC_Coupon();
$coupon->set_props(['code' => uniqid(), 'amount' => 1, 'email_restrictions' => ['zqx@example.com']]);
$coupon->save();
$coupon->increase_usage_count('zqx@example.com');
foreach (wc_get_orders(['type' => 'shop_order', 'limit' => -1, 'status' => ['pending', 'processing']]) as $order) {
    $order->add_order_note('Zqx has called');
    $order->set_props(['transaction_id' => 'zqxpaid', 'customer_user_agent' => 'Zqxbrowser', 'customer_note' => 'Zqx']);
    $order->update_meta_data('_unknown_vat_number', 'zqxvat');
    $order->save();
    wc_add_order_item_meta(array_key_first($order->get_items()), 'unknown engraving', 'For Zqx');
    wc_create_refund(['order_id' => $order->get_id(), 'amount' => 1, 'reason' => 'Zqx is too tall']);
    Automattic\WooCommerce\Admin\API\Reports\Orders\Stats\DataStore::sync_order($order->get_id());
}
wp_insert_comment(['comment_post_ID' => $product, 'comment_type' => 'review', 'comment_author' => 'Zqxname',
    'comment_content' => 'Zqx likes it', 'comment_meta' => ['rating' => 5]]);
$hook = new WC_Webhook();
$hook->set_props(['topic' => 'order.created', 'secret' => 'zqxhook', 'delivery_url' => 'https://zqx.invalid/']);
$hook->save();
$wpdb->insert("{$wpdb->prefix}woocommerce_api_keys", ['user_id' => 1, 'consumer_secret' => 'cs_zqx']);
$card = new WC_Payment_Token_ECheck();
$card->set_props(['token' => 'zqxcard', 'last4' => '1234', 'gateway_id' => 'card', 'user_id' => 1]);
$card->save();
update_option('woocommerce_bacs_accounts', [['iban' => 'zqxiban']]);
as_schedule_single_action(time() + 9999, 'deliver', ['zqx@example.com']);
"""


class ThisHost:
    """Runs here, as the current user, what `Ssh` would run on a VM as root."""

    def spawn(self, _address: str, command: Sequence[str]) -> "subprocess.Popen[bytes]":
        assert command[0] == "sudo"
        return subprocess.Popen(command[1:], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def open_shell(socket: Path, database: str) -> SqlShell:
    return SqlShell(cast(Ssh, ThisHost()), "db-1", "", database, ("--no-defaults", "-uroot", f"--socket={socket}"))


def create_database(socket: Path, name: str) -> SqlShell:
    """Return an empty database."""
    open_shell(socket, "mysql").run(f"DROP DATABASE IF EXISTS {name}; CREATE DATABASE {name};")
    return open_shell(socket, name)


def build_anonymizer(shell: SqlShell, rules: Rules | None = None, prefix: str = "wp_") -> Anonymizer:
    site = Manifest(title="Shop", theme="", core=Component(), table_prefix=prefix)
    return Anonymizer(shell, replace(site, anonymize=rules) if rules else site)


def list_lines_with_markers(data: bytes) -> list[bytes]:
    return [line[:300] for line in data.lower().splitlines() if any(marker in line for marker in MARKERS)]
