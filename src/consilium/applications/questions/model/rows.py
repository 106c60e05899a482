"""Read and write an institution's patient rows, one per patient.

    patient,sex,age,diagnoses
    5b0c…,female,42,195967001|38341003

Several values in a cell are separated by `|`. An empty cell is unknown and matches no condition. Rows never leave
the institution, and patient ids are used only to check consent.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from random import SystemRandom
from typing import Any, Final

from consilium.applications.questions.errors import BAD_DATA
from consilium.applications.questions.model import matching
from consilium.applications.questions.model.design import PATIENT, Column, Design, word
from consilium.applications.questions.model.patient_row import Row as Row, Value as Value
from consilium.formats import csv_reader, csv_writer, strict, terminology

DATA_BYTES_MAX: Final = 256 * 1024 * 1024
BETWEEN: Final = "|"
TOLD_CHARS: Final = 200
MISSING_MARKERS: Final = frozenset({"na", "n/a", "#n/a", "#nv", "null", "\\n", "?", "."})
"""What R, spreadsheets, databases and statistics packages write for a missing value, after `word`."""


def row(design: Design, patient: bytes, said: Mapping[str, Any]) -> Row:
    """Build a row from values keyed by column name. Raises ValueError if a value does not fit its column."""
    known = {word(name): value for name, value in said.items()}
    return Row(patient, tuple(_value(column, known.get(column.name)) for column in design.columns))


def read(
    raw: bytes, design: Design, patient: Callable[[str], bytes], tables: terminology.Tables | None = None
) -> list[Row]:
    """Parse a CSV file separated by commas, semicolons or tabs.

    Raises:
        Refused: `questions.bad_data`, or any error from `patient`, which parses the patient column.
    """
    names, lines = table(raw)
    if missing := next(
        (one for one in (PATIENT, *(one.name for one in design.columns)) if one not in names), None
    ):
        raise BAD_DATA(f"the column {missing} is missing; it has {', '.join(names)[:TOLD_CHARS]}")
    for name in names:
        if name != PATIENT and all(name != column.name for column in design.columns):
            strict.skipped(f"column {name}")
    found, seen, matcher = [], dict[bytes, int](), terminology.Matcher(tables)
    for number, cells in lines:
        said = dict(zip(names, cells, strict=True))
        if not said[PATIENT]:
            raise BAD_DATA(f"line {number} names no patient")
        whose = patient(said[PATIENT])
        if whose in seen:
            raise BAD_DATA(
                f"lines {seen[whose]} and {number} are of the same patient: use one row per patient"
            )
        seen[whose] = number
        said |= {one.name: "" for one in design.columns if _is_marked_missing(one, said[one.name])}
        try:
            found.append(replace(_listed(design, row(design, whose, said)), matcher=matcher))
        except ValueError as error:
            raise BAD_DATA(f"line {number}: {error}") from None
        for column, value in zip(design.columns, found[-1].values, strict=True):
            if isinstance(value, int) and column.is_rounded(said[column.name]):
                strict.note(f"Values of {column.name} were rounded, because its `digits` is {column.digits}.")
    return found


def table(raw: bytes) -> tuple[list[str], list[tuple[int, list[str]]]]:
    """Return a file's column names and its non-empty rows with their line numbers. Raises `questions.bad_data`."""
    try:
        names, found = csv_reader.read_table(raw, [PATIENT])
    except ValueError as error:
        raise BAD_DATA(str(error)) from None
    if not found:
        raise BAD_DATA("it has no rows")
    return [word(one) for one in names], found


def columns(design: Design, rows: Sequence[Row]) -> list[list[Value]]:
    """Transpose rows into columns, dropping the patient ids.

    A multi-valued column also gets each of the design's terms that the patient matches, such as J45 for J45.909.
    """
    found: list[list[Value]] = []
    for place, column in enumerate(design.columns):
        terms = matching.terms_of(design.cells, place) if column.kind == "words" else []
        found.append([_with_terms(one, place, terms) if terms else one.values[place] for one in rows])
    return found


def _with_terms(one: Row, place: int, terms: Sequence[str]) -> Value:
    texts = one.values[place]
    others = [text for text in texts if text not in terms] if isinstance(texts, list) else []
    return others + [term for term in terms if matching.has_term(one, place, term) is terminology.Truth.YES]


def written(design: Design, rows: Sequence[Row]) -> bytes:
    """Serialise rows as CSV in random order, without patient ids."""
    lines = [[_cell(*pair) for pair in zip(design.columns, one.values, strict=True)] for one in rows]
    SystemRandom().shuffle(lines)
    return csv_writer.write([[column.name for column in design.columns], *lines], newline="\n")


def _is_marked_missing(column: Column, text: str) -> bool:
    """Recognise a marker, and report it. In a category without a list of values, the same text may be a value."""
    is_closed = column.kind == "number" or (column.kind == "word" and bool(column.values))
    if not is_closed or word(text) not in MISSING_MARKERS or word(text) in column.values:
        return False
    strict.note(f"In the column {column.name}, {text.strip()!r} was read as a missing value.")
    return True


def _listed(design: Design, read: Row) -> Row:
    """Raise ValueError for a value that the design does not list. Otherwise `F` for `female` would count no women."""
    for column, value in zip(design.columns, read.values, strict=True):
        if column.values and isinstance(value, str) and value not in column.values:
            raise ValueError(
                f"{column.name} is {value[:TOLD_CHARS]!r}: write {', '.join(column.values)[:TOLD_CHARS]}, "
                "or leave the cell empty"
            )
    return read


def _cell(column: Column, value: Value) -> str:
    if isinstance(value, list):
        return BETWEEN.join(value)
    return "" if value is None else column.written(value) if isinstance(value, int) else value


def _value(column: Column, said: Any) -> Value:
    if column.kind == "words":
        parts = said if isinstance(said, list | tuple) else str(said or "").split(BETWEEN)
        return list(dict.fromkeys(filter(None, map(word, parts))))
    if said is None or not str(said).strip():
        return None
    return column.number(said) if column.kind == "number" else word(said)
