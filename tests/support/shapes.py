"""Damages JSON responses, and checks that parsed values have the types that they declare."""

from collections.abc import Iterator
from typing import Any

from pydantic import TypeAdapter

WRONG: tuple[Any, ...] = (None, "text", [7], {"key": None})


def damage(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield copies of a JSON value with one part null, of another type or missing, each with a description.

    Rows of an array that have the same keys are damaged only once.
    """
    for wrong in WRONG:
        if type(wrong) is not type(value):
            yield f"{path} = {wrong!r}", wrong
    if isinstance(value, dict):
        for key in value:
            yield f"{path}.{key} is missing", {other: part for other, part in value.items() if other != key}
            yield from ((what, {**value, key: part}) for what, part in damage(value[key], f"{path}.{key}"))
    if isinstance(value, list):
        kinds = {tuple(row) if isinstance(row, dict) else (): index for index, row in enumerate(value)}
        for index in kinds.values():
            for what, row in damage(value[index], f"{path}[{index}]"):
                yield what, [*value[:index], row, *value[index + 1 :]]


def check_types(value: object, declared: TypeAdapter[Any]) -> None:
    """Raise an error if the value, or any field in it, does not have its declared type."""
    declared.dump_python(value, warnings="error")
