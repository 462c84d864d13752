"""Each export format, whole and damaged."""

import io
import shutil
import tarfile
import zipfile
from collections.abc import Callable
from itertools import count
from pathlib import Path

import pytest

from tests.integration.importing.conftest import NEW_URL, OLD_URL, expect_equal
from tests.support.local_database import LocalDatabase
from tests.support.old_site import PREFIX, OldSite
from thems_jobs.clients.mysql.shop_database import ShopDatabase
from thems_jobs.clients.old_shop.archives import LocalFiles
from thems_jobs.core.importing.old_shop import UPLOADS
from thems_jobs.errors import UsageError
from thems_jobs.ops.importing.code import fetch_versions
from thems_jobs.ops.importing.load import load_dump
from thems_jobs.ops.importing.source import Source, open_source, validate


def pack(site: OldSite, folder: Path, kind: str) -> list[Path]:
    """Return an archive of the site's directory, with a dump next to that."""
    shutil.copytree(site.root, folder / "all" / "public_html")
    site.dump(folder / "all" / "shop.sql")
    return [Path(shutil.make_archive(str(folder / "site"), kind, folder / "all"))]


def zip_dump(dump: Path) -> Path:
    with zipfile.ZipFile(f"{dump}.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.write(dump, dump.name)
    return Path(f"{dump}.zip")


FORMATS: dict[str, Callable[[OldSite, Path], list[Path]]] = {
    "directory": lambda site, folder: [site.root, site.dump(folder / "shop.sql", "--routines", "--databases")],
    "phpMyAdmin": lambda site, folder: [site.root, site.export_phpmyadmin(folder / "shop.sql")],
    "zipped dump": lambda site, folder: [site.root, zip_dump(site.export_phpmyadmin(folder / "shop.sql"))],
    "tar": lambda site, folder: pack(site, folder, "gztar"),
    "zip": lambda site, folder: pack(site, folder, "zip"),
    "UpdraftPlus": lambda site, folder: site.export_updraft(folder),
    "wpress": lambda site, folder: [site.export_wpress(folder / "shop.wpress")],
}


def read(paths: list[Path]) -> Source:
    assert not validate([*map(str, paths)])
    return open_source([*map(str, paths)], lambda _: None)


def load(source: Source, database: ShopDatabase, on_progress: Callable[[str], None] = lambda _: None) -> list[str]:
    assert source.dump
    return load_dump(database, source.dump, source.old, NEW_URL, on_progress)


@pytest.mark.parametrize(
    "kind", [pytest.param(one, marks=[] if one == "wpress" else pytest.mark.nightly) for one in FORMATS]
)
def test_a_format_is_read_and_loaded(
    kind: str, site: OldSite, database: ShopDatabase, new: LocalDatabase, tmp_path: Path
) -> None:
    site.run_sql("DROP TABLE blog_usermeta, blog_posts, blog_options" if kind == "wpress" else "")
    source = read(FORMATS[kind](site, tmp_path))
    old = source.old
    assert (old.prefix, old.urls, old.themes, old.plugins[0]) == (PREFIX, (OLD_URL,), ("silk",), "hats/hats.php")
    assert (old.schema.programs, source.count_orders()) == (("trigger count_labels",), 2)
    assert source.list_administrators() == [("owner", "owner@old.example")]
    assert fetch_versions(source.files, old).items() >= {"wordpress": "6.9.1", "plugins/erp": "0.3"}.items()
    assert (old.config and old.config.constants["ERP_TOKEN"]) == (
        None if kind in ("UpdraftPlus", "wpress") else "secret token"
    )
    hat = f"{UPLOADS}2019/01/żółć hat.jpg"
    assert [(path, b"".join(data)) for path, data in source.files.read_files([hat, "nothing"])] == [(hat, b"a hat")]
    assert not [one for one in load(source, database) if "collation" not in one]  # MariaDB 10.11 lacks MySQL 8's
    expect_equal(site, new)


@pytest.mark.nightly
@pytest.mark.parametrize("kind", FORMATS)
def test_a_truncated_export_is_refused(kind: str, site: OldSite, tmp_path: Path) -> None:
    paths = FORMATS[kind](site, tmp_path)
    for file in filter(Path.is_file, paths):
        whole = file.read_bytes()
        between = whole.rfind(b";\n", 0, whole.rfind(b"INSERT INTO")) + 2  # a plain load would exit with 0
        for size in (len(whole) // 2, between if file.suffix == ".sql" else len(whole) - 5):
            file.write_bytes(whole[:size])
            with pytest.raises(UsageError, match=f"{file.name}: it (is truncated|cannot be read)"):
                read(paths)
        file.write_bytes(whole)


@pytest.mark.nightly
def test_a_wrong_checksum_is_refused(site: OldSite, tmp_path: Path) -> None:
    file = site.export_wpress(tmp_path / "shop.wpress")
    file.write_bytes(file.read_bytes().replace(b"wc-on-hold", b"wc-on-held"))
    with pytest.raises(UsageError, match=r"database\.sql has a wrong checksum"):
        read([file])


@pytest.mark.parametrize("content", [b"<!DOCTYPE html><p>It's a timeout", "-- MySQL dump".encode("utf-16")])
def test_a_file_that_is_no_dump_is_called_so(content: bytes, tmp_path: Path) -> None:
    (tmp_path / "wp-content").mkdir()
    (tmp_path / "wp-content/index.php").touch()
    (tmp_path / "shop.sql").write_bytes(content)
    with pytest.raises(UsageError, match="expected an SQL dump"):
        read([tmp_path])


def test_linked_uploads_are_followed_in_a_directory_and_missed_in_an_archive(tmp_path: Path) -> None:
    for folder in ("site/wp-content", "disk"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "disk/hat.jpg").write_text("a hat")
    (tmp_path / "disk/loop").symlink_to(tmp_path)
    (tmp_path / "site/wp-content/uploads").symlink_to(tmp_path / "disk")
    listed = {file.path: file.size for file in LocalFiles([tmp_path / "site"]).list_files(UPLOADS)}
    assert listed == {f"{UPLOADS}hat.jpg": 5, f"{UPLOADS}loop": -1}
    with pytest.raises(UsageError, match="uploads is a symbolic link"):
        read([Path(shutil.make_archive(str(tmp_path / "site"), "tar", tmp_path / "site"))])


@pytest.mark.parametrize("name", ["../outside.txt", "/outside.txt"])
def test_an_archive_with_a_path_outside_itself_is_refused(name: str, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "site.zip", "w") as zipped, tarfile.open(tmp_path / "site.tar", "w") as tarred:
        zipped.writestr(name, "")
        tarred.addfile(tarfile.TarInfo(name), io.BytesIO())
    for file in ("site.zip", "site.tar"):
        with pytest.raises(UsageError, match="leads out of the archive"):
            read([tmp_path / file])


@pytest.mark.nightly
def test_an_interrupted_load_goes_on_and_another_dump_replaces_it(
    site: OldSite, database: ShopDatabase, new: LocalDatabase, tmp_path: Path
) -> None:
    source, reports = read(FORMATS["directory"](site, tmp_path)), count()

    def interrupt(text: str) -> None:
        if text.startswith("Loading") and next(reports) == 3:
            raise InterruptedError

    with pytest.raises(InterruptedError):
        load(source, database, interrupt)
    load(source, database)
    expect_equal(site, new)
    site.run_sql(f"DROP TABLE labels; DELETE FROM {PREFIX}visits LIMIT 1")
    load(read(FORMATS["directory"](site, tmp_path)), database)
    expect_equal(site, new)


@pytest.mark.nightly
def test_a_value_that_the_database_alters_is_reported(site: OldSite, database: ShopDatabase, tmp_path: Path) -> None:
    site.run_sql(f"UPDATE labels SET text = '{OLD_URL}'")
    assert "A value in labels was altered" in " ".join(load(read(FORMATS["directory"](site, tmp_path)), database))


@pytest.mark.nightly
def test_all_reasons_against_an_import_are_given(site: OldSite, tmp_path: Path) -> None:
    site.run_sql(
        f"CREATE TABLE {PREFIX}sitemeta (id INT); INSERT INTO {PREFIX}options VALUES (99, 'upload_path', 'media')"
    )
    with pytest.raises(UsageError) as raised:
        read(FORMATS["directory"](site, tmp_path))
    assert [one.partition(";")[0] for one in raised.value.problems] == [
        "It is a multisite network",
        "Its uploads are in media",
    ]
