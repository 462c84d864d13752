"""The field rules of PayU's REST API 2.1, for the fields that a shop with redirects sends.

Source: PayU's API reference for Europe, as its OpenAPI file had them in December 2026. Every value is a string.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any

# A rule is a pattern for a string, a mapping for an object (`*`: required), or a list with the rule of its items.
Rule = str | Mapping[str, "Rule"] | list["Rule"]
NUMBER, CURRENCY, COUNTRY, ANY = r"\d+", "[A-Z]{3}", "[A-Z]{2}", ".+"
URL, LATIN_1 = r"(?=.{1,1024}$)https?://[!-~]+", r"[ -~\xa0-\xff]"
IP_ADDRESS = r"(?!0\.0\.0\.0)\d{1,3}(\.\d{1,3}){3}|[0-9a-f]{4}(:[0-9a-f]{4}){7}"
DELIVERY = dict.fromkeys(("street", "postalCode", "city", "recipientName"), ".{0,255}")
BILLING = {"street": LATIN_1 + "{1,50}", "postalCode": LATIN_1 + "{1,16}", "city": LATIN_1 + "{1,50}"}
PLACE = {"state": "[A-Z0-9]{1,3}", "countryCode": COUNTRY}
ORDER: Rule = {
    "continueUrl": URL, "notifyUrl": URL, "customerIp*": IP_ADDRESS, "merchantPosId*": ANY,
    "description*": ".{1,4000}", "extOrderId": ".{1,1024}", "currencyCode*": CURRENCY, "totalAmount*": NUMBER,
    "validityTime": NUMBER,
    "buyer": {
        "email": ".{1,255}", "phone": r"\+\d{1,4} \d+", "firstName": ".{1,100}", "lastName": ".{1,100}",
        "language": "[a-z]{2}", "delivery": {**DELIVERY, **PLACE},
    },
    "products*": [{"name*": ".{1,255}", "unitPrice*": NUMBER, "quantity*": NUMBER}],
    "payMethods": {"payMethod": {"type*": "PBL", "value*": ANY}},
    "threeDsAuthentication": {"cardholder": {"name": LATIN_1 + "+", "billingAddress": {**BILLING, **PLACE}}},
}  # fmt: skip
PARTIAL_CAPTURE: Rule = {"amount*": NUMBER, "currencyCode*": CURRENCY}
REFUND: Rule = {"refund*": {"description*": ANY, "amount": NUMBER, "extRefundId": ANY, "currencyCode": CURRENCY}}


def find_violations(value: Any, rule: Rule, path: str = "") -> Iterator[str]:
    """Yield the path of each field that is missing, unknown or invalid."""
    if isinstance(rule, str):
        if not isinstance(value, str) or not re.fullmatch(rule, value, re.DOTALL):
            yield path
    elif not isinstance(value, list if isinstance(rule, list) else dict) or not value:
        yield path or "the body"
    elif isinstance(rule, list):
        for item in value:
            yield from find_violations(item, rule[0], path)
    else:
        rules = {name.rstrip("*"): one for name, one in rule.items()}
        required = {name[:-1] for name in rule if name.endswith("*")}
        for name in sorted({*value, *required}):
            yield from find_violations(value.get(name), rules.get(name, "(?!)"), f"{path}.{name}".lstrip("."))
