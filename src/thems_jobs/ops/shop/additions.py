"""What a release carries besides its components: constants, files, redirects and the names of Debian packages."""

import hmac
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import quote

from thems_jobs.clients.releases import Content, read_folder
from thems_jobs.clients.releases.components import compute_checksum
from thems_jobs.config.site_file import locate_secret, read_secret
from thems_jobs.config.yaml_loader import build_config_error, read_text
from thems_jobs.core.shop.extras import Source, list_secret_files, normalize_redirect
from thems_jobs.core.shop.lockfile import SITE, Locked
from thems_jobs.core.shop.manifest import CORE, DEFAULT_PREFIX, Manifest
from thems_jobs.errors import UsageError

FOLDERS = {"mu_plugins": "wp-content/mu-plugins/", "drop_ins": "wp-content/", "root_files": ""}
TRANSLATIONS = "wp-content/languages"
REDIRECTS = ".redirects.json"
URL_SIGNS = "%/:?#[]@!$&'()*+,;="  # RFC 3986: these keep their meaning in a Location header


@dataclass
class Additions:
    """The additions of a site manifest in the directory `home`. `key_file` is the shop's key.

    Members raise UsageError if a file is missing, or if it would replace one of WordPress.
    """

    site: Manifest
    home: Path
    key_file: str

    @cached_property
    def _secrets(self) -> dict[str, dict[str, str]]:
        """{name: {"file", "fingerprint"}}. A fingerprint shows a rotation, and is an HMAC with the shop's key."""
        files = list_secret_files(self.site.constants)
        key = read_text(Path(self.key_file), "shop key").encode() if files else b""
        values = {name: read_secret(locate_secret(path, self.key_file)) for name, path in files.items()}
        digests = {name: hmac.digest(key, f"constant {name} {values[name]}".encode(), "sha256") for name in files}
        return {name: {"file": files[name], "fingerprint": digest.hex()} for name, digest in digests.items()}

    @cached_property
    def _local(self) -> dict[str, Content]:
        """The files of each source next to the manifest, by its path. A plain file has the one name ""."""
        paths = [one.path for files in self.site.files.values() for one in files.values() if not one.plugin]
        return {path: self._read(self.home / path) for path in filter(None, [*paths, self.site.translations])}

    def _read(self, path: Path) -> Content:
        if not path.resolve().is_relative_to(self.home.resolve()):
            raise build_config_error(path, ["this links out of the manifest's directory: replace it with the file."])
        if not path.exists():
            raise build_config_error(path, ["the site manifest names this file or directory, but there is none."])
        return {"": path.read_bytes()} if path.is_file() else read_folder(path)

    def describe(self) -> dict[str, Locked]:
        """Return a lock file entry for each addition, so that the plan names it when it changes."""
        site, found = self.site, dict[str, Any]()
        found |= {f"constants/{name}": self._secrets.get(name, value) for name, value in site.constants.items()}
        found |= {f"packages/{name}": "" for name in site.packages} | {f"languages/{one}": "" for one in site.languages}
        found |= {f"writable_directories/{path}": kind for path, kind in site.writable_directories.items()}
        found |= {f"public_upload_directories/{path}": "" for path in site.public_upload_directories}
        found |= {"table_prefix": site.table_prefix} if site.table_prefix != DEFAULT_PREFIX else {}
        found |= {"xmlrpc": True} if site.xmlrpc else {}
        found |= {"redirects": self._build_redirects()} if site.redirects else {}
        found |= {"translations": compute_checksum(self._local[site.translations])} if site.translations else {}
        for key, files in site.files.items():
            for name, one in files.items():
                found[f"{key}/{name}"] = (
                    [one.plugin, one.path] if one.plugin else compute_checksum(self._local[one.path])
                )
        sums = {key: compute_checksum({key: json.dumps(value).encode()}) for key, value in found.items()}
        return {SITE + key: Locked("0", "the site manifest", checksum) for key, checksum in sums.items()}

    def _build_redirects(self) -> dict[str, tuple[str, int]]:
        redirects = self.site.redirects.items()
        return {normalize_redirect(source): (quote(one.to, URL_SIGNS), one.status) for source, one in redirects}

    def list_files(self, of: Mapping[str, Content]) -> Iterator[tuple[str, bytes]]:
        """Yield (path in the release, content). `of` has the files of the components, by key."""
        for key, files in self.site.files.items():
            for name, source in files.items():
                content = self._select(f"{key}.{name}", source, of)
                if key == "root_files" and any(
                    f"{path}/".startswith(f"{name}/") or name.startswith(f"{path}/") for path in of[CORE]
                ):
                    raise _invalid(f"{key}.{name}: found a path of WordPress, expected one that replaces nothing.")
                if name.endswith(".php") and [*content] not in ([""], []):
                    raise _invalid(f"{key}.{name}: found the directory {source.path!r}, expected a file.")
                yield from _place(FOLDERS[key] + name, content)
        yield from _place(TRANSLATIONS, self._local.get(self.site.translations, {}))
        if self.site.redirects:
            yield REDIRECTS, json.dumps(self._build_redirects(), sort_keys=True).encode()

    def _select(self, where: str, source: Source, of: Mapping[str, Content]) -> Content:
        """Return a source's files; none if its plugin is not installed yet."""
        if not source.plugin:
            return self._local[source.path]
        plugin, path = of.get(f"plugins/{source.plugin}", {}), Path(source.path).as_posix()
        found = {name[len(path) + 1 :]: data for name, data in plugin.items() if f"{name}/".startswith(f"{path}/")}
        if plugin and not found:
            raise _invalid(f"{where}.path: found {path!r}, expected a file or directory of the plugin {source.plugin}.")
        return found

    def build_settings(self) -> dict[str, Any]:
        """Return the entries for .release.json. `added` has the paths that belong to no component."""
        constants = {name: value for name, value in self.site.constants.items() if name not in self._secrets}
        added = [FOLDERS[key] + name for key, files in self.site.files.items() for name in files]
        added += [REDIRECTS] if self.site.redirects else []
        found = {"constants": constants, "secrets": self._secrets, "packages": self.site.packages, "added": added}
        prefix = {} if self.site.table_prefix == DEFAULT_PREFIX else {"table_prefix": self.site.table_prefix}
        return {key: value for key, value in (*found.items(), ("xmlrpc", self.site.xmlrpc)) if value} | prefix


def _place(destination: str, content: Content) -> Iterator[tuple[str, bytes]]:
    for name, data in sorted(content.items()):
        yield f"{destination}/{name}".rstrip("/"), data


def _invalid(sentence: str) -> UsageError:
    return UsageError("config-invalid", "the site manifest", [sentence], "Nothing was changed.")
