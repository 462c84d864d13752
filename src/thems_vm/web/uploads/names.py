"""What a file's path says about its bucket, and plugins' .htaccess rules."""

import fnmatch
import mimetypes
import re
from contextlib import suppress

# The PHP request that has reserved the name hat.jpg lists the virtual directory `.prefix=hat`. That one listing then
# answers all its lookups of the image and its sizes, until it removes the virtual directory.
BY_PREFIX = re.compile(r"(.+/)\.prefix=([^/]+)")
SIZE = re.compile(r"(-(\d+x\d+|scaled|rotated))*\.\w+(\.webp)?")  # what follows the prefix
YEAR = re.compile(r"(19|20)\d\d(/|$)")
# Directories that WordPress creates before the first upload of a month. They always appear to exist: of two concurrent
# first uploads, WordPress would reject the one whose mkdir comes second.
MONTH = re.compile(r"(woocommerce_uploads/)?(19|20)\d\d(/\d\d)?")
# The directory of thems-mounts. What it mounts must exist even while object storage is down.
OWN, PUBLIC_LIST = ".thems", ".thems/public.json"
OWN_FOLDER = re.compile(r"\.thems(/releases|/content(/[^/]+)?)?")
# Private regardless of file type. core/shop/directories.py has the same list.
PRIVATE = ("woocommerce_uploads", "woocommerce_transient_files", "wc-logs", "wp-personal-data-exports", OWN)
# Hidden files, code, logs, dumps and keys: private outside the year directories, whatever else applies.
SECRET = re.compile(
    r"(^|/)(\.|logs?/)|\.(ph(p\d?|tml|ar)|log|sql(ite3?)?|bak|env|pem)(\.(gz|zip|\d+))?$", re.IGNORECASE
)
EXPORT = re.compile(r"wc-.*\.csv", re.IGNORECASE)
ASSET = re.compile(r".+\.(css|js|map|png|jpe?g|gif|webp|avif|svg|ico|woff2?|ttf|otf|eot|mp4|webm)", re.IGNORECASE)
# Product feeds for Google and price comparison sites: woo-feed/google/xml/hats.xml, wppfm-feeds/hats.csv.
FEED = re.compile(r"(.+/)?[^/]*feeds?(?![a-z])[^/]*/.+\.(xml|csv|tsv|txt|jsonl?|gz|zip)", re.IGNORECASE)
EMPTY = ".folder"  # placeholder object for an empty directory
# Plugins protect their directories with this file on conventional hosting.
RULES = ".htaccess"
SECTION = re.compile(r"""<files(match)?\s+(~\s*)?["']?(.*?)["']?\s*>""", re.IGNORECASE)
VERDICT = re.compile(r"(allow\s+from\s+all|require\s+all\s+granted)|deny\s+from\s+all|require\s.*", re.IGNORECASE)


def is_denied(rules: str, name: str) -> bool:
    """Return whether the .htaccess text `rules` denies access to the file `name`."""
    found, applies = False, True
    for line in map(str.strip, rules.splitlines()):
        if section := SECTION.match(line):
            pattern = section[3] if section[1] or section[2] else fnmatch.translate(section[3])
            with suppress(re.error):
                applies = bool(re.search(pattern, name))
        elif line.lower().startswith("</files"):
            applies = True
        elif applies and (verdict := VERDICT.fullmatch(line)):
            found = not verdict[1]
    return found


def get_type(key: str) -> str:
    return mimetypes.guess_type(key)[0] or "application/octet-stream"
