"""One value that a query wants, and how values are written: prefixes, separators, escapes.

Source: FHIR R4 search.html#escaping, search.html#prefix.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Any, Final

from consilium.ledger.errors import Refused

PREFIXES: Final = frozenset({"eq", "ne", "gt", "lt", "ge", "le", "sa", "eb", "ap"})
_TOLD_CHARS_MAX: Final = 60
_PIECES: Final = re.compile(r"\\.|.", re.DOTALL)
_ESCAPED: Final = re.compile(r"\\([\\,$|])")


@dataclass(frozen=True, slots=True)
class Wanted:
    """`holds` says whether one value of a resource is meant. Where that is equality, `exact` is what it equals, and
    can be looked up."""

    holds: Callable[[Any], bool]
    exact: Hashable | None = None


def equal_to(value: Hashable) -> Wanted:
    """What is this value."""
    return Wanted(lambda one: one == value, value)


def split(text: str, separator: str) -> list[str]:
    """The parts between separators that no backslash escapes, escapes kept."""
    parts = [""]
    for piece in _PIECES.findall(text):
        if piece == separator:
            parts.append("")
        else:
            parts[-1] += piece
    return parts


def plain(text: str) -> str:
    """Without the backslashes that escape."""
    return _ESCAPED.sub(r"\1", text)


def split_prefix(text: str) -> tuple[str, str]:
    """`ge2024` as `ge` and `2024`; without a prefix, equality is meant."""
    return (text[:2], text[2:]) if text[:2] in PREFIXES else ("eq", text)


def bad_value(text: str, reason: str) -> Refused:
    """The refusal of a value that cannot be meant."""
    return Refused("search.bad_value", f"{text[:_TOLD_CHARS_MAX]!r} {reason}")
