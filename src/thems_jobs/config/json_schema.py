"""JSON Schemas of the configuration files, generated from their models."""

import ast
import inspect
from collections.abc import Iterator
from dataclasses import is_dataclass
from itertools import pairwise
from typing import Any, Literal, get_args, get_type_hints

from pydantic import TypeAdapter

from thems_jobs.config.events_file import Entry
from thems_jobs.config.site_file import SHORTHANDS
from thems_jobs.core.roles.balancer import DEFAULT_RATE_LIMITS
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.manifest import Manifest

MODELS: dict[str, Any] = {"platform": Platform, "site": Manifest, "calendar": list[Entry]}


def build_json_schema(kind: Literal["platform", "site", "calendar"], *, with_preset: bool = True) -> dict[str, Any]:
    """Return the JSON Schema (draft 2020-12) of a configuration file.

    It covers keys and types. Only the loaders check value ranges and cross-references.
    Unless `with_preset`, each section lists the keys that it requires in a platform file without `preset`.
    """
    schema = TypeAdapter(MODELS[kind]).json_schema()
    definitions = schema["$defs"]
    for model in _walk_models(MODELS[kind]):
        section = definitions.get(model.__name__, schema)
        section.pop("description", None)  # the class docstring, which is for developers
        descriptions = _read_field_docstrings(model)
        for name, key in section["properties"].items():
            key.pop("title", None)
            key["description"] = descriptions.get(name, "")
    if kind == "platform":
        limits = definitions["Balancing"]["properties"]["rate_limits"]
        limits |= {"propertyNames": {"enum": list(DEFAULT_RATE_LIMITS)}, "default": dict(DEFAULT_RATE_LIMITS)}
    if kind == "platform" and with_preset:
        _require_only_without_preset(schema)
    if kind == "site":
        _allow_shorthand(schema["properties"])
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **schema}


def _walk_models(shape: Any) -> Iterator[type]:
    """Yield every dataclass that occurs in a type."""
    parts = get_args(shape)
    if isinstance(shape, type) and is_dataclass(shape):
        yield shape
        parts = tuple(get_type_hints(shape).values())
    for part in parts:
        yield from _walk_models(part)


def _read_field_docstrings(model: type) -> dict[str, str]:
    """Return the docstring below each field, as one line.

    pydantic's `use_attribute_docstrings` would do the same, but at the start of every command.
    """
    (definition,) = ast.parse(inspect.getsource(model)).body
    return {
        ast.unparse(field.target): " ".join(ast.literal_eval(following.value).split())
        for field, following in pairwise(ast.iter_child_nodes(definition))
        if isinstance(field, ast.AnnAssign) and isinstance(following, ast.Expr)
    }


def _require_only_without_preset(schema: dict[str, Any]) -> None:
    """Move all `required` lists into a condition: a preset supplies nearly every required key."""

    def collect(key: dict[str, Any]) -> dict[str, Any]:
        key = key.get("anyOf", [key])[0]
        section = schema["$defs"][key["$ref"].rpartition("/")[2]] if "$ref" in key else key
        values = section.get("additionalProperties")
        found = {
            "required": section.get("required"),
            "properties": {name: rule for name, one in section.get("properties", {}).items() if (rule := collect(one))},
            "additionalProperties": isinstance(values, dict) and collect(values),
            "items": "items" in section and collect(section["items"]),
        }
        return {keyword: rule for keyword, rule in found.items() if rule}

    rules = collect(schema)
    for section in (schema, *schema["$defs"].values()):
        section.pop("required", None)
    for entries in (schema["properties"]["tiers"], schema["$defs"]["Store"]["properties"]["buckets"]):
        entries["additionalProperties"] = {"anyOf": [entries["additionalProperties"], {"type": "null"}]}  # removes one
    only_preset = {"properties": {"preset": rules["properties"].pop("preset")}}
    schema |= {"if": {"required": ["preset"]}, "then": only_preset, "else": rules}


def _allow_shorthand(keys: dict[str, Any]) -> None:
    """Allow a version or no value in place of a component, as config/site_file.py does."""
    component = {"anyOf": [{"$ref": "#/$defs/Component"}, {"type": "string"}, {"type": "number"}, {"type": "null"}]}
    keys["core"] = {**component, "default": "*", "description": keys["core"]["description"]}
    for name in ("plugins", "themes"):
        keys[name] |= {"type": ["object", "null"], "additionalProperties": component}
    for name in SHORTHANDS:
        entry = {"anyOf": [keys[name]["additionalProperties"], {"type": "string"}]}
        keys[name] |= {"type": ["object", "null"], "additionalProperties": entry}
    value = {"type": ["boolean", "number", "string", "array", "object"]}
    keys["constants"] |= {"type": ["object", "null"], "additionalProperties": value}
