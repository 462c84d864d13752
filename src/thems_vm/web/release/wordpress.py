"""Running a release's WordPress: its commands, and the smoke test."""

import json
import os
import re
import textwrap
import urllib.error
import urllib.request
from argparse import Namespace
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from thems_vm.common.errors import CommandFailed
from thems_vm.web.release.layout import (
    CURRENT,
    NEXT,
    PAGE_TIMEOUT_S,
    PHP,
    SANDBOX,
    SETTINGS,
    STAGING,
    STAGING_SETTINGS,
    STAGING_SITE,
    STAGING_USER,
    SYNC_S,
    TEST_REQUESTS,
    USER,
    WORDPRESS,
    Json,
    read_manifest,
    run_patiently,
    try_mounts,
)

LOG = Path("/var/log/apache2/error.log")  # has PHP's fatal errors
NEXT_AT = os.environ.get("THEMS_NEXT", "127.0.0.1:8099")  # where Apache serves NEXT
RECORD_WRITES = (f"-dauto_prepend_file={WORDPRESS.with_name('staging-writes.php')}", "-ddisable_functions=is_writable")
FATAL = re.compile(r"PHP (?:Fatal|Parse) error: +(?:Uncaught )?(.*?)(?:(?<!\\)\\n|'$)", re.MULTILINE)
MARKUP = re.compile(r"<(style|script)\b.*?</\1>|<[^>]*>", re.DOTALL | re.IGNORECASE)


def run_wordpress(folder: Path, command: str, data: str = "", user: str = USER, settings: Path = SETTINGS) -> Json:
    """Run a command of wordpress.php as PHP's account and return its JSON result. Raise CommandFailed on an error."""
    options = RECORD_WRITES if user == STAGING_USER else ()
    program = ["env", f"THEMS_SITE={settings}", "TMPDIR=/var/tmp", *PHP, *options, WORDPRESS, folder, command]
    output = run_patiently(SANDBOX, user, *program, given=data, ok=(0, 1))
    result = json.loads(output.splitlines()[-1]) if output.strip() else {"error": "PHP exited without output"}
    if "error" in result:
        raise CommandFailed(f"WordPress: {result['error']}")
    return result


def run_smoke_test(link: Path = NEXT, at: str = NEXT_AT, settings: Path = SETTINGS) -> None:
    """Request the site manifest's smoke test pages, which also warms OPcache. Raise CommandFailed if one fails."""
    pages = read_manifest(link).get("pages", ["/"])
    address = urlsplit(json.loads(settings.read_text())["address"])
    headers = {"Host": address.netloc, "X-Forwarded-Proto": address.scheme, "User-Agent": "thems-jobs"}
    opener = urllib.request.build_opener(NoRedirect)
    logged = LOG.stat().st_size if LOG.exists() else 0
    for page in pages[:1] * (TEST_REQUESTS - 1) + pages:
        try:
            request = urllib.request.Request(f"http://{at}{page}", headers=headers)
            with opener.open(request, timeout=PAGE_TIMEOUT_S) as response:
                body = response.read().decode(errors="replace")
                if "</html>" not in body:  # PHP died after it had sent the status and part of the page
                    raise CommandFailed(f"page {page} is truncated: {find_fatal(logged) or body[-200:]}")
        except urllib.error.HTTPError as error:
            if error.code >= 400:
                words = textwrap.shorten(MARKUP.sub(" ", error.read().decode(errors="replace")), 200, placeholder=" …")
                raise CommandFailed(f"page {page} returns {error.code}: {find_fatal(logged) or words}") from None
        except OSError as error:
            raise CommandFailed(f"page {page} does not respond: {error}") from None


def find_fatal(logged: int) -> str:
    """Return the last PHP fatal error after byte offset `logged` of the error log; "" if there is none."""
    with suppress(FileNotFoundError), LOG.open(errors="replace") as log:
        log.seek(logged)
        errors = FATAL.findall(log.read())
        return re.sub(r"/srv/shop/releases/\w+/", "", errors[-1])[:300] if errors else ""
    return ""


class NoRedirect(urllib.request.HTTPRedirectHandler):
    """A handler that follows no redirects, because they would lead to the load balancers."""

    def redirect_request(self, *_: object) -> None:
        return None


def run_cron(_arguments: Namespace) -> Json:
    """Run the due WP-Cron events, unless another web server is running them."""
    if STAGING_SITE.exists():
        return run_wordpress(STAGING.resolve(), "events", "", STAGING_USER, STAGING_SETTINGS)
    folder = CURRENT.resolve()
    try_mounts("mount")
    try_mounts("sync", SYNC_S)
    return run_wordpress(folder, "events") if (folder / "wp-cron.php").exists() else {}


def show_email_queue(_arguments: Namespace) -> Json:
    """Return the state of the email queue: its length, since when it has waited, and the last error."""
    return run_wordpress(CURRENT.resolve(), "mails")


def show_stuck_payments(_arguments: Namespace) -> Json:
    """Return how many orders have a stuck PayU payment, and since when."""
    return run_wordpress(CURRENT.resolve(), "payments")
