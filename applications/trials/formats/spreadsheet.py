"""A site's data out of a spreadsheet, saved as CSV: a row for each participant, or for each visit of theirs.

    participant;visit;pain;weight            visit 1/pain of P01 is 6, visit 1/weight is 71,5
    P01;visit 1;6;71,5

A column `reason` says why values of its row differ from those that were entered before, and `by` who entered them. An
empty cell says nothing. Values stay as they were typed.
"""

from __future__ import annotations

import csv
from collections import Counter
from contextlib import suppress
from io import StringIO
from itertools import islice
from typing import Final

from consilium.applications.trials.errors import BAD_FILE
from consilium.applications.trials.formats.odm import FILE_BYTES_MAX, ITEMS_MAX, Item
from consilium.formats import csv_reader
from consilium.runtime.encodings import as_utf8

PARTICIPANT: Final = (
    *("participant", "participantid", "subject", "subjectid", "subjectkey", "subjid", "usubjid"),
    *("recordid", "patient", "patientid", "name"),
)
"""What the column is called that says whose a row is, by its letters alone: the first of these that is there."""
SEPARATORS: Final = ",;\t|"
TITLE_ROWS_MAX: Final = 20
VISIT: Final = "visit"
BY: Final = "by"
REASON: Final = "reason"


def is_table(raw: bytes) -> bool:
    """Whether a file is a table rather than XML."""
    return not as_utf8(raw).lstrip().startswith(b"<")


def read(raw: bytes) -> list[Item]:
    """The values of a table, with commas, semicolons, tabs or bars; titles may stand above it. Raises Refused
    `trials.bad_file`."""
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    text = text_of(raw)
    skipped, separator, whose = _heading(text)
    lines = islice(StringIO(text), skipped, None)
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True)
    found: list[Item] = []
    try:
        names = [one.strip() for one in next(reader)]
        called = [one.casefold() for one in names]
        twice = next((one for one, count in Counter(called).items() if one and count > 1), None)
        if twice is not None:
            raise BAD_FILE(f"two columns are called {twice}")
        for row in reader:
            cells = [one.strip() for one in row]
            if cells != names:  # where files were joined, the heading stands again
                found += _items(names, called, whose, cells, skipped + reader.line_num)
            if len(found) > ITEMS_MAX:
                raise BAD_FILE(f"more than {ITEMS_MAX} values: send it in parts")
    except csv.Error as error:
        raise BAD_FILE(f"line {skipped + reader.line_num}: {error}; is a quotation mark missing?") from None
    return found


def _heading(text: str) -> tuple[int, str, str]:
    """How many lines stand above the heading, what separates its cells, and which of them names the participant."""
    lines = list(islice(StringIO(text), TITLE_ROWS_MAX + 1))
    for skipped, line in enumerate(lines):
        for separator in sorted(SEPARATORS, key=line.count, reverse=True):
            with suppress(csv.Error):
                cells = next(csv.reader([line], delimiter=separator, skipinitialspace=True))
                called = {
                    "".join(filter(str.isalpha, one.casefold())): one.strip().casefold() for one in cells
                }
                whose = next((called[one] for one in PARTICIPANT if one in called), None)
                if whose is not None and len(called) > 1:
                    return skipped, separator, whose
    first = lines[0].strip()[:200] if lines else ""
    raise BAD_FILE(
        f"it needs a column `participant` and one for each value; it begins with {first or 'nothing'}"
    )


def _items(names: list[str], called: list[str], whose: str, row: list[str], line: int) -> list[Item]:
    if not any(row):
        return []
    if any(row[len(names) :]) or any(cell and not name for cell, name in zip(row, names, strict=False)):
        raise BAD_FILE(f"line {line} has a value under no heading")
    said = dict(zip(called, row, strict=False))
    if not said.get(whose):
        raise BAD_FILE(f"line {line} names no participant")
    visit = f"{said[VISIT]}/" if said.get(VISIT) else ""
    by, reason = said.get(BY, ""), said.get(REASON, "")
    return [
        Item("", "", said[whose], f"{visit}{name}", cell, by=by, reason=reason)
        for name, key, cell in zip(names, called, row, strict=False)
        if cell and key not in (whose, VISIT, BY, REASON)
    ]


def text_of(raw: bytes) -> str:
    """A text file, however it was saved. Raises Refused `trials.bad_file`."""
    try:
        text = csv_reader.text_of(raw)
    except ValueError:
        raise BAD_FILE("it is not text: save it as CSV, or as plain text") from None
    return text.replace("\r\n", "\n").replace("\r", "\n")
