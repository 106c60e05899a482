"""Read a site's data from a CSV file with one row per participant or visit.

    participant;visit;pain;weight
    P01;visit 1;6;71,5

This sets `visit 1/pain` to 6 and `visit 1/weight` to 71,5 for P01. An optional `reason` column explains changed
values, and `by` names who entered them. Empty cells are ignored, and values are stored exactly as typed.

In a REDCap export, the first column is the participant, and `redcap` names the values by event and instance.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import takewhile
from typing import Final, NamedTuple

from consilium.applications.trials.errors import BAD_FILE
from consilium.applications.trials.formats import redcap
from consilium.applications.trials.formats.odm import FILE_BYTES_MAX, ITEMS_MAX, Item
from consilium.formats import as_utf8, csv_reader, strict, text_files

PARTICIPANT: Final = (
    *("participant", "participantid", "subject", "subjectid", "subjectkey", "subjid", "usubjid"),
    *("recordid", "patient", "patientid", "name"),
)
"""The accepted headings of the participant column, in order of preference. Only their letters are compared."""
STUDY_ID: Final = "studyid"
"""REDCap's older default for the record id. In other tables, it names the study."""
VISIT: Final = "visit"
BY: Final = "by"
REASON: Final = "reason"
EXPECTED: Final = "the table needs a column `participant` and one for each value"


class _Layout(NamedTuple):
    """The column indexes of a table: its participant, its values, and the other columns by their standard names."""

    participant: int
    values: list[int]
    special_columns: dict[str, int]


def is_table(raw: bytes) -> bool:
    """Return whether a file is a table rather than XML."""
    return not as_utf8(raw).lstrip().startswith(b"<")


def read(raw: bytes) -> list[Item]:
    """Parse a table separated by commas, semicolons, tabs or pipes, skipping title rows. Raises `trials.bad_file`."""
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    try:
        known_headings = (*PARTICIPANT, STUDY_ID, redcap.EVENT, redcap.INSTANCE)
        table = csv_reader.read_table(raw, known_headings, allow_short_rows=True, rows_max=ITEMS_MAX)
    except ValueError as error:
        advice = "export it from REDCap as raw data" if b"Complete?" in as_utf8(raw) else EXPECTED
        raise BAD_FILE(f"{error}; {advice}") from None
    layout = _layout(table.names, table.column)
    items: list[Item] = []
    values_seen: dict[tuple[str, str], tuple[int, str]] = {}
    for line_number, cells in table.rows:
        for item in _items(table.names, layout, cells, line_number):
            key = item.subject, item.what.casefold()
            earlier_line, value = values_seen.get(key, (line_number, item.value))
            if value != item.value and not item.reason:
                raise BAD_FILE(
                    f"lines {earlier_line} and {line_number} give "
                    f"{item.subject[:40]} different values for {item.what[:80]}: "
                    "add a column `visit` that tells the rows apart, or a `reason` for the correction"
                )
            values_seen[key] = line_number, item.value
            items.append(item)
        if len(items) > ITEMS_MAX:
            raise BAD_FILE(f"more than {ITEMS_MAX} values: send it in parts")
    return items


def _layout(headings: list[str], find_column: Callable[..., int | None]) -> _Layout:
    keys = [name.casefold() for name in headings]
    for index, label in enumerate(takewhile(redcap.LABELS.__contains__, headings[1:]), start=1):
        keys[index] = redcap.LABELS[label]
    special_columns = {key: index for index, key in enumerate(keys) if key in redcap.LABELS.values()}
    last_form_index = max(
        (index for index, key in enumerate(keys) if key.endswith(redcap.FORM_STATUS_SUFFIX)), default=0
    )
    participant_index = find_column(*PARTICIPANT)
    is_first_an_id = keys[0].endswith("id") and find_column(*PARTICIPANT[:-1]) is None
    if (special_columns and 0 not in special_columns.values()) or (last_form_index and is_first_an_id):
        participant_index = 0
    if participant_index is None or len(keys) < 2:
        raise BAD_FILE(f"{EXPECTED}; it begins with {', '.join(headings)[:200]}")
    # A REDCap form may have fields with these names. A column that a person added comes after the last form.
    first_added_index = last_form_index if special_columns else 0
    special_columns |= {
        key: index
        for index, key in enumerate(keys)
        if key in (VISIT, BY, REASON) and index >= first_added_index
    }
    if redcap.EVENT in special_columns or redcap.INSTANCE in special_columns:
        special_columns.pop(VISIT, None)
    value_indexes = [
        index
        for index in range(len(keys))
        if index != participant_index and index not in special_columns.values()
    ]
    return _Layout(participant_index, value_indexes, special_columns)


def _items(headings: list[str], layout: _Layout, row: list[str], line_number: int) -> list[Item]:
    special_cells = {key: row[index] for key, index in layout.special_columns.items()}
    if not row[layout.participant]:
        raise BAD_FILE(f"line {line_number} names no participant")
    event, instance = (
        special_cells.get(redcap.EVENT, special_cells.get(VISIT, "")),
        special_cells.get(redcap.INSTANCE, ""),
    )
    if redcap.EVENT in special_cells and not event:
        raise BAD_FILE(f"line {line_number} names no event")
    if (instance or special_cells.get(redcap.INSTRUMENT)) and not (
        instance.isdecimal() and instance.lstrip("0") == instance
    ):
        raise BAD_FILE(
            f"line {line_number}: {redcap.INSTANCE} is {instance[:40]!r}, and must be a number from 1"
        )
    for key, text in special_cells.items():
        redcap.report(key, text)
    author, reason = special_cells.get(BY, ""), special_cells.get(REASON, "")
    if reason:
        strict.note("The column `reason` explains corrections. It is not stored as a value.")
    return [
        Item(
            "",
            "",
            row[layout.participant],
            redcap.name_of(event, headings[index], instance),
            row[index],
            by=author,
            reason=reason,
        )
        for index in layout.values
        if row[index]
    ]


def text_of(raw: bytes) -> str:
    """Decode a text file in any common encoding. Raises `trials.bad_file` if it is not text."""
    try:
        return text_files.decode_lines(raw)
    except ValueError:
        raise BAD_FILE("the file is not text: save it as CSV, or as plain text") from None
