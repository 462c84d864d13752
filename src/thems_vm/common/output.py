"""A program's result or error, as one line of JSON."""

import json
import sys
from collections.abc import Callable
from typing import TextIO

from thems_vm.common.errors import FAILED, Failure


def format_json(result: object) -> str:
    """Return JSON. A dataclass is an object; a field's trailing underscore is dropped, as in `from_`."""
    return json.dumps(result, default=lambda one: {name.rstrip("_"): value for name, value in vars(one).items()})


def print_result(perform: Callable[[], object], stream: TextIO | None = None) -> int:
    """Print what `perform` returns, unless it is None, or else {"error": ...}. Return the exit code."""
    try:
        result, code = perform(), 0
    except (Failure, OSError, ValueError) as error:
        result, code = {"error": str(error)}, error.code if isinstance(error, Failure) else FAILED
    if result is not None:
        print(format_json(result), file=stream or sys.stdout)
    return code
