"""The scripts of the checkout page, as the tamper check tells them apart (PCI DSS 4.0, 6.4.3 and 11.6.1)."""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from html import unescape
from typing import Any
from urllib.parse import urljoin, urlsplit

from thems_jobs.core.tamper.baseline import SCRIPT, Snapshot, compute_digest

# Files of the release, which only a deployment can change. Settings decide which of them a page loads.
RELEASED = re.compile(r"/wp-(includes|admin|content/(plugins|mu-plugins|themes))(/[\w@-][\w@.-]*)+\.m?js", re.ASCII)
DATA_TYPE = re.compile(r"json|template|text/(html|plain)|speculationrules")  # browsers do not run these
SOURCES = {
    "script": ("src", "href", "xlink:href"), "iframe": ("src",), "embed": ("src",), "object": ("data",),
    "base": ("href",),
}  # fmt: skip
# As the HTML standard's tokenizer reads them, 13.2.5.
_SPACE = r"\t\n\f\r "
_VALUE = rf"""[{_SPACE}]*+=[{_SPACE}]*+("[^"]*+"|'[^']*+'|[^{_SPACE}>]*+)"""
TAG = re.compile(rf"<({'|'.join(SOURCES)})(?=[{_SPACE}/>])", re.IGNORECASE | re.ASCII)
SCRIPT_END = re.compile(rf"</script[{_SPACE}/>]", re.IGNORECASE | re.ASCII)
ATTRIBUTE = re.compile(rf">|([^{_SPACE}/>][^{_SPACE}/>=]*+)(?:{_VALUE})?")
HANDLER = re.compile(rf"""[{_SPACE}/"'](?:on[a-z]{{3,40}}+|srcdoc){_VALUE}""", re.IGNORECASE | re.ASCII)
# A link can be code. A form or a refresh can take the buyer, or a card number, to another host.
TARGET = re.compile(rf"""[{_SPACE}/"'](href|action|formaction|content){_VALUE}""", re.IGNORECASE | re.ASCII)
REFRESH = re.compile(r"""\s*+[\d.]++\s*+[;,\s]\s*+(?:url\s*+=\s*+)?['"]?(.*)""", re.IGNORECASE | re.DOTALL)
CODE_URL = re.compile(r"[\0- ]*+javascript:(?!\s*+(void\(0?\))?;?\s*+$)", re.IGNORECASE)
MAX_TAGS, MAX_TAG = 1000, 1 << 16  # of a page; characters of one
# An inline script's nonces and settings differ between requests, so it is known by the names in its code.
TOKEN = re.compile(r""""(?:[^"\\\n]|\\.)*+"|'(?:[^'\\\n]|\\.)*+'|\d\w*|([A-Za-z_$][\w$]*)""")
LITERALS = frozenset({"", "true", "false", "null"})
LOADS = frozenset({"createElement", "import", "fetch", "sendBeacon", "WebSocket", "XMLHttpRequest", "src"})
HOST = re.compile(r"//((?:[a-z0-9-]+\.)+[a-z]{2,})", re.IGNORECASE)
KEYWORDS = frozenset({"var", "let", "const", "function", "if", "window", "document", "new", "return"})


def _read_attributes(html: str, start: int) -> tuple[dict[str, str], int]:
    """Return the attributes that begin at `start`, and the end of their tag. Raise ValueError if it has none."""
    found, tag = dict[str, str](), html[start : start + MAX_TAG]
    for one in ATTRIBUTE.finditer(tag):
        if one[0] == ">":
            return found, start + one.end()
        found.setdefault(one[1].lower(), _unquote(one[2] or ""))  # a browser uses the first
    raise ValueError(start)


def _unquote(value: str) -> str:
    return unescape(value[1:-1] if value.startswith(('"', "'")) else value)


def _scan_page(html: str) -> tuple[list[str], list[str]]:
    """Return the URLs that a page runs or embeds, and its inline code.

    Markup counts wherever it stands, even in a comment, except in a script's code. So it does not matter where a parser
    would end a comment, or how it would treat SVG.
    """
    urls, code, markup, body = list[str](), list[str](), list[str](), range(0)
    for number, tag in enumerate(TAG.finditer(html)):
        if number == MAX_TAGS:
            return urls, [*code, "too many tags"]
        if tag.start() in body:
            continue
        try:
            given, start = _read_attributes(html, tag.end())
        except ValueError:
            code.append("an unfinished tag")
            continue
        name = tag[1].lower()
        if name == "script" and DATA_TYPE.search(given.get("type", "")):
            continue
        urls += [given[key] for key in SOURCES[name] if given.get(key)]
        if name == "script":
            end = closing.start() if (closing := SCRIPT_END.search(html, start)) else len(html)
            code.append(html[start:end].strip())
            if start >= body.stop:  # else it is in another tag's attribute
                markup.append(html[body.stop : start])
                body = range(start, end)
    code += [_unquote(handler[1]) for handler in HANDLER.finditer(" ".join([*markup, html[body.stop :]]))]
    return urls, [*filter(None, code)]


def _name_targets(html: str, site: str) -> Iterator[str]:
    """Yield a name for each `javascript:` URL that does something, and each form or refresh to another host."""
    for key, value in ((one[1].lower(), re.sub(r"[\t\n\r]", "", _unquote(one[2]))) for one in TARGET.finditer(html)):
        if key == "content":
            value = refresh[1] if (refresh := REFRESH.match(value)) else ""
        if CODE_URL.match(value):
            yield f"in a URL, {compute_digest(value)[:6]}"
        elif key != "href" and (host := _find_other_host(value, site)):
            yield f"or {'redirect' if key == 'content' else 'form'} to {host}"


def _find_other_host(url: str, site: str) -> str:
    """Return the host of a URL that leaves the shop; else ""."""
    try:
        host = urlsplit(urljoin(site, url.strip().replace("\\", "/"))).netloc
    except ValueError:
        return "an invalid URL"
    return "" if host == urlsplit(site).netloc else re.sub(r"[^\w.:@-]", "?", host)[:120]


def list_scripts(html: str, site: str) -> Snapshot:
    """Return a page's scripts that are no files of the release. `site` is the shop's URL."""
    urls, code = _scan_page(html)
    named = filter(None, (_name_url(url, site) for url in urls))
    found = Counter([*named, *map(_name_code, code), *{*_name_targets(html, site)}])
    # Each further occurrence is a trait: a copy of a loader, with other settings, has the name of its original.
    return {
        f"{SCRIPT}{name}": frozenset(["", *(f"occurrence {number + 1}" for number in range(1, count))])
        for name, count in found.items()
    }


def find_stored_scripts(query: Callable[[str], list[list[Any]]], prefix: str, site: str) -> set[str]:
    """Return the subjects of the scripts whose markup is in an option or a published post. No release brings those."""
    places = (("option_value", "options WHERE"), ("post_content", "posts WHERE post_status = 'publish' AND"))
    tags = f"<({'|'.join(SOURCES)}|form|meta)|formaction|javascript:"
    queries = (f"SELECT {column} FROM {prefix}{table} {column} REGEXP '{tags}'" for column, table in places)  # noqa: S608
    return {subject for sql in queries for (text,) in query(sql) for subject in list_scripts(str(text), site)}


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
