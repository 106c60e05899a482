"""Validation problems, each with its entry, element and reason.

A rejected bundle carries the code of its first problem. Reasons appear in logs, so they never quote free text or
patient identifiers.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from consilium.ledger.errors import DETAIL_CHARS_MAX, Refused

PROBLEMS_MAX: Final = 20
LISTED_MAX: Final = 1_000
VALUE_CHARS_MAX: Final = 40
URL_CHARS_MAX: Final = 120


@dataclass(frozen=True, slots=True)
class Problem:
    """One validation problem: its error code, element path and reason.

    `entry_index` counts from 0 and is None outside the entries. `place` is another kind of location, such as `line
    17`.
    """

    code: str
    path: str
    reason: str
    entry_index: int | None = None
    full_url: str | None = None
    place: str = ""

    def __str__(self) -> str:
        description = f"{self.path}: {self.reason}" if self.path else self.reason
        location = self.place if self.entry_index is None else f"entry[{self.entry_index}]"
        if not location:
            return description
        url_suffix = f" ({self.full_url:.{URL_CHARS_MAX}})" if self.full_url else ""
        return f"{location}{url_suffix} {description}"


class Problems:
    """A collection that counts all problems and keeps the first LISTED_MAX."""

    def __init__(self) -> None:
        self.listed: list[Problem] = []
        self.count = 0

    def add(self, *problems: Problem) -> None:
        """Add problems."""
        self.count += len(problems)
        self.listed += problems[: max(LISTED_MAX - len(self.listed), 0)]

    def join(self, other: Problems) -> None:
        """Add all problems from another collection."""
        self.count += other.count
        self.listed += other.listed[: max(LISTED_MAX - len(self.listed), 0)]

    def __bool__(self) -> bool:
        return self.count > 0


class BundleRefused(Refused):
    """The error for a rejected bundle. `problems` holds its first PROBLEMS_MAX problems."""

    def __init__(self, code: str, detail: str = "", problems: tuple[Problem, ...] = ()) -> None:
        super().__init__(code, detail)
        self.problems = problems


def refuse(problems: Sequence[Problem]) -> BundleRefused:
    """Return the error for a non-empty list of problems."""
    listed_problems = tuple(problems[:PROBLEMS_MAX])
    omitted_count = len(problems) - len(listed_problems)
    text = ""
    for position, problem in enumerate(listed_problems):
        addition = f"; {problem}" if text else str(problem)
        if len(text) + len(addition) > DETAIL_CHARS_MAX - 40:
            omitted_count += len(listed_problems) - position
            break
        text += addition
    if omitted_count:
        text += f"; and {omitted_count} more" if text else ""
    return BundleRefused(listed_problems[0].code, text or str(listed_problems[0]), listed_problems)


def shown(value: object) -> str:
    """Return a truncated, printable form of an input value for a message."""
    text = repr(value)
    return text if len(text) <= VALUE_CHARS_MAX else text[: VALUE_CHARS_MAX - 1] + "…"
