"""A release with the staging database, on a temporary VM."""

import http.client
import json
import secrets
import shutil
import sys
from argparse import Namespace
from contextlib import closing, suppress
from urllib.parse import quote, urlsplit

from thems_vm.common.files import read_json
from thems_vm.web.release.layout import (
    MOUNTS,
    PAGE_TIMEOUT_S,
    SETTINGS,
    STAGING,
    STAGING_SETTINGS,
    STAGING_SITE,
    STAGING_USER,
    Json,
    get_folder,
    run_patiently,
    set_link,
)
from thems_vm.web.release.wordpress import run_smoke_test, run_wordpress
from thems_vm.web.results import StagingReport

STAGING_AT = "127.0.0.1:8098"
STAGING_WRITES = STAGING_SETTINGS.with_name("writes")  # staging-writes.php appends to it
# Some plugins set no cookies for robots. The ending is that of the page cache; see thems-page-cache.php.
VISITOR = "Mozilla/5.0 (X11; Linux x86_64) thems-jobs, for all"


# Untested plugin versions may do anything. On staging, this firewall lets them reach only the staging database.
STAGING_FIREWALL = """
table inet thems_trial
delete table inet thems_trial
table inet thems_trial {{
    chain out {{
        type filter hook output priority 0;
        meta skuid "{user}" oifname != "lo" ip daddr != {address} reject
        meta skuid "{user}" oifname != "lo" meta nfproto ipv6 reject
        # The shop's own URL on loopback leads through Apache to the live shop, so block it.
        meta skuid "{user}" oifname "lo" ip daddr != {address} tcp dport != 8098 reject
        meta skuid "{user}" oifname "lo" meta nfproto ipv6 tcp dport != 8098 reject
        # A local resolver would pass DNS queries on.
        meta skuid "{user}" meta l4proto != tcp reject
    }}
}}
"""
# systemd-resolved also takes queries through its socket and D-Bus, and so does nscd. See tmpfiles.d(5).
HIDDEN_SOCKETS = "".join(
    f"a+ /run/{folder} - - - - user:{STAGING_USER}:---\n" for folder in ("systemd/resolve", "dbus", "nscd")
)


def stage(arguments: Namespace) -> Json:
    """Migrate the staging database that stdin describes, then serve and smoke-test a release with it."""
    folder, data = get_folder(arguments.name), json.loads(sys.stdin.read())
    run_patiently(*MOUNTS, "stage", folder.name)
    folder = folder.with_name(f"{folder.name}_staging")
    other = {"database": data["database"], "key": secrets.token_hex(32), "mail_relay": "", "trial": True}
    site = json.loads(SETTINGS.read_text()) | other | build_site_settings(data.get("site"))
    for own in ("uploads", "mail_login"):
        site.pop(own, None)
    STAGING_SETTINGS.parent.mkdir(mode=0o750, exist_ok=True)
    shutil.chown(STAGING_SETTINGS.parent, group=STAGING_USER)
    STAGING_SETTINGS.write_text(json.dumps(site))
    shutil.chown(STAGING_SETTINGS, group=STAGING_USER)
    STAGING_WRITES.write_text("")
    shutil.chown(STAGING_WRITES, STAGING_USER)
    address = data["database"]["address"].partition(":")[0]
    run_patiently("nft", "-f", "-", given=STAGING_FIREWALL.format(user=STAGING_USER, address=address))
    run_patiently("systemd-tmpfiles", "--create", "-", given=HIDDEN_SOCKETS)
    result = run_wordpress(folder, "schema", json.dumps(data), STAGING_USER, STAGING_SETTINGS)
    more = run_wordpress(folder, "plugins", "", STAGING_USER, STAGING_SETTINGS)
    set_link(STAGING, folder)
    if "site" in data:
        STAGING_SITE.touch()
    run_smoke_test(STAGING, STAGING_AT, STAGING_SETTINGS)
    return result | more | {"locked_s": result["locked_s"] + more["locked_s"], "can_inspect": True}


def build_site_settings(site: Json | None) -> Json:
    """Return the settings of a staging site that people open. Its key stays, so that a deployment ends no session."""
    if site is None:
        return {}
    key = read_json(STAGING_SETTINGS).get("key") or secrets.token_hex(32)
    return {"address": site["url"], "key": key, "page_cache": False, "page_cache_ttl_s": 0, "staging_site": site}


def inspect(_arguments: Namespace) -> StagingReport:
    """Request the smoke test pages and one product's from staging, and list the writes that it was refused."""
    paths, pages, writes = json.loads((STAGING / ".release.json").read_text()).get("pages", ["/"]), {}, set()
    with suppress(ValueError, LookupError, TypeError):  # no WooCommerce, or no product
        products = json.loads(request_staging("/?rest_route=/wc/store/v1/products&per_page=1")[2])
        paths.append(urlsplit(products[0]["permalink"]).path)
    for path in paths:
        status, headers, _ = request_staging(path)
        if target := urlsplit(dict(headers).get("Location", "")).path:
            status, headers, _ = request_staging(target)
        pages[path] = (status, headers)
    with STAGING_WRITES.open(errors="replace") as file:
        for line in file.read(1 << 18).splitlines():
            with suppress(ValueError, LookupError, TypeError):  # plugins can write to this file, too
                component, path, kind = (str(json.loads(line)[key])[:200] for key in ("component", "path", "kind"))
                writes.add((component, path, kind))
    return StagingReport(pages, sorted(writes))


def request_staging(path: str) -> tuple[int, list[tuple[str, str]], bytes]:
    """Request a page from staging as a new visitor. Return status, headers and body; 504 if there is no response."""
    address = urlsplit(json.loads(SETTINGS.read_text())["address"])
    headers = {"Host": address.netloc, "X-Forwarded-Proto": address.scheme, "User-Agent": VISITOR}
    with closing(http.client.HTTPConnection(STAGING_AT, timeout=PAGE_TIMEOUT_S)) as connection:
        try:
            connection.request("GET", quote(path, safe="/?&=%"), headers=headers)
            response = connection.getresponse()
            return response.status, response.getheaders(), response.read()
        except (OSError, http.client.HTTPException):
            return 504, [], b""
