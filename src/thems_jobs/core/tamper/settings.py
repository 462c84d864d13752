"""The accounts, keys and settings that the tamper check reads from the shop's database. All of it is untrusted."""
# ruff: noqa: S608 - the prefix is validated, and values are hexadecimal

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

from thems_jobs.core.tamper.baseline import HIDDEN, ROLE, Snapshot, compute_digest
from thems_jobs.core.tamper.php_values import Value, unserialize

# Takes SQL, and returns rows of text or None; [] if the table does not exist.
Query = Callable[[str], Sequence[Sequence[Any]]]
Traits = Iterator[tuple[str, str]]  # subject, trait

# The capabilities of WordPress and WooCommerce that change the site or show customers' data. Those of other plugins
# are left out, because their updates grant them.
PRIVILEGE = re.compile(
    r"manage_(options|woocommerce)|unfiltered_(html|upload)|upload_files|import|export|view_woocommerce_reports"
    r"|(list|create|edit|promote|delete)_users|(activate|edit|install|update)_(plugins|themes)|switch_themes"
    r"|edit_theme_options|edit_(others_|published_)?(posts|pages|products|shop_orders|shop_coupons)"
)
CUSTOMER_ROLES = frozenset({"customer", "subscriber"})  # a privilege for one is one change, not one for each customer
OPTIONS = {
    "siteurl": "site URL", "home": "home URL", "admin_email": "administrator's email",
    "new_admin_email": "pending administrator's email", "default_role": "role for new users",
    "woocommerce_checkout_page_id": "checkout page",
}  # fmt: skip
PAYMENT_OPTIONS = ("woocommerce\\_%\\_settings", "woocommerce_bacs_accounts", "woocommerce-ppcp-data-common")
# Shipping methods and integrations name their options as payment methods do.
NO_PAYMENT = re.compile(r"_(\d+|pickup_location|flat_rate|free_shipping|local_pickup|maxmind_geolocation)_settings$")
# So do WooCommerce's emails. Their recipients get customers' data. Staff's addresses are watched anyway.
EMAIL = re.compile(r"(new|cancelled|failed)_order|customer_\w+|admin_payment_gateway_enabled")
RECIPIENTS = ("recipient", "cc", "bcc")
LABELS = ("title", "description")  # of a payment method
SWITCHES = ("", "yes", "no", "0", "1")  # updates of gateways add such settings; none can redirect money
UNREADABLE = "an unusual format"


def read_settings(query: Query, prefix: str) -> Snapshot | None:
    """Return the traits by subject; None if WordPress is not installed."""
    names = ", ".join(f"'{name}'" for name in (*OPTIONS, f"{prefix}user_roles"))
    payments = " OR ".join(f"option_name LIKE '{pattern}'" for pattern in PAYMENT_OPTIONS)
    rows = query(f"SELECT option_name, option_value FROM {prefix}options WHERE option_name IN ({names}) OR {payments}")
    # MySQL ignores case and trailing spaces in a name, so WordPress does too.
    if not (options := {name.rstrip().lower(): value or "" for name, value in rows}):
        return None
    stored = options.pop(f"{prefix}user_roles".lower(), "")
    roles = {name: _list_privileges(_get(role, "capabilities")) for name, role in (unserialize(stored) or {}).items()}
    traits = [(f"{ROLE}{_show(name)}", one) for name, privileges in roles.items() for one in privileges]
    traits += [] if roles else [("list of roles", _hide(UNREADABLE, stored))]
    traits += [(OPTIONS[name], _hide(_show(value), value)) for name, value in options.items() if name in OPTIONS]
    staff = [*_read_staff(query, prefix, {name for name, privileges in roles.items() if privileges} - CUSTOMER_ROLES)]
    watched = {_describe_email(options.get("admin_email", "")), *(trait for _, trait in staff)}
    for name in (name for name in options if name not in OPTIONS):
        traits += [(subject, trait) for subject, trait in _read_option(name, options[name]) if trait not in watched]
    found = dict[str, frozenset[str]]()
    for subject, trait in (*traits, *staff, *_read_api_access(query, prefix)):
        found[subject] = found.get(subject, frozenset()) | {trait}
    return found


def _list_privileges(capabilities: Value) -> list[str]:
    """Return the privileges among capabilities. For an administrator, who cannot gain any, only one stands for all."""
    granted = capabilities.items() if isinstance(capabilities, dict) else ()
    found = [name for name, value in granted if PRIVILEGE.fullmatch(name) and value not in ("", "0")]
    return ["all of an administrator"] if {"manage_options", "promote_users"} <= {*found} else found


def _read_staff(query: Query, prefix: str, staff: Collection[str]) -> Traits:
    """Yield the roles, email addresses and application passwords of privileged users.

    Customers share a few values of their meta key, so only the others' rows are read.
    """
    meta = f"FROM {prefix}usermeta m JOIN {prefix}users u ON u.ID = m.user_id"
    own = f"m.meta_key = '{prefix}capabilities'"
    stored = query(f"SELECT MD5(meta_value) AS d, MIN(meta_value) FROM {prefix}usermeta m WHERE {own} GROUP BY d")
    grants = {digest: found for digest, text in stored if digest and (found := _list_grants(text, staff))}
    digests = ", ".join(f"'{digest}'" for digest in grants if digest.isalnum()) or "NULL"
    users = dict[str, str]()
    columns = "u.ID, u.user_login, u.user_email, MD5(m.meta_value)"
    for number, login, email, digest in query(
        f"SELECT {columns} {meta} WHERE {own} AND MD5(meta_value) IN ({digests})"
    ):
        users[number] = f"{_show(login)} (ID {number})"
        for trait in (*grants.get(digest, ()), _describe_email(email)):
            yield f"privileged user {users[number]}", trait
    passwords = query(f"SELECT u.ID, m.meta_value {meta} WHERE m.meta_key = '_application_passwords'")
    for number, text in (row for row in passwords if row[0] in users):
        subject, listed = f"application password of {users[number]}", unserialize(text or "a:0:{}")
        if listed is None:
            yield subject, _hide(UNREADABLE, text)
        for one in (listed or {}).values():
            yield subject, _hide(_show(_get(one, "name")), _get(one, "password"))


def _list_grants(text: str, staff: Collection[str]) -> list[str]:
    """Return a user's privileged roles and capabilities. What cannot be read counts as privileged."""
    if (granted := unserialize(text or "a:0:{}")) is None:
        return [_hide(f"roles in {UNREADABLE}", text)]
    return [f"role {_show(name)}" for name in granted if name in staff] + _list_privileges(granted)


def _describe_email(address: str) -> str:
    return _hide(address and f"email {_show(address)}", address)


def _read_api_access(query: Query, prefix: str) -> Traits:
    """Yield WooCommerce's REST API keys and webhooks, without what changes when they are used."""
    columns = "key_id, description, permissions, user_id, consumer_key, consumer_secret"
    for number, name, permissions, user, *key in query(f"SELECT {columns} FROM {prefix}woocommerce_api_keys"):
        yield f"REST API key {_show(number)}", _hide(f"{_show(name)}: {_show(permissions)} as user {user}", *key)
    for number, topic, url in query(f"SELECT webhook_id, topic, delivery_url FROM {prefix}wc_webhooks"):
        host = "an invalid URL"
        with suppress(ValueError):
            host = urlsplit(url or "").hostname or host
        yield f"webhook {_show(number)}", _hide(f"{_show(topic)} to {_show(host)}", url)  # its path may be a secret


def _read_option(option: str, text: str) -> Traits:
    """Yield an email's recipients, or a payment method's settings. Those of a disabled method are new once it is on."""
    owner, settings = re.sub(r"^woocommerce[_-]|_settings$", "", option), unserialize(text)
    subject = f"payment settings {_show(owner)}"
    if settings is None:
        yield subject, _hide("", text)
    elif "title" not in settings and ("email_type" in settings or EMAIL.fullmatch(owner)):
        addresses = ",".join(str(settings[name]) for name in filter(settings.get, RECIPIENTS)).split(",")
        for address in filter(None, map(str.strip, addresses)):
            yield f"recipient of the email {_show(owner)}", _describe_email(address)
    elif not (NO_PAYMENT.search(option) or settings.get("enabled") == "no"):
        for name, value in settings.items():
            is_label = name in LABELS and "<" not in str(value)
            is_decisive = name == "enabled" or "mode" in name or "sandbox" in name
            if is_decisive or not (is_label or value in SWITCHES):
                yield subject, _hide("" if name.isdecimal() else _show(name), name, value)


def _get(array: Value, key: str) -> Value:
    return array.get(key, "") if isinstance(array, Mapping) else ""


def _hide(shown: str, *values: object) -> str:
    """Return a trait that shows a text, and changes with the values."""
    return f"{shown}{HIDDEN}{compute_digest(*values)}"


def _show(value: object) -> str:
    """Return text from the database without what could format a message."""
    return re.sub(r"[^\w @.:/+'-]", "?", str(value))[:80]
