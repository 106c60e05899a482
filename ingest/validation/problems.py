"""What is wrong with a bundle, said so that its sender can mend it: which entry, which element, why.

A bundle is refused whole, with the code of its first problem; the others are listed up to a limit. Reasons name
elements and codes, and never repeat free text or identifiers of the patient: they end in logs.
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
    """One fault: a code of the catalogue, where it is, and why it is one.

    `entry_index` counts from 0, as FHIRPath does, and is None for the bundle itself; `place` says where else it is,
    such as `line 17`. `path` is as in `Observation.component[0].valueQuantity.value`.
    """

    code: str
    path: str
    reason: str
    entry_index: int | None = None
    full_url: str | None = None
    place: str = ""

    def __str__(self) -> str:
        told = f"{self.path}: {self.reason}" if self.path else self.reason
        place = self.place if self.entry_index is None else f"entry[{self.entry_index}]"
        if not place:
            return told
        named = f" ({self.full_url:.{URL_CHARS_MAX}})" if self.full_url else ""
        return f"{place}{named} {told}"


class Problems:
    """Many problems: all are counted, and the first LISTED_MAX are kept."""

    def __init__(self) -> None:
        self.listed: list[Problem] = []
        self.count = 0

    def add(self, *problems: Problem) -> None:
        """Some more."""
        self.count += len(problems)
        self.listed += problems[: max(LISTED_MAX - len(self.listed), 0)]

    def join(self, other: Problems) -> None:
        """Those of another list."""
        self.count += other.count
        self.listed += other.listed[: max(LISTED_MAX - len(self.listed), 0)]

    def __bool__(self) -> bool:
        return self.count > 0


class BundleRefused(Refused):
    """A bundle that is refused whole. `problems` holds up to PROBLEMS_MAX of what is wrong, the first one first."""

    def __init__(self, code: str, detail: str = "", problems: tuple[Problem, ...] = ()) -> None:
        super().__init__(code, detail)
        self.problems = problems


def refuse(problems: Sequence[Problem]) -> BundleRefused:
    """The refusal for a non-empty list of problems."""
    listed = tuple(problems[:PROBLEMS_MAX])
    more = len(problems) - len(listed)
    text = ""
    for position, problem in enumerate(listed):
        addition = f"; {problem}" if text else str(problem)
        if len(text) + len(addition) > DETAIL_CHARS_MAX - 40:
            more += len(listed) - position
            break
        text += addition
    if more:
        text += f"; and {more} more" if text else ""
    return BundleRefused(listed[0].code, text or str(listed[0]), listed)


def shown(value: object) -> str:
    """A code or URL from the input, shortened and made printable for a message."""
    text = repr(value)
    return text if len(text) <= VALUE_CHARS_MAX else text[: VALUE_CHARS_MAX - 1] + "…"
