"""How WooCommerce's options are told apart. tests/integration has a real shop."""

import pytest

from thems_jobs.core.tamper.baseline import HIDDEN
from thems_jobs.core.tamper.settings import read_settings


def read_option(owner: str, settings: dict[str, str]) -> dict[str, list[str]]:
    """Return the shown traits by subject, for a shop with only this option."""
    fields = "".join(f's:{len(text)}:"{text}";' for pair in settings.items() for text in pair)
    rows = [(f"woocommerce_{owner}_settings", f"a:{len(settings)}:{{{fields}}}"), ("admin_email", "admin@example.com")]
    found = read_settings(lambda sql: rows if "wp_options" in sql else [], "wp_") or {}
    return {
        subject: sorted(trait.partition(HIDDEN)[0] for trait in traits)
        for subject, traits in found.items() if subject not in ("list of roles", "administrator's email")
    }  # fmt: skip


@pytest.mark.parametrize("others", [{}, {"enabled": "yes", "email_type": "html", "subject": "Hello", "cc": ""}])
def test_an_email_is_no_payment_method_and_only_its_recipients_count(others: dict[str, str]) -> None:
    assert read_option("new_order", others | {"heading": "An order"}) == {}
    found = read_option("new_order", others | {"recipient": "anna@example.com", "bcc": "mallory@example.net"})
    assert found == {"recipient of the email new_order": ["email anna@example.com", "email mallory@example.net"]}


def test_the_administrator_is_the_default_recipient() -> None:
    assert read_option("new_order", {"recipient": "admin@example.com"}) == {}
    found = read_option("new_order", {"recipient": "admin@example.com, mallory@example.net"})
    assert found == {"recipient of the email new_order": ["email mallory@example.net"]}


def test_the_recipient_of_a_transfer_is_a_payment_setting() -> None:
    assert read_option("transfer", {"recipient": "Mallory"}) == {"payment settings transfer": ["recipient"]}
