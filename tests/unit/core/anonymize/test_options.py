"""Which values of options count as secrets."""

import pytest

from thems_jobs.core.anonymize.options import mask_option


@pytest.mark.parametrize(
    ("name", "value", "masked"),
    [
        ("mailserver_pass", "password", ""),
        ("wordpress_api_key", "abc", ""),
        ("ppcp_client_secret_production", "abc", ""),
        ("publishable_key", "pk_0123456789abc", ""),
        ("api_signature", "plain", ""),
        ("CRC_key", "plain", ""),
        ("webhook_url", "https://chat.example/a", ""),
        ("server", "smtps://user:word@mail.example", ""),
        ("anything", "sk_" + "live_abc", ""),
        ("woocommerce_registration_generate_password", "yes", "yes"),
        ("woocommerce_myaccount_lost_password_endpoint", "lost-password", "lost-password"),
        ("sort_key", "price", "price"),
        ("cache_bypass", "/cart/", "/cart/"),
        ("recipients", "ada@example.com, bob@example.com", "staff@example.invalid, staff@example.invalid"),
        ("logo", "/logo@2x.png", "/logo@2x.png"),
        (
            "json",
            '{"a": {"accessToken": "x", "n": 1}, "tokens": ["y"]}',
            '{"a":{"accessToken":"","n":1},"tokens":[""]}',
        ),
        ("json", '{"url": "a\\/b"}', '{"url": "a\\/b"}'),
        ("not_json", "[shortcode]", "[shortcode]"),
        ("broken", 'a:1:{s:6:"secret";s:9:"abc";}', ""),
        ("enum", 'a:2:{i:0;E:3:"A:B";s:3:"pwd";s:1:"x";}', 'a:2:{i:0;E:3:"A:B";s:3:"pwd";s:0:"";}'),
        ("api_token", 's:3:"abc";', 's:0:"";'),
    ],
)
def test_secrets_and_addresses_are_removed(name: str, value: str, masked: str) -> None:
    assert mask_option(name.encode(), value.encode()).decode() == masked
