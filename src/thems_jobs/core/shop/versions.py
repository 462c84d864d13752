"""Version ordering as in WordPress (PHP's `version_compare`), and the site manifest's version constraints."""

import re
from collections.abc import Iterable

TOKEN = re.compile(r"\d+|[^\d.+_-]+")
# Words sort before the end of a version, numbers after it: 1.0-beta < 1.0 < 1.0.1 < 1.0pl1.
WORDS = (("dev", 1), ("alpha", 2), ("a", 2), ("beta", 3), ("b", 3), ("RC", 4), ("rc", 4), ("pl", 7), ("p", 7))
UNKNOWN_WORD, END, NUMBER = 0, 5, 6
PRERELEASE_RANKS = (1, 2, 3, 4)  # ranks of the words that sort before END
CONDITION = re.compile(r"(>=|<=|!=|>|<|=)?\s*([0-9][0-9A-Za-z.+_-]*?)(\.\*)?")

SortKey = tuple[tuple[int, int], ...]


def sort_key(version: str) -> SortKey:
    """Return a key that sorts versions as PHP does: https://www.php.net/manual/en/function.version-compare.php."""
    return (*(_rank_token(token) for token in TOKEN.findall(version)), (END, 0))


def _rank_token(token: str) -> tuple[int, int]:
    if token.isdigit():
        return NUMBER, int(token)
    return next((place for word, place in WORDS if token.startswith(word)), UNKNOWN_WORD), 0


def _conditions(constraint: str) -> list[str]:
    return [part.strip() for part in constraint.split(",") if part.strip() not in ("", "*")]


def is_constraint(text: str) -> bool:
    """Return whether the text is a valid constraint, such as `*`, `10.2.1`, `10.2.*` or `>=10.2, <11`."""
    return bool(text.strip()) and all(
        (match := CONDITION.fullmatch(part)) and not (match[1] and match[3]) for part in _conditions(text)
    )


def allows(constraint: str, version: str) -> bool:
    """Return whether the version satisfies the constraint. Raise ValueError if a condition cannot be parsed."""
    return all(_meets(part, version) for part in _conditions(constraint))


def _meets(condition: str, version: str) -> bool:
    match = CONDITION.fullmatch(condition)
    if match is None:
        raise ValueError(f"{condition!r} is not a valid version condition")
    sign, wanted, any_more = match.groups()
    key, limit = sort_key(version), sort_key(wanted)
    if any_more:
        return key[: len(limit) - 1] == limit[:-1]
    return {
        ">=": key >= limit, "<=": key <= limit, ">": key > limit, "<": key < limit, "!=": key != limit,
    }.get(sign or "=", key == limit)  # fmt: skip


def is_prerelease(version: str) -> bool:
    """Return whether a version, or a constraint, names a pre-release such as 2.0-beta1."""
    return any(place in PRERELEASE_RANKS for place, _ in sort_key(version))


def select_allowed(versions: Iterable[str], constraint: str) -> list[str]:
    """Return the versions that satisfy the constraint, oldest first."""
    return sorted((version for version in versions if allows(constraint, version)), key=sort_key)
