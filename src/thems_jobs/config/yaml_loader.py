"""Loading of YAML configuration files, with size limits, type checks and line numbers in errors."""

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
    """A parsed YAML file, with the line number of each key and list item."""

    path: Path
    data: Any
    lines: Mapping[KeyPath, int]

    def find_line(self, place: KeyPath) -> int:
        """Return the line number of a key, or of its closest parent if the file lacks the key."""
        while place not in self.lines:
            place = place[:-1]
        return self.lines[place]

    def format_error(self, error: ConfigError, place: KeyPath) -> str:
        """Return a validation error as a sentence that starts with its line number."""
        return f"line {self.find_line(place)}, {error}"

    def build_error(self, sentences: list[str]) -> UsageError:
        """Return the UsageError for this file, with one sentence per problem."""
        return build_config_error(self.path, sentences)


def build_config_error(path: Path, sentences: list[str]) -> UsageError:
    """Return the UsageError for an invalid file, with one sentence per problem."""
    return UsageError("config-invalid", str(path), sentences, "Nothing was changed.")


def read_text(path: Path, label: str, limit: int = SIZE_LIMIT) -> str:
    """Read a UTF-8 file of at most `limit` bytes. Otherwise raise UsageError, which calls the file `label`."""
    try:
        with path.open("rb") as file:
            content = file.read(limit + 1)
    except (OSError, ValueError) as error:  # ValueError: the path itself is invalid
        reason = error.strerror if isinstance(error, OSError) else error
        raise build_config_error(path, [f"the {label} cannot be read ({reason})."]) from error
    if len(content) > limit:
        raise build_config_error(path, [f"the {label} is larger than {limit // 1024} KiB."])
    try:
        return content.decode()
    except UnicodeDecodeError as error:
        raise build_config_error(path, [f"the {label} is not UTF-8 text."]) from error


def read_document(path: Path, label: str) -> Document:
    """Parse a YAML file. Raise UsageError, which calls the file `label`, if it is invalid or exceeds the limits."""
    return parse_document(read_text(path, label), path, label)


def parse_document(text: str, path: Path, label: str) -> Document:
    """Do what `read_document` does, for the text of a file that need not exist yet."""
    try:
        root = yaml.compose(text, Loader=yaml.SafeLoader)
        if root is None:
            raise build_config_error(path, [f"the {label} is empty."])
        lines, sentences = _inspect(root)
        if sentences:
            raise build_config_error(path, sentences)
        return Document(path, yaml.SafeLoader("").construct_document(root), lines)
    except RecursionError as error:
        raise build_config_error(path, [f"the {label} is nested too deeply."]) from error
    except yaml.MarkedYAMLError as error:
        place = f"line {error.problem_mark.line + 1}, " if error.problem_mark else ""
        raise build_config_error(path, [f"{place}this is not YAML: {error.problem}."]) from error
    except (yaml.YAMLError, ValueError) as error:
        raise build_config_error(path, [f"this is not YAML: {' '.join(str(error).split())}."]) from error


def _inspect(root: yaml.Node) -> tuple[dict[KeyPath, int], list[str]]:
    """Return the line numbers by key path, and a sentence for each duplicate or non-scalar key.

    Aliases are expanded one value at a time, so a YAML bomb is detected early.
    """
    lines, sentences = dict[KeyPath, int](), list[str]()
    stack: list[tuple[KeyPath, yaml.Node]] = [((), root)]
    while stack:
        place, node = stack.pop()
        lines.setdefault(place, node.start_mark.line + 1)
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
                lines[(*place, key.value)] = seen.setdefault(key.value, line)
                stack.append(((*place, key.value), value))
    return lines, sentences


def format_key_path(place: KeyPath) -> str:
    """Format a key path in dotted notation: proxmox.nodes[0]."""
    text = ""
    for part in place:
        text += f"[{part}]" if isinstance(part, int) else f".{part}" if text else part
    return text


def parse_as(document: Document, shape: type[T]) -> T:
    """Convert a document to the type `shape`. Raise UsageError with all type errors.

    The data goes through JSON: there pydantic's strict mode (true and "2" are not numbers) still builds dataclasses.
    """
    reader: TypeAdapter[T] = _reader(shape)  # type: ignore[arg-type]  # types are hashable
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
    """Return the type that `shape` expects at a key path."""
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
    """Describe a type for an error message."""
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
