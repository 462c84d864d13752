"""A VM's Notes (its description in Proxmox), which thems-jobs shares with the operators.

thems-jobs owns a heading line and the JSON object after it: a stamp or the record. All other text is a note. It is
ignored, and kept at every write.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

LIMIT = 8192  # characters; Proxmox rejects a longer description
CUT = "[cut by thems-jobs: the Notes were full]"
_FENCE = re.compile(r"^ {0,3}(```|~~~)", re.MULTILINE)  # Proxmox renders the Notes as Markdown

# Takes a JSON object and whether it follows the heading or has a line to itself. Returns whether it is the owned one.
Recognizer = Callable[[Mapping[str, Any], bool], bool]


@dataclass(frozen=True)
class _Block:
    """A JSON object, which is `description[start:end]`. `data` is None for a brace that begins no valid JSON."""

    start: int
    end: int
    data: dict[str, Any] | None


def read_block(description: str, heading: str, is_own: Recognizer) -> dict[str, Any] | None:
    """Return the object that thems-jobs owns, or None if there is none. Raise ValueError if it is damaged or ambiguous.

    A note may quote such an object. One outside code blocks and block quotes is preferred, then one after `heading`.
    """
    block = _find_block(description, heading, is_own)
    return block.data if block else None


def _find_block(description: str, heading: str, is_own: Recognizer) -> _Block | None:
    ranked: dict[tuple[bool, bool, bool], list[_Block]] = {}
    for block in _scan(description):
        before, after = description[: block.start], description[block.end :]
        line = before.rpartition("\n")[2]
        is_headed = before.rstrip().rpartition("\n")[2].strip() == heading
        is_alone = not (line + after.partition("\n")[0]).strip()
        is_known = block.data is not None and is_own(block.data, is_headed or is_alone)
        if is_known or is_headed:
            is_quoted = len(_FENCE.findall(before)) % 2 == 1 or line.lstrip().startswith(">")
            is_stamp_like = is_known or (block.data is None and after.lstrip().startswith('"'))
            ranked.setdefault((not is_quoted, is_headed and is_stamp_like, is_known), []).append(block)
    if not ranked:
        return None
    best, *rivals = ranked[max(ranked)]
    if rivals:
        raise ValueError("the Notes contain it more than once")
    if best.data is None or re.match(r', ?"\w+":', description[best.end :]):  # a stray brace ends it early
        raise ValueError("it is not valid JSON")
    return best


def _scan(description: str) -> Iterator[_Block]:
    """Yield the outermost JSON objects, and each brace that begins none."""
    decoder, end = json.JSONDecoder(), 0
    while (start := description.find("{", end)) >= 0:
        try:
            data, end = decoder.raw_decode(description, start)
        except (ValueError, RecursionError):
            data, end = None, start + 1
        yield _Block(start, end, data)


def write_block(description: str, heading: str, is_own: Recognizer, text: str) -> str:
    """Return the description with the JSON `text` in place of the owned object, or appended if it has none.

    If the result would exceed LIMIT, the note loses its end, because a note must not block a write. Raise ValueError
    like `read_block`.
    """
    block = _find_block(description, heading, is_own)
    before, after = (description[: block.start], description[block.end :]) if block else (description, "")
    if before.rstrip().endswith(heading):
        before = before.rstrip().removesuffix(heading)
    else:  # the heading was deleted, or a note follows it
        before = re.sub(rf"^{re.escape(heading)}\r?\n", "", before, count=1, flags=re.MULTILINE)
        before += "\n" if before and not before.endswith("\n") else ""
    own = f"{heading}\n{text}"
    if len(before) + len(own) + len(after) <= LIMIT:
        return before + own + after
    room = LIMIT - len(own) - len(CUT) - 2
    if room < 0:
        return own
    if len(before) > room:
        return f"{before[:room]}\n{CUT}\n{own}"
    return f"{before}{own}{after[: room - len(before)]}\n{CUT}"
