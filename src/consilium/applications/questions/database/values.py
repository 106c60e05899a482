"""The values that the answer store holds. This module imports no database library."""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

FOLDER: Final = "questions"
"""The store's path in a node's folder, where an earlier release kept its files."""


class StoredTable(NamedTuple):
    """A stored table with its mode and document, and the number of patients that it shares with a given cohort."""

    id: bytes
    way: str
    document: bytes
    shared: int


class Answer(msgspec.Struct, frozen=True):
    """A saved answer with its salt. `counts` holds the released counts of an exact table."""

    table: str
    document: str
    salt: str
    content: str
    counts: list[int | None]


class UsedRow(msgspec.Struct, frozen=True):
    """A patient's values in a secure table or an aggregation, and the binary outcome if a model has derived one."""

    values: dict[str, str | int | list[str] | None]
    outcome: bool | None = None


class Cohort(msgspec.Struct, frozen=True):
    """A summary of the patients that an institution selected for an aggregation.

    Attributes:
        partners: The hash of the participating institutions.
        counted_study: The study whose counts are aggregated, or None for a model.
        missing: For each column, its name and the numbers of absent and of out-of-range values.
    """

    partners: bytes
    counted_study: bytes | None
    persons: int
    missing: list[tuple[str, int | None, int | None]]


class Participation(NamedTuple):
    """An institution's part in an aggregation. `secret` is deleted at the end, and `cohort` is set at the start."""

    secret: bytes | None
    cohort: Cohort | None


class SavedRound(msgspec.Struct, frozen=True):
    """The total of the previous round, and the encrypted vector that the institution sends in this one."""

    previous_total: bytes
    message: bytes
