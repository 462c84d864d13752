"""A shop on a conventional server, as the source of an import: its database, its files, SSH, and its exports."""

import getpass
import gzip
import json
import os
import re
import secrets
import shlex
import shutil
import subprocess
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.local_database import LocalDatabase
from tests.support.loopback_shop import run_database
from tests.support.mysql_server import create_server
from tests.support.ports import free_port
from thems_jobs.core.shop.extras import KEYS

PREFIX = "shp7_"
SSHD = Path("/usr/sbin/sshd")
# A hosting account has rights on one database only.
ACCOUNT = (
    "CREATE DATABASE old; CREATE USER old@localhost IDENTIFIED BY 'it''s old'; GRANT ALL ON old.* TO old@localhost"
)
# What plugins leave behind over the years.
ODD_TABLES = """
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO';
CREATE TABLE {prefix}visits (at DATETIME, page VARCHAR(200)) ENGINE=MyISAM ROW_FORMAT=FIXED DEFAULT CHARSET=latin1;
INSERT INTO {prefix}visits VALUES ('0000-00-00 00:00:00', 'café €'), ('2019-01-01 10:00:00', '{url}/a'), (NULL, NULL);
CREATE TABLE {prefix}odd (
    id INT AUTO_INCREMENT PRIMARY KEY, flag BIT(1), data BLOB, settings JSON, ratio DOUBLE, seen TIMESTAMP NULL,
    twice DOUBLE AS (ratio * 2) VIRTUAL, note TEXT COMMENT 'ENGINE=MyISAM; really'
);
INSERT INTO {prefix}odd (id, flag, data, settings, ratio, seen, note) VALUES
    (0, 0, '', '{{"a": [1, 2]}}', 1e-20, '2021-03-28 02:30:00', 'it''s; \\\\ "x" -- 👗\\n\\0\\Z'),
    (9000, 1, X'00FF275C', NULL, 0.1, NULL, '');
CREATE TABLE labels (code VARCHAR(20) PRIMARY KEY, text VARCHAR(20)) DEFAULT CHARSET=utf8;
INSERT INTO labels VALUES ('a', 'Zażółć');
CREATE VIEW {prefix}flagged AS SELECT id FROM {prefix}odd WHERE flag = 1;
"""


@dataclass
class OldSite:
    """WordPress in `root`, with the database `old`. `client` is the command of the database's client, as root."""

    root: Path
    url: str
    database: LocalDatabase
    client: list[str]

    @property
    def address(self) -> str:
        """It, as a SOURCE."""
        return f"old.example:{self.root}"

    def run_sql(self, script: str) -> None:
        """Run statements in its database."""
        command = [*self.client, "--default-character-set=utf8mb4", "old"]
        done = subprocess.run(command, input=script, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr

    def write(self, files: dict[str, str]) -> None:
        """Write files, by their path below `root`."""
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def write_config(self) -> None:
        """Write a wp-config.php with its own salts and prefix."""
        salts = "".join(f"define( '{key}', '{secrets.token_hex(20)} #;\"$' );\n" for key in KEYS)
        text = (
            f"<?php\ndefine('DB_NAME', 'old'); define('DB_USER', 'old'); define('DB_PASSWORD', 'it\\'s old');\n"
            f"define('DB_HOST', 'localhost:{self.database.home}/socket'); define('DB_CHARSET', 'utf8mb4');\n{salts}"
            "// define('WP_DEBUG', true);\ndefine('WP_MEMORY_LIMIT', '256M'); define('ERP_TOKEN', 'secret token');\n"
            f"define('DISABLE_WP_CRON', true); define('WP_HTTP_BLOCK_EXTERNAL', true);\n$table_prefix = '{PREFIX}';\n"
            "defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');\nrequire_once ABSPATH . 'wp-settings.php';\n"
        )
        self.write({"wp-config.php": text})

    def dump(self, file: Path, *options: str) -> Path:
        """Write a dump with the server's own program, and return its path."""
        program = Path(self.client[0]).with_name("mysqldump" if "/" in self.client[0] else "mariadb-dump")
        with file.open("wb") as output:
            subprocess.run([program, *self.client[1:], *options, "old"], stdout=output, check=True)
        return file

    def export_updraft(self, folder: Path) -> list[Path]:
        """Write the files of an UpdraftPlus backup, with its names and header, and return them."""
        stem, content = "backup_2026-12-01-0300_Old_0123456789ab", self.root / "wp-content"
        header = (
            f"# WordPress Version: {self._read_version()}, running on PHP 8.2\n# Home URL: {self.url}\n"
            f"# Table prefix: {PREFIX}\n# ABSPATH: {self.root}/\n\n"
        )
        with self.dump(folder / "plain").open("rb") as plain, gzip.open(folder / f"{stem}-db.gz", "wb", 1) as packed:
            packed.write(header.encode())
            shutil.copyfileobj(plain, packed)
        for part in ("plugins", "themes", "uploads"):
            with zipfile.ZipFile(folder / f"{stem}-{part}.zip", "w") as archive:
                for path in sorted((content / part).rglob("*")):
                    archive.write(path, path.relative_to(content))
        return sorted(folder.glob(f"{stem}-*"))

    def export_wpress(self, file: Path) -> Path:
        """Write a .wpress file as All-in-One WP Migration 7.105 does: a row per statement, and no table prefix."""
        options = dict(self.database.query(f"SELECT option_name, option_value FROM old.{PREFIX}options"))
        package = {
            "Database": {"Prefix": PREFIX}, "WordPress": {"Version": self._read_version(), "Absolute": f"{self.root}/"},
            "Plugins": re.findall(r'"([^"]+)"', options["active_plugins"]),
            "Template": options["template"], "Stylesheet": options["stylesheet"],
        }  # fmt: skip
        plain = self.dump(file.with_suffix(".sql"), "--compact", "--skip-extended-insert", "--hex-blob").read_bytes()
        plain = re.sub(rb"('active_plugins',')[^']*", rb"\1a:0:{}", plain).replace(b"(0,0x00,'',", b"(0,0x00,0x,")
        plain = re.sub(rb"(?<=[`'])" + PREFIX.encode(), b"SERVMASK_PREFIX_", plain)
        content = self.root / "wp-content"
        files = ((one.relative_to(content), one.read_bytes()) for one in sorted(content.rglob("*")) if one.is_file())
        with file.open("wb") as archive:
            for path, data in (
                (Path("package.json"), json.dumps(package).encode()),
                *files,
                (Path("database.sql"), plain),
            ):
                fields = {255: path.name, 14: len(data), 12: 1, 4088: path.parent, 8: f"{zlib.crc32(data):08x}"}
                archive.write(b"".join(str(one).encode().ljust(size, b"\0") for size, one in fields.items()) + data)
            archive.write(bytes(255) + str(archive.tell()).encode().ljust(4122, b"\0"))
        return file

    def export_phpmyadmin(self, file: Path) -> Path:
        """Write a dump as phpMyAdmin 5.2 does: tables without keys, which come after all rows."""
        alters = list[bytes]()

        def move_keys(found: re.Match[bytes]) -> bytes:
            lines = [line.strip().rstrip(b",") for line in found[2].splitlines()]
            keys = [line for line in lines if re.match(rb"(\w+ )?KEY ", line)]
            counters = [b"MODIFY " + line for line in lines if b" AUTO_INCREMENT" in line]
            for changes in filter(None, ([b"ADD " + key for key in keys], counters)):
                alters.append(b"ALTER TABLE %s\n  %s;\n" % (found[1], b",\n  ".join(changes)))
            columns = b",\n  ".join(line.replace(b" AUTO_INCREMENT", b"") for line in lines if line not in keys)
            return b"CREATE TABLE %s (\n  %s\n)" % (found[1], columns)

        plain = self.dump(file, "--compact", "--complete-insert", "--net-buffer-length=50000").read_bytes()
        plain = re.sub(rb"(?s)CREATE TABLE (`\w+`) \(\n(.*?)\n\)", move_keys, plain)
        end = b"COMMIT;\n/*!40101 SET COLLATION_CONNECTION=@OLD_COLLATION_CONNECTION */;\n"
        file.write_bytes(b"-- phpMyAdmin SQL Dump\nSTART TRANSACTION;\n" + plain + b"".join(alters) + end)
        return file

    def _read_version(self) -> str:
        return re.findall(r"\$wp_version = '(.*)'", (self.root / "wp-includes/version.php").read_text())[0]


@contextmanager
def run_old_site(home: Path, url: str, flavour: str = "mariadb") -> Iterator[OldSite]:
    """Yield a site with a wp-config.php and an empty database, on MariaDB or on `mysql` 8.4."""
    (folder := home / "database").mkdir()
    server = create_server(folder) if flavour == "mysql" else None
    with server.run() if server else run_database(folder, free_port()):
        client = [str(server.client) if server else "mariadb", "--no-defaults", "-uroot", f"--socket={folder}/socket"]
        subprocess.run([*client, "--execute", ACCOUNT], check=True)
        site = OldSite(home / "public_html", url, LocalDatabase(folder), client)
        site.write_config()
        yield site


def build_ssh_command(folder: Path) -> str:
    """Return a value for THEMS_IMPORT_SSH that logs in on this host: through sshd if it is installed, else directly."""
    if not (SSHD.exists() and (os.geteuid() or Path("/run/sshd").exists())):
        return """sh -c 'for last; do :; done; exec sh -c "exec $last"' ssh"""
    for name in ("host", "user"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / name], check=True)
    (folder / "known").write_text(f"old.example {(folder / 'host.pub').read_text()}")
    server = f"{SSHD} -i -f /dev/null -h {folder}/host -oAuthorizedKeysFile={folder}/user.pub -oStrictModes=no"
    options = (f"ProxyCommand={server} -oUsePAM=yes", f"UserKnownHostsFile={folder}/known", f"User={getpass.getuser()}")
    return shlex.join(["ssh", "-F", "/dev/null", "-i", f"{folder}/user", *(f"-o{option}" for option in options)])
