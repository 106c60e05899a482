"""Tables and JSON as people's editors and spreadsheets save them, and cells that no spreadsheet runs.

What cannot be read raises ValueError with a sentence for people: each application refuses with its own code.
"""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Callable, Collection
from io import StringIO
from itertools import islice
from typing import Any, Final, NamedTuple

from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.runtime.encodings import as_utf8

SEPARATORS: Final = ",;\t|"
TITLE_ROWS_MAX: Final = 16
"""So many rows may stand above the headings."""
HEAD_CHARS_MAX: Final = 1024 * 1024
TOLD_CHARS_MAX: Final = 200

_FORMULA: Final = ("=", "+", "-", "@", "\t", "\r")
_NUMBER: Final = re.compile(r"[+-]?[0-9]*[.,]?[0-9]*(?:[eE][+-]?[0-9]+)?")


class Table(NamedTuple):
    """Headings, and the rows that are not empty, each with the number that a spreadsheet shows beside it."""

    names: list[str]
    rows: list[tuple[int, list[str]]]


def text_of(raw: bytes) -> str:
    """In any usual encoding. Raises ValueError for what is no text."""
    utf8 = as_utf8(raw)
    try:
        text = utf8.decode()
    except UnicodeDecodeError:
        text = utf8.decode("cp1252", "replace")  # as Windows still saves it
    if "\0" in text:
        raise ValueError("it is no text")
    return text


def json_of(raw: bytes, what: str, fraction: Callable[[str], object] = float) -> Any:
    """Raises ValueError; Refused `codec.malformed` where a member comes twice."""
    try:
        text = text_of(raw)
        refuse_repeated(text.encode(), what)
        found = json.loads(text, parse_float=fraction)
        json.dumps(found, ensure_ascii=False, default=str).encode()  # JSON can escape half a character
    except (ValueError, RecursionError) as error:
        raise ValueError(f"no JSON: {error}") from None
    return found


def table_of(raw: bytes, known: Collection[str] = ()) -> Table:
    """A CSV file. Its headings are the first row with one of the `known` ones (given in lower case), else the first row
    that is not empty: so a title may stand above them. Empty columns without a heading are none. Raises ValueError."""
    try:
        text = text_of(raw)
    except ValueError as error:
        raise ValueError(f"{error}: save it as CSV") from None
    try:
        separator, above = _headings(text[:HEAD_CHARS_MAX], known)
        lines = islice(enumerate(_reader(text, separator), 1), above, None)
        found = [(number, row) for number, row in lines if any(map(str.strip, row))]
    except csv.Error as error:
        raise ValueError(f"{error}: look for a quotation mark that is not closed") from None
    if len(found) < 2:
        raise ValueError("it has no rows")
    (_, head), *rows = found
    places = [place for place, name in enumerate(head) if name.strip()]
    names = [head[place].strip() for place in places]
    if len({" ".join(one.split()).casefold() for one in names}) < len(names):
        raise ValueError(f"two of its columns have the same name: {', '.join(names)[:TOLD_CHARS_MAX]}")
    named = set(places)
    for number, row in rows:
        if len(row) <= places[-1] or any(cell.strip() for at, cell in enumerate(row) if at not in named):
            raise ValueError(f"row {number} has other columns than the headings")
    return Table(names, [(number, [row[place] for place in places]) for number, row in rows])


def inert(cell: str) -> str:
    """A cell that a spreadsheet would run as a formula gets an apostrophe. Numbers and lone signs stay as they are."""
    is_formula = cell.lstrip(" ").startswith(_FORMULA) and not _NUMBER.fullmatch(cell.strip(" "))
    return f"'{cell}" if is_formula else cell


def _headings(head: str, known: Collection[str]) -> tuple[str, int]:
    """The separator, and how many rows stand above the headings."""
    lines = head.splitlines()[: TITLE_ROWS_MAX + 1]
    for above, line in enumerate(lines):
        separator = max(SEPARATORS, key=line.count)
        if any(cell.strip(' "').casefold() in known for cell in line.split(separator)):
            return separator, above
    first = next((line for line in lines if line.strip()), "")
    return max(SEPARATORS, key=first.count), 0


def _reader(text: str, separator: str) -> Any:
    return csv.reader(StringIO(text, newline=""), delimiter=separator, skipinitialspace=True, strict=True)
