"""Three-valued logic. If the data cannot answer a question, the result is unknown instead of false."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum

from consilium.ledger.released_enum import ReleasedEnumType


class Truth(Enum, metaclass=ReleasedEnumType):
    """Yes, no or unknown, with Kleene's `&`, `|` and `~`. Test it with `is`; `bool()` raises TypeError."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"

    @classmethod
    def of(cls, value: bool | None) -> Truth:
        """Convert a boolean. None is unknown."""
        return cls.UNKNOWN if value is None else cls.YES if value else cls.NO

    @classmethod
    def any(cls, values: Iterable[Truth]) -> Truth:
        """Return yes if one value is yes, no if all are no or there are none, and otherwise unknown."""
        distinct_values = set(values)
        return (
            cls.YES
            if cls.YES in distinct_values
            else cls.UNKNOWN
            if cls.UNKNOWN in distinct_values
            else cls.NO
        )

    @classmethod
    def all(cls, values: Iterable[Truth]) -> Truth:
        """Return no if one value is no, yes if all are yes or there are none, and otherwise unknown."""
        return ~cls.any(~value for value in values)

    def __invert__(self) -> Truth:
        return self if self is Truth.UNKNOWN else Truth.of(self is Truth.NO)

    def __and__(self, other: Truth) -> Truth:
        return Truth.all((self, other))

    def __or__(self, other: Truth) -> Truth:
        return Truth.any((self, other))

    def __bool__(self) -> bool:
        raise TypeError("a Truth may be unknown: compare it with Truth.YES or Truth.NO")
