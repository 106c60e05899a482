"""Search value predicates, and the syntax of prefixes, separators and escapes.

Source: FHIR R4 search.html#escaping, search.html#prefix.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Any, Final

from consilium.ledger.errors import Refused

PREFIXES: Final = frozenset({"eq", "ne", "gt", "lt", "ge", "le", "sa", "eb", "ap"})
_QUOTED_CHARS_MAX: Final = 60
_PIECES: Final = re.compile(r"\\.|.", re.DOTALL)
_ESCAPED: Final = re.compile(r"\\([\\,$|])")


@dataclass(frozen=True, slots=True)
class ValuePredicate:
    """A predicate on a resource's values. For an equality test, `exact` is the key to look up in the index."""

    holds: Callable[[Any], bool]
    exact: Hashable | None = None


def equal_to(value: Hashable) -> ValuePredicate:
    """Return a predicate that tests equality with a value."""
    return ValuePredicate(lambda indexed_value: indexed_value == value, value)


def split(text: str, separator: str) -> list[str]:
    """Split at unescaped separators, keeping the escapes."""
    if "\\" not in text:
        return text.split(separator)
    parts = [""]
    for piece in _PIECES.findall(text):
        if piece == separator:
            parts.append("")
        else:
            parts[-1] += piece
    return parts


def remove_escapes(text: str) -> str:
    """Remove backslash escapes."""
    return _ESCAPED.sub(r"\1", text)


def split_prefix(text: str) -> tuple[str, str]:
    """Split `ge2024` into `ge` and `2024`. The default prefix is `eq`."""
    return (text[:2], text[2:]) if text[:2] in PREFIXES else ("eq", text)


def bad_value(text: str, reason: str) -> Refused:
    """Return the `search.bad_value` error for an invalid value."""
    return Refused("search.bad_value", f"{text[:_QUOTED_CHARS_MAX]!r} {reason}")
