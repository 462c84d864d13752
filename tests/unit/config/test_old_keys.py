"""Renamed configuration keys still work, with a warning."""

import re
import shutil
from pathlib import Path

import pytest

from thems_jobs.config.platform_file import read_platform
from thems_jobs.config.site_file import read_manifest
from thems_jobs.core.renamed import CONFIG_KEYS
from thems_jobs.core.roles.balancer import DEFAULT_RATE_LIMITS
from thems_jobs.errors import UsageError
from thems_jobs.ops.ansible_vars import collect_variables

DATA = Path(__file__).parents[2] / "data" / "renamed_keys"
OLD_LAB = (DATA / "lab-old.yaml").read_text()


def write(folder: Path, text: str) -> Path:
    (folder / "file.yaml").write_text(text)
    return folder / "file.yaml"


@pytest.mark.parametrize("name", ["example", "lab"])
def test_old_keys_load_to_the_same_platform(tmp_path: Path, caplog: pytest.LogCaptureFixture, name: str) -> None:
    shutil.copytree(DATA, tmp_path, dirs_exist_ok=True)
    new = read_platform(tmp_path / f"{name}-new.yaml", {})
    assert caplog.messages == []
    assert read_platform(tmp_path / f"{name}-old.yaml", {}) == new


def test_the_example_covers_every_row_of_the_table(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    read_platform(write(tmp_path, (DATA / "example-old.yaml").read_text()), {})
    for old, new in CONFIG_KEYS["platform"].items():
        *parents, leaf = old.replace("*", "[^.]+").split(".")
        pattern = rf"\b{leaf} is deprecated\. Rename it to {'.'.join([*parents, new])}\.$"
        assert any(re.search(pattern, message) for message in caplog.messages), old


def test_old_keys_load_to_the_same_manifest(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    base = "title: Shop\ntheme: storefront\nthemes: {storefront: }\nplugins: {pages: }\n"
    new = f"{base}smoke_test_pages: [/cart/]\nmin_release_age_hours: 24\nmaintenance_window: 02:00-05:00\n"
    old = f"{base}pages: [/cart/]\nwait_hours: 24\nquiet_hours: 02:00-05:00\n"
    assert read_manifest(write(tmp_path, old)) == read_manifest(write(tmp_path, new))
    assert len(caplog.messages) == len(CONFIG_KEYS["site"])


def test_one_warning_names_file_line_and_new_key(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path = write(tmp_path, f"messages:\n  urls_file: urls\n{OLD_LAB}")
    read_platform(path, {})
    read_platform(path, {})
    assert caplog.messages.count(f"{path}, line 1: messages is deprecated. Rename it to notifications.") == 1


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (
            "rollback_retention_hours: 1\nkeep_old_hours: 2\n",
            "line 2, keep_old_hours: found both keep_old_hours and its new name rollback_retention_hours",
        ),
        ("messages:\n  about: [done]\n  addresses_file: 5\n", "line 3, notifications.urls_file: found 5"),
    ],
)
def test_an_error_about_an_old_key_names_its_line(tmp_path: Path, text: str, problem: str) -> None:
    with pytest.raises(UsageError, match=re.escape(problem)):
        read_platform(write(tmp_path, text + OLD_LAB), {})


def test_haproxy_keeps_the_old_name_of_the_password_reset_bucket() -> None:
    """Deployed releases send that name in X-Costly."""
    limits = collect_variables(read_platform(DATA / "lab-new.yaml", {}), "balancer")["balancer_rate_limits"]
    assert limits["password"] == DEFAULT_RATE_LIMITS["password_reset"]
    assert "password_reset" not in limits
