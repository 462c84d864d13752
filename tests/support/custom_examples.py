"""The examples of docs/how-to/customize.md."""

import re
from collections.abc import Mapping
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "customize.md"
EXAMPLES: Mapping[str, str] = dict(re.findall(r"(?s)In `custom/([^`]+)`:\n\n```\w+\n(.*?)```", PAGE.read_text()))


def write_custom(folder: Path, files: Mapping[str, str]) -> None:
    """Write files, by name, to `custom` in a platform's directory. Scripts are executable."""
    for name, text in files.items():
        path = folder / "custom" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755 if text.startswith("#!") else 0o644)
