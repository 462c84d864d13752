"""The daily report is sent the same way as the shop's own email."""

import subprocess

from tests.payu.shops import Shop
from thems_jobs.ops.shop.php_scripts import build_php_script, read_with_wordpress


def test_wordpress_sends_a_page_by_email(shop: Shop) -> None:
    script = read_with_wordpress("mail.php").replace("/srv/shop/current", str(shop.home / "site"))
    asked = {"to": ["anna@example.com", "eva@example.com"], "subject": "A good day", "page": "<h1>Płaszcz</h1>"}
    sendmail = ["-d", f"sendmail_path=sh {shop.home / 'mail.sh'}"]
    done = subprocess.run(["php", *sendmail], input=build_php_script(script, asked), capture_output=True, text=True)
    assert done.stdout == "sent", done.stderr
    mail = shop.mails
    assert "Subject: A good day" in mail
    assert "anna@example.com, eva@example.com" in mail
    assert "multipart/alternative" in mail
