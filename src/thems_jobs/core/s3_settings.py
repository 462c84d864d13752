"""Validation of the S3 endpoints and media paths in a platform file, whatever service is behind them."""

import re
from itertools import combinations

from thems_jobs.core.schema.platform import ConfigError, Platform

URL = re.compile(r"(https?)://([A-Za-z0-9.-]+)(?::(\d{1,5}))?/?")  # the role `store` reports other forms


def validate(platform: Platform) -> list[ConfigError]:
    """Return an error for each unusable host or port, for a replica that is the primary, and for overlapping paths."""
    store, found = platform.store, list[ConfigError]()
    if store is None:
        return []
    urls = {"store.endpoint": store.endpoint, "store.replica.endpoint": store.replica.endpoint if store.replica else ""}
    servers = set[tuple[str, int]]()
    for key, url in urls.items():
        if not (parts := URL.fullmatch(url)):
            continue
        host, port = parts[2].lower().removesuffix("."), int(parts[3] or (443 if parts[1] == "https" else 80))
        if not 1 <= port <= 65535 or not all(1 <= len(label) <= 63 for label in host.split(".")):
            found.append(ConfigError(key, repr(url), "a valid host name, and a port from 1 to 65535"))
        elif (host, port) in servers and url.rstrip("/") != store.endpoint.rstrip("/"):  # the role reports that
            found.append(ConfigError(key, repr(url), "an endpoint other than the primary's"))
        servers.add((host, port))
    paths = [(name, bucket.path) for name, bucket in store.buckets.items() if bucket.path]
    for (first, taken), (name, path) in combinations(paths, 2):
        if path.startswith(taken):  # the load balancers take the first match
            expected = f"a path outside {taken}, which the bucket {first} serves"
            found.append(ConfigError(f"store.buckets.{name}.path", repr(path), expected))
    return found
