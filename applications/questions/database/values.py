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
