"""Self-contained pipeline scripts. Jenkins would fetch a shared library for every build, and keep a copy with it."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

_LIBRARY = re.compile(r"^@Library\('thems-jobs'\) _\n", re.MULTILINE)
_IMPORT = re.compile(r"^import .*\n", re.MULTILINE)
_COMMENT = re.compile(r"^\s*(//.*|/\*\*.*\*/)\n", re.MULTILINE)
_CALL = re.compile(r"(?<![\w.])(\w+)\(")


@dataclass(frozen=True)
class Setup:
    """What makes the job definitions those of one platform."""

    variables: Mapping[str, str] = field(default_factory=dict)  # the environment of every build; "" unsets a variable
    folder_name: str = ""  # "": as in defaults.yaml, and the folder gets the shared library
    time_zone: str = ""  # of the timers; "": the controller's
    secrets: Mapping[str, str] = field(default_factory=dict)  # {credential id: path of its file}


def build_script(
    jenkinsfile: str, steps: Mapping[str, str], resources: Mapping[str, str], variables: Mapping[str, str]
) -> str:
    """Return a Jenkinsfile with the library's steps that it uses as functions, and with `variables` set.

    `steps` has the texts in vars/ by step name, `resources` the texts that they read with libraryResource, by path.
    """
    used, body = dict[str, str](), _COMMENT.sub("", _LIBRARY.sub("", jenkinsfile))
    while called := sorted({*_CALL.findall("\n".join([body, *used.values()]))} & steps.keys() - used.keys()):
        used |= {name: _COMMENT.sub("", steps[name]).replace("void call(", f"void {name}(") for name in called}
    environment = "".join(f"    {quote(f'{name}={value}')},\n" for name, value in variables.items())
    files = "".join(f"        {quote(path)}: {quote(text)},\n" for path, text in resources.items())
    text = "\n".join([
        f"withEnv([\n{environment}]) {{\n{body.strip()}\n}}\n",
        *used.values(),
        f"String libraryResource(String path) {{\n    return [\n{files}    ].get(path)\n}}\n",
    ])  # fmt: skip
    return "".join(sorted({*_IMPORT.findall(text)})) + _IMPORT.sub("", text)


def quote(text: str) -> str:
    """Return a Groovy string literal without interpolation. A text with line breaks keeps them."""
    marks = "'''" if "\n" in text else "'"
    escaped = text.replace("\\", "\\\\").replace("'", "\\'").replace("\r", "\\r")
    return f"{marks}{escaped}{marks}"
