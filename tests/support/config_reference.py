"""Generates docs/reference/configuration.md from the JSON Schemas."""

import json
from collections.abc import Iterator
from typing import Any

from thems_jobs.config.json_schema import build_json_schema

Schema = dict[str, Any]

INTRODUCTION = """\
# Configuration reference

<!-- Generated from the models in src/thems_jobs. Edit the docstring below a field, not this file. -->

All configuration files are YAML. `thems-jobs validate` checks them offline. An unknown key is an error.
Editors can complete and check keys with the JSON Schemas of the
[platform file](platform.schema.json) and the [site manifest](site.schema.json).

*Required* means required if the enclosing section is present. `NAME` stands for a name of your choice.
"""
PLATFORM = """\
## Platform file

`thems-jobs init` writes a short one with a [`preset`](#preset), which supplies most required keys.
`resources/platforms/example.yaml` is an example without one. Paths are on the control node, relative to the platform
file. The file holds no secrets, only their paths, which [environment variables](environment.md) can override.
"""
SITE = """\
## Site manifest

The file that `shop.manifest` names. Start from `resources/wordpress/site.yaml`.
"""
CALENDAR = """\
## Event calendar

A list of [events](../how-to/scale-for-events.md), each with these keys.
"""


def render_config_reference() -> str:
    """Return the Markdown of docs/reference/configuration.md."""
    parts = [INTRODUCTION]
    for heading, schema in (
        (PLATFORM, build_json_schema("platform", with_preset=False)),
        (SITE, build_json_schema("site")),
        (CALENDAR, build_json_schema("calendar")),
    ):
        root = _resolve(schema.get("items", schema), schema["$defs"])
        parts += [heading, *_render_section(root, "", schema["$defs"])]
    return "\n".join(parts)


def _render_section(section: Schema, prefix: str, definitions: Schema) -> Iterator[str]:
    """Yield a section's table, then a heading and a table for each subsection."""
    rows = ["| Key | Type | Default | Description |", "|---|---|---|---|"]
    for name, key in section["properties"].items():
        default = "*required*" if name in section.get("required", ()) else _format_default(key.get("default"))
        rows.append(f"| `{prefix}{name}` | {_format_type(key, definitions)} | {default} | {key['description']} |")
    yield "\n".join(rows) + "\n"
    for name, key in section["properties"].items():
        path, inner = f"{prefix}{name}", _resolve(key, definitions)
        if isinstance(values := inner.get("additionalProperties"), dict):
            path, inner = f"{path}.NAME", _resolve(values, definitions)
        if items := inner.get("items"):
            inner = _resolve(items, definitions)
        if "properties" in inner:
            yield f"{'####' if prefix else '###'} `{path}`\n"
            yield from _render_section(inner, f"{path}.", definitions)


def _resolve(key: Schema, definitions: Schema) -> Schema:
    """Return the schema of a key's first alternative, with its reference resolved."""
    first: Schema = key.get("anyOf", [key])[0]
    return definitions[first["$ref"].rpartition("/")[2]] if "$ref" in first else first


def _format_type(key: Schema, definitions: Schema) -> str:
    shape = _resolve(key, definitions)
    if "enum" in shape:
        return " or ".join(f"`{value}`" for value in shape["enum"])
    if "properties" in shape:
        return "section"
    if "items" in shape:
        return f"list of {_format_type(shape['items'], definitions)}"
    if shape.get("additionalProperties") is True:
        return "map of values"
    if "additionalProperties" in shape:
        return f"map of {_format_type(shape['additionalProperties'], definitions)}"
    return "values" if isinstance(shape["type"], list) else str(shape["type"])


def _format_default(value: object) -> str:
    if value in (None, "", []):
        return "none"
    return "`" + json.dumps(value).replace('"', "").removesuffix(".0") + "`"
