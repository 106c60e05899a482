"""Read a site's data from a CSV file with one row per participant or visit.

    participant;visit;pain;weight
    P01;visit 1;6;71,5

This sets `visit 1/pain` to 6 and `visit 1/weight` to 71,5 for P01. An optional `reason` column explains changed
values, and `by` names who entered them. Empty cells are ignored, and values are stored exactly as typed.
"""

from __future__ import annotations

from typing import Final

from consilium.applications.trials.errors import BAD_FILE
from consilium.applications.trials.formats.odm import FILE_BYTES_MAX, ITEMS_MAX, Item
from consilium.formats import as_utf8, csv_reader, text_files

PARTICIPANT: Final = (
    *("participant", "participantid", "subject", "subjectid", "subjectkey", "subjid", "usubjid"),
    *("recordid", "patient", "patientid", "name"),
)
"""The accepted headings of the participant column, in order of preference. Only their letters are compared."""
VISIT: Final = "visit"
BY: Final = "by"
REASON: Final = "reason"
EXPECTED: Final = "the table needs a column `participant` and one for each value"


def is_table(raw: bytes) -> bool:
    """Return whether a file is a table rather than XML."""
    return not as_utf8(raw).lstrip().startswith(b"<")


def read(raw: bytes) -> list[Item]:
    """Parse a table separated by commas, semicolons, tabs or pipes, skipping title rows. Raises `trials.bad_file`."""
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    try:
        table = csv_reader.read_table(raw, PARTICIPANT, allow_short_rows=True, rows_max=ITEMS_MAX)
    except ValueError as error:
        raise BAD_FILE(f"{error}; {EXPECTED}") from None
    participant = table.column(*PARTICIPANT)
    if participant is None or len(table.names) < 2:
        raise BAD_FILE(f"{EXPECTED}; it begins with {', '.join(table.names)[:200]}")
    called = [name.casefold() for name in table.names]
    found: list[Item] = []
    for line, cells in table.rows:
        found += _items(table.names, called, called[participant], cells, line)
        if len(found) > ITEMS_MAX:
            raise BAD_FILE(f"more than {ITEMS_MAX} values: send it in parts")
    return found


def _items(names: list[str], called: list[str], whose: str, row: list[str], line: int) -> list[Item]:
    said = dict(zip(called, row, strict=True))
    if not said[whose]:
        raise BAD_FILE(f"line {line} names no participant")
    visit = f"{said[VISIT]}/" if said.get(VISIT) else ""
    by, reason = said.get(BY, ""), said.get(REASON, "")
    return [
        Item("", "", said[whose], f"{visit}{name}", cell, by=by, reason=reason)
        for name, key, cell in zip(names, called, row, strict=True)
        if cell and key not in (whose, VISIT, BY, REASON)
    ]


def text_of(raw: bytes) -> str:
    """Decode a text file in any common encoding. Raises `trials.bad_file` if it is not text."""
    try:
        return text_files.decode_lines(raw)
    except ValueError:
        raise BAD_FILE("it is not text: save it as CSV, or as plain text") from None
