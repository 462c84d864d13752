"""The scripts of the checkout page, as the tamper check tells them apart (PCI DSS 4.0, 6.4.3 and 11.6.1)."""

import re
from collections import Counter
from html.parser import HTMLParser
from urllib.parse import urljoin, urlsplit

from thems_jobs.core.tamper.baseline import SCRIPT, Snapshot, compute_digest

# Files of the release, which only a deployment can change. Settings decide which of them a page loads.
RELEASED = re.compile(r"/wp-(includes|admin|content/(plugins|mu-plugins|themes))(/[\w@-][\w@.-]*)+\.m?js", re.ASCII)
DATA_TYPE = re.compile(r"json|template|text/(html|plain)|speculationrules")  # browsers do not run these
SOURCES = {"script": "src", "iframe": "src", "embed": "src", "object": "data", "base": "href"}
# An inline script's nonces and settings differ between requests, so it is known by the names in its code.
TOKEN = re.compile(r""""(?:[^"\\\n]|\\.)*+"|'(?:[^'\\\n]|\\.)*+'|\d\w*|([A-Za-z_$][\w$]*)""")
LITERALS = frozenset({"", "true", "false", "null"})
LOADS = frozenset({"createElement", "import", "fetch", "sendBeacon", "WebSocket", "XMLHttpRequest", "src"})
HOST = re.compile(r"//((?:[a-z0-9-]+\.)+[a-z]{2,})", re.IGNORECASE)
KEYWORDS = frozenset({"var", "let", "const", "function", "if", "window", "document", "new", "return"})


class _Page(HTMLParser):
    """Collects the URLs that a page runs or embeds, and its inline code."""

    def __init__(self) -> None:
        super().__init__()
        self.urls, self.code, self._script = list[str](), list[str](), list[str]()
        self._is_code = False

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        given = {name: value or "" for name, value in reversed(attrs)}  # a browser uses the first
        self.code += [value for name, value in given.items() if value and (name.startswith("on") or name == "srcdoc")]
        self._is_code = tag == "script" and not DATA_TYPE.search(given.get("type", ""))
        if (self._is_code or tag != "script") and (url := given.get(SOURCES.get(tag, "")) or given.get("xlink:href")):
            self.urls += [url] if tag in SOURCES else []

    def handle_data(self, data: str) -> None:
        if self._is_code:
            self._script.append(data)

    def handle_endtag(self, _tag: str) -> None:
        if code := "".join(self._script).strip():
            self.code.append(code)
        self._script, self._is_code = [], False


def list_scripts(html: str, site: str) -> Snapshot:
    """Return a page's scripts that are no files of the release. `site` is the shop's URL."""
    page = _Page()
    page.feed(html)
    page.close()
    found = Counter([*filter(None, (_name_url(url, site) for url in page.urls)), *map(_name_code, page.code)])
    # Each further occurrence is a trait: a copy of a loader, with other settings, has the name of its original.
    return {
        f"{SCRIPT}{name}": frozenset(["", *(f"occurrence {number + 1}" for number in range(1, count))])
        for name, count in found.items()
    }


def _name_url(url: str, site: str) -> str:
    """Return a URL's host and path; "" for a file of the release."""
    try:
        parts = urlsplit(urljoin(site, url.strip().replace("\\", "/")))
    except ValueError:
        return f"with an invalid URL, {compute_digest(url)[:6]}"
    if parts.scheme not in ("http", "https"):
        return f"in a URL, {compute_digest(url)[:6]}"
    if parts.netloc == urlsplit(site).netloc and RELEASED.fullmatch(parts.path):
        return ""
    return "from " + re.sub(r"[^\w.:/@-]", "?", parts.netloc + parts.path)[:120]


def _name_code(code: str) -> str:
    """Return an inline script's first names, the hosts from which it may load more, and a digest of both."""
    names = [name for name in dict.fromkeys(TOKEN.findall(code)) if name not in LITERALS]
    hosts = sorted({*HOST.findall(code.replace("\\/", "/"))}) if LOADS & {*names} else []
    shown = [name[:30] for name in names if name not in KEYWORDS][:3] + [host[:60] for host in hosts[:2]]
    return f"inline {compute_digest(sorted(names), hosts)[:10]} ({' '.join(shown)})"
