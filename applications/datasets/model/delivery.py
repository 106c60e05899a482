"""A delivery: a table of what was offered, without a patient's id, sealed to whoever ordered it.

Each person has a random name in it, a new one every time, so that two deliveries cannot be put together by it; and the
rows come in another order each time. So nobody can guess the file, and its hash on the chain tells nothing.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from random import SystemRandom
from typing import Final

from consilium.applications.datasets.errors import BAD_DATA, NOT_SEEN
from consilium.client import boxes
from consilium.formats import csv_reader, csv_writer
from consilium.ledger.api import Digest, Refused, Tag

DATA_BYTES_MAX: Final = 256 * 1024 * 1024
SEALED_BYTES_MAX: Final = DATA_BYTES_MAX + boxes.BOX_OVERHEAD_BYTES
NAME_BYTES: Final = 16
PATIENT: Final = "patient"
PERSON: Final = "person"

_CONTENT: Final = Tag("consilium/datasets/content/1")


@dataclass(frozen=True, slots=True)
class Row:
    """What one row has of one patient, by field."""

    patient: bytes
    values: Mapping[str, str]


def read_table(raw: bytes, patient: Callable[[str], bytes]) -> list[Row]:
    """A CSV file whose column `patient` says whose each row is. Raises Refused `datasets.bad_data`, and as `patient`,
    which reads that column."""
    try:
        names, found = table = csv_reader.read_table(raw, [PATIENT])
    except ValueError as error:
        raise BAD_DATA(str(error)) from None
    if not found:
        raise BAD_DATA("it has no rows")
    column = table.column(PATIENT)
    if column is None:
        raise BAD_DATA(f"the column {PATIENT} is missing; it has {', '.join(names)[:200]}")
    if nobody := next((number for number, row in found if not row[column]), None):
        raise BAD_DATA(f"line {nobody} names no patient")
    return [
        Row(
            patient(row[column]),
            {name: cell for name, cell in zip(names, row, strict=True) if name != names[column]},
        )
        for _, row in found
    ]


def as_offered(rows: Sequence[Row], fields: Sequence[str]) -> list[Row]:
    """The rows with their columns called as the offer calls them, however a spreadsheet wrote the letters."""
    called = {one.casefold(): one for one in fields}
    return [
        Row(row.patient, {called.get(name.casefold(), name): cell for name, cell in row.values.items()})
        for row in rows
    ]


def require_fields(rows: Sequence[Row], offered: Sequence[str]) -> None:
    """That there are rows, and each has what was offered, and nothing to which nobody agreed. Raises Refused
    `datasets.bad_data`."""
    if not rows:
        raise BAD_DATA("it has no rows")
    for row in rows:
        more = next((name for name in row.values if name not in offered), None)
        if more is not None:
            raise BAD_DATA(f"{more} was not offered")
        less = next((name for name in offered if name not in row.values), None)
        if less is not None:
            raise BAD_DATA(f"{less} is missing")


def made(rows: Sequence[Row], fields: Sequence[str]) -> bytes:
    """The table that is delivered, as CSV. Its buyer may open it in a spreadsheet, so no cell is a formula."""
    names = {row.patient: secrets.token_hex(NAME_BYTES) for row in rows}
    lines = [[names[row.patient], *(row.values[one] for one in fields)] for row in rows]
    SystemRandom().shuffle(lines)
    return csv_writer.write([[PERSON, *fields], *lines], newline="\n")


def require_delivered(table: bytes, fields: Sequence[str], people: int) -> None:
    """That a table which arrived has the fields that were offered, and as many persons as the ledger was told. Raises
    Refused `datasets.bad_data`."""
    try:
        head, *rows = csv_reader.read_exact(table) or [[]]
    except ValueError as error:
        raise BAD_DATA(str(error)) from None
    if head != [PERSON, *map(csv_writer.escape_formula, fields)]:
        raise BAD_DATA(f"it has the columns {', '.join(head)[:200]}; offered were {', '.join(fields)}")
    if (found := len({row[0] for row in rows if row})) != people:
        raise BAD_DATA(f"it has {found} persons; delivered were {people}")


def content_of(table: bytes) -> Digest:
    """What stands for a delivered table on the ledger (32 bytes)."""
    return _CONTENT.digest(table)


def seal(table: bytes, recipient: bytes) -> bytes:
    """For an institution, by its encryption key. Raises Refused `datasets.bad_data` where it is too long."""
    if len(table) > DATA_BYTES_MAX:
        raise BAD_DATA(f"{len(table)} bytes; the limit is {DATA_BYTES_MAX}. Order it in several deliveries")
    return boxes.seal_to(recipient, table)


def opened(sealed: bytes, key: boxes.BoxKey) -> bytes:
    """The table that was sealed. Raises Refused `datasets.not_seen`."""
    try:
        return boxes.open_sealed(key, sealed)
    except Refused:
        raise NOT_SEEN() from None
