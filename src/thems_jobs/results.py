"""Parsing of the results that the programs of `thems_vm` print."""

from functools import cache
from typing import Any, TypeVar

from pydantic import ConfigDict, TypeAdapter, ValidationError

T = TypeVar("T")


def parse_result(kind: type[T], data: object) -> T:
    """Return decoded JSON as a dataclass of thems_vm. Raise KeyError or TypeError; for use in `parsing_response`.

    Unknown keys are ignored. The message contains no value, which may be a secret.
    """
    try:
        return _build_adapter(kind).validate_python([data])[0]  # type: ignore[no-any-return, arg-type]
    except ValidationError as error:
        first = error.errors()[0]
        where = ".".join(map(str, first["loc"][1:]))
        raise (KeyError(where) if first["type"] == "missing" else TypeError(f"{where}: {first['msg']}")) from None


@cache
def _build_adapter(kind: Any) -> TypeAdapter[Any]:
    """Return an adapter for a list, because pydantic takes no configuration for a dataclass itself."""
    return TypeAdapter(list[kind], config=ConfigDict(alias_generator=lambda name: name.rstrip("_")))
