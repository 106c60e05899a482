"""Write CSV files (RFC 4180, UTF-8) in which no cell runs as a spreadsheet formula."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable
from io import StringIO
from typing import Final

_FORMULA_STARTS: Final = ("=", "+", "-", "@", "\t", "\r")
_NUMBER: Final = re.compile(r"[+-]?[0-9]*(?:[.,][0-9]*)?(?:(?<=[0-9])[eE][+-]?[0-9]+)?")


def write(
    rows: Iterable[Iterable[object]], *, separator: str = ",", newline: str = "\r\n", escape: bool = True
) -> bytes:
    """Encode rows as a CSV file. None becomes an empty cell.

    Set `escape` to False only for another system's exchange format, in which an apostrophe would change the value.
    """
    buffer = StringIO(newline="")
    writer = csv.writer(buffer, delimiter=separator, lineterminator=newline)
    for row in rows:
        cells = ("" if cell is None else str(cell) for cell in row)
        writer.writerow(map(escape_formula, cells) if escape else cells)
    return buffer.getvalue().encode()


def escape_formula(cell: str) -> str:
    """Put an apostrophe before a cell that a spreadsheet would run. Numbers and lone signs do not change."""
    is_formula = cell.lstrip(" ").startswith(_FORMULA_STARTS) and not _NUMBER.fullmatch(cell.strip(" "))
    return f"'{cell}" if is_formula else cell


def unescape_formula(cell: str) -> str:
    """Remove the apostrophe that this or an earlier release put before a cell."""
    return cell[1:] if cell.startswith("'") and cell[1:].lstrip(" ").startswith(_FORMULA_STARTS) else cell
