"""The JSON Schemas and the configuration reference, both generated from the models."""

from pathlib import Path
from typing import Any

import pytest
import yaml
from jsonschema import Draft202012Validator

from tests.support.config_reference import render_config_reference
from tests.support.platform_files import fields, whole_example
from thems_jobs import resources
from thems_jobs.config.json_schema import build_json_schema

SITE = "title: Shop\ntheme: storefront\n"
ALL_SECTIONS = (Path(__file__).parents[2] / "data" / "all-sections.yaml").read_text()


def find_errors(kind: Any, text: str) -> list[str]:
    return [error.message for error in Draft202012Validator(build_json_schema(kind)).iter_errors(yaml.safe_load(text))]


@pytest.mark.parametrize("kind", ["platform", "site", "calendar"])
def test_the_schema_is_valid_and_describes_every_key(kind: Any) -> None:
    schema = build_json_schema(kind)
    Draft202012Validator.check_schema(schema)
    descriptions = {
        f"{section['title']}.{name}": key["description"]
        for section in (schema, *schema["$defs"].values())
        for name, key in section.get("properties", {}).items()
    }
    assert descriptions
    assert not [key for key, text in descriptions.items() if not text], "write a docstring below these fields"


def test_the_shipped_files_match_their_schemas() -> None:
    shipped = resources.find_files(resources.find_resource("platforms"), "*.yaml")
    assert shipped
    for text in (whole_example(), ALL_SECTIONS, *(path.read_text() for path in shipped)):
        assert find_errors("platform", text) == []
    assert find_errors("site", resources.find_resource("wordpress", "site.yaml").read_text()) == []


@pytest.mark.parametrize("text", ["core: 6.9", "core:", "plugins:", "plugins: {a: , b: 1.*, c: {folder: c}}"])
def test_the_site_schema_accepts_the_shorthand_for_components(text: str) -> None:
    assert find_errors("site", SITE + text) == []


@pytest.mark.parametrize("key", ["time_zone", "pool", "php_workers", "object_lock_days", "password_reset"])
def test_the_platform_schema_rejects_an_unknown_key_at_any_depth(key: str) -> None:
    assert find_errors("platform", ALL_SECTIONS.replace(f"{key}:", f"{key}x:"))


@pytest.mark.parametrize("text", ["titel: Shop", "plugins: {a: {directory: a}}", "core: [6]"])
def test_the_site_schema_rejects_unknown_keys_and_wrong_types(text: str) -> None:
    assert find_errors("site", SITE + text)


def test_the_reference_has_one_row_for_every_key() -> None:
    reference = render_config_reference()
    keys = [line.split("`")[1].replace(".NAME", "") for line in reference.splitlines() if line.startswith("| `")]
    platform = [path for path, _ in fields()]
    assert sorted(keys[: len(platform)]) == sorted(platform)
    assert {"smoke_test_pages", "core.version", "lead"} <= {*keys[len(platform) :]}
    assert "| `balancing.vip` | string | *required* | Public virtual IP" in reference
    assert "| `timeouts.api_s` | number | `30` | Seconds" in reference
    assert "| `balancing.page_cache_ttl_s` | integer | `14400` |" in reference
