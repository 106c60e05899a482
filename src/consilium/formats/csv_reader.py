"""Read CSV files as people and spreadsheets save them: in any common encoding, with any common separator, and with
titles above the header.

Every function raises ValueError with a message for the user. The caller wraps it in its own error code.
"""

from __future__ import annotations

import csv
import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import suppress
from io import StringIO
from itertools import islice, pairwise
from typing import Final, NamedTuple

from consilium.formats import text_files

SEPARATORS: Final = ";\t|,"
"""The supported separators. The comma is last, so that it loses a tie, because it also occurs in numbers and names."""
ROWS_MAX: Final = 10_000_000
TITLE_ROWS_MAX: Final = 40
EMPTY_ROWS_MAX: Final = 1_048_576
"""The limit on empty rows. It is high because a spreadsheet may export every row of its grid."""
SAMPLE_ROWS: Final = 200
SAMPLE_CHARS: Final = 256 * 1024
UNNAMED_VALUE: Final = (
    "a value without a column name: put quotation marks around a cell that contains the separator"
)

_WORKBOOKS: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
"""The first bytes of .xlsx and .ods files, and of .xls files."""
_SEPARATOR_LINE: Final = re.compile(r' *"?sep=([^\w\s"]|\t)"?\1* *(?=\n)', re.IGNORECASE)
_WORD: Final = re.compile(r"[^\W_]+")

Row = tuple[int, list[str]]
"""The line on which a row starts, and its cells without surrounding spaces."""


class NotText(ValueError):
    """The file is binary."""


class TooManyRows(ValueError):
    """The file has more rows than the caller accepts."""

    def __init__(self, rows_max: int) -> None:
        super().__init__(f"it has more than {rows_max} rows: split the file")


class Sheet(NamedTuple):
    """The rows of a file that are not empty. There is at least one."""

    separator: str
    rows: list[Row]


class Table(NamedTuple):
    """Column names, and rows that have one cell for each name."""

    names: list[str]
    rows: list[Row]

    def column(self, *spellings: str) -> int | None:
        """Return the index of the first of these column names that the table has, ignoring case and punctuation. Return
        None if it has none of them.
        """
        for spelling in spellings:
            for normalise in (
                str.casefold,
                _compact_key,
            ):  # `Patient` is a better match for `patient` than `Patient #`.
                if normalise(spelling) in (normalised_names := list(map(normalise, self.names))):
                    return normalised_names.index(normalise(spelling))
        return None

    def records(self) -> list[tuple[int, dict[str, str]]]:
        """Return each row's line number, and its cells by `column_key`."""
        keys = [column_key(name) or name for name in self.names]
        _require_distinct(keys)
        return [(line_number, dict(zip(keys, cells, strict=True))) for line_number, cells in self.rows]


def column_key(name: str) -> str:
    """Normalise a column name's case, accents and punctuation: `Date of Birth` becomes `date_of_birth`."""
    decomposed = unicodedata.normalize("NFKD", name.casefold())
    return "_".join(_WORD.findall("".join(char for char in decomposed if not unicodedata.combining(char))))


def read_sheet(
    raw: bytes, known: Collection[str] = (), *, known_min: int = 1, rows_max: int = ROWS_MAX
) -> Sheet:
    """Read the rows of a file, which may differ in length.

    If an early row has `known_min` of the `known` column names, it is the header, and the titles above it are skipped.
    """
    if raw.startswith(_WORKBOOKS):
        raise NotText("it is a spreadsheet workbook: open it and save it as CSV")
    try:
        # Each of several concatenated files may start with a byte order mark.
        text = text_files.decode_lines(raw).replace("\n\ufeff", "\n")
    except ValueError as error:
        raise NotText(f"{error}: save it as CSV") from None
    if text.count("\n") > rows_max + EMPTY_ROWS_MAX:
        raise TooManyRows(rows_max)
    separators = SEPARATORS
    if separator_match := _SEPARATOR_LINE.match(text):
        separators, text = separator_match[1], text[separator_match.end() :]
    separator, header_line = _detect_layout(
        text[:SAMPLE_CHARS], separators, set(map(_compact_key, known)), known_min
    )
    row_limit = rows_max + TITLE_ROWS_MAX
    rows = list(islice((row for row in _read_rows(text, separator) if row[0] >= header_line), row_limit + 1))
    if len(rows) > row_limit:
        raise TooManyRows(rows_max)
    if not rows:
        raise ValueError("it is empty")
    return Sheet(separator, rows)


def read_table(
    raw: bytes, known: Collection[str] = (), *, allow_short_rows: bool = False, rows_max: int = ROWS_MAX
) -> Table:
    """Read a file whose header is the first row with a `known` column name, or else its first row.

    Empty columns without a name are dropped, and so are the repeated headers of concatenated files. A value without a
    column name is an error. So is a row that ends early, unless `allow_short_rows` fills it with empty cells.
    """
    (_, header), *body = read_sheet(raw, known, rows_max=rows_max).rows
    indexes = [index for index, name in enumerate(header) if name]
    names = [header[index] for index in indexes]
    _require_distinct([" ".join(name.split()).casefold() for name in names])
    rows = []
    for line_number, cells in body:
        if len(cells) <= indexes[-1] and not allow_short_rows:
            raise ValueError(f"line {line_number} has fewer columns than the header")
        values = [cells[index] if index < len(cells) else "" for index in indexes]
        if sum(map(bool, values)) < sum(map(bool, cells)):
            raise ValueError(f"line {line_number} has {UNNAMED_VALUE}")
        if values != names:
            rows.append((line_number, values))
    return Table(names, rows)


def read_exact(raw: bytes) -> list[list[str]]:
    """Read a file exactly as `csv_writer.write` wrote it, for a caller that verifies its contents."""
    try:
        return list(csv.reader(StringIO(raw.decode(), newline=""), strict=True))
    except csv.Error as error:
        raise ValueError(str(error)) from None


def _compact_key(name: str) -> str:
    return column_key(name).replace("_", "")


def _require_distinct(names: list[str]) -> None:
    for name, count in Counter(names).items():
        if count > 1:
            raise ValueError(f"two columns have the same name: {name[:80]}")


def _detect_layout(sample: str, separators: str, known_names: set[str], known_min: int) -> tuple[str, int]:
    """Choose the separator, and find the header's line. The line is 0 if no row has the known names."""

    def score_separator(separator: str) -> tuple[tuple[int, ...], str, int]:
        rows: list[Row] = []
        with suppress(
            ValueError
        ):  # The sample may end inside a cell, and the separator may be the wrong one.
            rows.extend(islice(_read_rows(sample, separator), SAMPLE_ROWS))
        widths = [len(cells) for _, cells in rows]
        regular_rows = sum(width == next_width > 1 for width, next_width in pairwise(widths))
        for line_number, cells in rows[: TITLE_ROWS_MAX + 1] if known_names else ():
            if (
                sum(map(bool, cells)) > 1
                and len(known_names.intersection(map(_compact_key, cells))) >= known_min
            ):
                return (1, -line_number, len(cells), regular_rows), separator, line_number
        return (0, regular_rows, max(widths, default=0)), separator, 0

    return max(map(score_separator, separators), key=lambda scored_layout: scored_layout[0])[1:]


def _read_rows(text: str, separator: str) -> Iterator[Row]:
    """Yield the rows that are not empty.

    Text after a closing quotation mark is accepted, as spreadsheets accept it. An unclosed quotation mark would then
    swallow the following cells or rows, so a row is parsed again strictly if it has several lines, or if its cells
    contain both a quotation mark and the separator.
    """
    text += "\n\n"  # An unclosed quotation mark on the last line now spans several lines too.
    source = StringIO(text)
    reader = csv.reader(source, delimiter=separator, skipinitialspace=True)
    line_number, row_offset = 1, 0
    try:
        for row in reader:
            contents = "".join(row)
            if reader.line_num > line_number or ('"' in contents and separator in contents):
                next(csv.reader(StringIO(text[row_offset : source.tell()]), reader.dialect, strict=True))
            cells = [cell.strip() for cell in row]
            if any(cells):
                yield line_number, cells
            line_number, row_offset = reader.line_num + 1, source.tell()
    except csv.Error as error:
        raise ValueError(
            f"line {line_number}: {error}; look for a quotation mark that is not closed"
        ) from None
