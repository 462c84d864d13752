"""Reads YAML files that people write, with size limits and types, and reports each mistake with its line."""

import difflib
import json
import types
import typing
from collections.abc import Mapping
from dataclasses import dataclass, fields, is_dataclass
from functools import cache
from pathlib import Path
from typing import Any, Literal, TypeVar

import yaml
from pydantic import TypeAdapter, ValidationError

from thems_jobs.core.schema.platform import ConfigError
from thems_jobs.errors import UsageError

SIZE_LIMIT = 256 * 1024  # bytes; the largest real platform file is a few kilobytes
NODE_LIMIT = 20_000  # values after expanding all aliases, against "YAML bombs"
DEPTH_LIMIT = 32  # levels; a platform file has five
KEY_TAGS = ("tag:yaml.org,2002:str", "tag:yaml.org,2002:int", "tag:yaml.org,2002:bool", "tag:yaml.org,2002:merge")

T = TypeVar("T")
KeyPath = tuple[str | int, ...]


@dataclass(frozen=True)
class Document:
    """A file as plain values, with the line number of each."""

    path: Path
    data: Any
    lines: Mapping[KeyPath, int]

    def format_error(self, mistake: ConfigError, place: KeyPath) -> str:
        """Given a mistake and its place, return a sentence that names the line."""
        while place and place not in self.lines:
            place = place[:-1]
        return f"line {self.lines[place]}, {mistake}" if place in self.lines else str(mistake)

    def build_error(self, sentences: list[str]) -> UsageError:
        """Given sentences about mistakes in this file, return the error."""
        return build_config_error(self.path, sentences)


def build_config_error(path: Path, sentences: list[str]) -> UsageError:
    """Given a file and sentences about its mistakes, return the error."""
    return UsageError("wrong-file", str(path), sentences, "Nothing was changed.")


def read_text(path: Path, what: str, limit: int = SIZE_LIMIT) -> str:
    """Given a file, return its text. Raise UsageError if it cannot be read, is too large or is not UTF-8."""
    try:
        with path.open("rb") as file:
            content = file.read(limit + 1)
    except (OSError, ValueError) as error:  # ValueError: the path itself is invalid
        reason = error.strerror if isinstance(error, OSError) else error
        raise build_config_error(path, [f"the {what} cannot be read ({reason})."]) from error
    if len(content) > limit:
        raise build_config_error(path, [f"the {what} is larger than {limit // 1024} KiB."])
    try:
        return content.decode()
    except UnicodeDecodeError as error:
        raise build_config_error(path, [f"the {what} is not UTF-8 text."]) from error


def read_document(path: Path, what: str) -> Document:
    """Given a YAML file, return it as plain values. Raise UsageError if it is invalid or suspiciously complex."""
    text = read_text(path, what)
    try:
        root = yaml.compose(text, Loader=yaml.SafeLoader)
        if root is None:
            raise build_config_error(path, [f"the {what} is empty."])
        lines, sentences = _inspect(root)
        if sentences:
            raise build_config_error(path, sentences)
        return Document(path, yaml.SafeLoader("").construct_document(root), lines)
    except RecursionError as error:
        raise build_config_error(path, [f"the {what} is nested too deeply."]) from error
    except yaml.MarkedYAMLError as error:
        place = f"line {error.problem_mark.line + 1}, " if error.problem_mark else ""
        raise build_config_error(path, [f"{place}this is not YAML: {error.problem}."]) from error
    except (yaml.YAMLError, ValueError) as error:
        raise build_config_error(path, [f"this is not YAML: {' '.join(str(error).split())}."]) from error


def _inspect(root: yaml.Node) -> tuple[dict[KeyPath, int], list[str]]:
    """Given the nodes of a file, return the line of each value, and a sentence for each duplicate or complex key.

    Aliases are expanded here one value at a time, so that a YAML bomb is noticed early.
    """
    lines, sentences = dict[KeyPath, int](), list[str]()
    stack: list[tuple[KeyPath, yaml.Node]] = [((), root)]
    while stack:
        place, node = stack.pop()
        lines[place] = node.start_mark.line + 1
        if len(lines) > NODE_LIMIT or len(place) > DEPTH_LIMIT:
            return lines, [f'its aliases expand to over {NODE_LIMIT} values or {DEPTH_LIMIT} levels (a "YAML bomb").']
        if isinstance(node, yaml.SequenceNode):
            stack += [((*place, index), item) for index, item in enumerate(node.value)]
        if isinstance(node, yaml.MappingNode):
            seen: dict[str, int] = {}
            for key, value in node.value:
                line = key.start_mark.line + 1
                if not isinstance(key, yaml.ScalarNode) or key.tag not in KEY_TAGS:
                    sentences.append(f"line {line}, {format_key_path(place) or 'the file'}: a key must be plain text.")
                    continue
                if key.value in seen:
                    path = format_key_path((*place, key.value))
                    sentences.append(
                        f"line {line}, {path}: found twice, expected once (first on line {seen[key.value]})."
                    )
                seen.setdefault(key.value, line)
                stack.append(((*place, key.value), value))
    return lines, sentences


def format_key_path(place: KeyPath) -> str:
    """Given a place, return it as people write it: tiers.web.nodes[0]."""
    text = ""
    for part in place:
        text += f"[{part}]" if isinstance(part, int) else f".{part}" if text else part
    return text


def parse_as(document: Document, shape: type[T]) -> T:
    """Given a file and the type that it should have, return it as that type. Raise UsageError with every mistake.

    It goes through JSON: there pydantic is strict (neither true nor "2" is a number), but still builds dataclasses.
    """
    reader: TypeAdapter[T] = _reader(shape)  # type: ignore[arg-type]  # types can be hashed
    try:
        return reader.validate_json(json.dumps(document.data, default=str), strict=True)
    except ValidationError as error:
        sentences = []
        for item in error.errors(include_url=False, include_context=False):
            place = tuple(part for part in item["loc"] if part != "[key]")
            sentences.append(document.format_error(_convert_error(item["type"], place, item["input"], shape), place))
        raise document.build_error(sentences) from error


@cache
def _reader(shape: Any) -> TypeAdapter[Any]:
    return TypeAdapter(shape)


def _convert_error(kind: str, place: KeyPath, found: object, shape: Any) -> ConfigError:
    path = format_key_path(place) or "the file"
    if kind == "unexpected_keyword_argument":
        known = [field.name for field in fields(_shape_at(shape, place[:-1]))]
        close = difflib.get_close_matches(str(place[-1]), known, 1)
        hint = f" (did you mean {close[0]}?)" if close else f" ({', '.join(known)})"
        return ConfigError(path, "an unknown key", f"a known key{hint}")
    expected = _describe_type(_shape_at(shape, place))
    return ConfigError(path, "nothing" if kind == "missing" else _format_value(found), expected)


def _format_value(value: object) -> str:
    text = repr(value) if value is not None else "nothing"
    return text if len(text) <= 60 else f"{text[:57]}..."


def _shape_at(shape: Any, place: KeyPath) -> Any:
    """Given a type and a place in it, return the type that is expected there."""
    for part in place:
        shape = _without_none(shape)
        if is_dataclass(shape):
            shape = typing.get_type_hints(shape)[str(part)]
        elif typing.get_origin(shape) is dict:
            shape = typing.get_args(shape)[1]
        else:
            shape = typing.get_args(shape)[0]
    return _without_none(shape)


def _without_none(shape: Any) -> Any:
    if typing.get_origin(shape) in (types.UnionType, typing.Union):
        return next(part for part in typing.get_args(shape) if part is not type(None))
    return shape


def _describe_type(shape: Any) -> str:
    """Given a type, return a description for people."""
    origin = typing.get_origin(shape)
    if is_dataclass(shape):
        return f"a mapping with {', '.join(field.name for field in fields(shape))}"
    if origin is Literal:
        return f"one of {', '.join(map(str, typing.get_args(shape)))}"
    if origin is dict:
        return "a mapping of names"
    if origin in (list, tuple):
        return f"a list, each {_describe_type(typing.get_args(shape)[0])}"
    return {int: "a whole number", float: "a number", str: "text", bool: "true or false"}[shape]
