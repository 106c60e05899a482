"""Tables that fit the terminal without splitting words or ids.

Each column is at least as wide as its longest word. Columns come in order of importance; one that does not fit is
omitted, with a note. If fewer than two fit, each row becomes a paragraph. A word longer than a line is left for the
terminal to wrap, so that it can be copied.

Rows that need no wrapping bypass rich, which inspects every word and is slow for tens of thousands of rows.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from rich.box import SIMPLE_HEAD
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderableType, RenderResult
from rich.markup import escape, render
from rich.measure import Measurement
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from consilium.appkit.cli.help_pages import wrapped

COLUMN_GAP: Final = 2
"""The gap between two columns."""
INDENT: Final = "  "
VALUE: Final = "value"
"""The second column's title in a table of field names and values."""


class FittedTable(Table):
    """A table of text cells that adapts to the terminal's width."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Render the table in the available width."""
        titles = [_plain(column.header) for column in self.columns]
        rows = list(zip(*([_plain(cell) for cell in column.cells] for column in self.columns), strict=True))
        columns = list(zip(titles, *rows, strict=True))
        required_widths = [max(map(_longest_word, cells)) for cells in columns]
        shown_columns: list[int] = []
        for index in range(len(columns)):
            if (
                _width([required_widths[column_index] for column_index in (*shown_columns, index)])
                <= options.max_width
            ):
                shown_columns.append(index)
        if len(shown_columns) < min(2, len(columns)) or 0 not in shown_columns:
            yield from _paragraphs(_plain(self.title or ""), titles, rows, options.max_width)
            return
        min_widths = [required_widths[column_index] for column_index in shown_columns]
        preferred_widths = [max(map(_longest_line, columns[column_index])) for column_index in shown_columns]
        widths = _distribute_width(min_widths, preferred_widths, options.max_width - _width(min_widths))
        header_table = _empty(widths, title=str(self.title or ""))
        for column, index in zip(header_table.columns, shown_columns, strict=True):
            column.header = escape(titles[index])
        yield from header_table.__rich_console__(console, options)
        cells = ([row[column_index] for column_index in shown_columns] for row in rows)
        for fits, row_group in groupby(cells, lambda row: _has_room(row, widths)):
            if fits:
                for row in row_group:
                    yield Segment(_line(row, widths))
                    yield Segment.line()
                continue
            wrapped_table = _empty(widths, show_header=False)
            for row in row_group:
                wrapped_table.add_row(*map(escape, row))
            yield from wrapped_table.__rich_console__(console, options)
        omitted_titles = ", ".join(
            title or "…" for index, title in enumerate(titles) if index not in shown_columns
        )
        if omitted_titles:
            note = f"columns omitted to fit the terminal: {omitted_titles} (use --json to see all)"
            yield Text(wrapped(note, options.max_width), style="dim")

    def __rich_measure__(self, console: Console, options: ConsoleOptions) -> Measurement:
        """Accept any available width."""
        return Measurement(1, options.max_width)


def _empty(widths: Sequence[int], *, title: str = "", show_header: bool = True) -> Table:
    """Return an empty table with the given column widths."""
    table = Table(
        title=title or None,
        title_justify="left",
        box=SIMPLE_HEAD,
        padding=(0, 1, 0, 0),
        pad_edge=False,
        show_edge=False,
        show_header=show_header,
    )
    for width in widths:
        table.add_column(width=width)
    return table


def _has_room(row: Sequence[str], widths: Sequence[int]) -> bool:
    """Return whether every cell fits in its column on one line."""
    return all(
        cell_len(cell) <= width and "\n" not in cell and "\t" not in cell
        for cell, width in zip(row, widths, strict=True)
    )


def _line(row: Sequence[str], widths: Sequence[int]) -> str:
    """Format a row that needs no wrapping exactly as rich would."""
    cells = (cell + " " * (width - cell_len(cell)) for cell, width in zip(row, widths, strict=True))
    return (" " * COLUMN_GAP).join(cells)


def _plain(cell: RenderableType) -> str:
    return cell.plain if isinstance(cell, Text) else render(str(cell), emoji=False).plain


def _longest_word(text: str) -> int:
    return max(map(cell_len, text.split()), default=1)


def _longest_line(text: str) -> int:
    return max(map(cell_len, text.splitlines()), default=1)


def _width(column_widths: Sequence[int]) -> int:
    return sum(column_widths) + COLUMN_GAP * (len(column_widths) - 1)


def _distribute_width(
    min_widths: Sequence[int], preferred_widths: Sequence[int], spare_width: int
) -> list[int]:
    """Distribute the spare width among the columns that want more, serving the smallest requests first."""
    widths = list(min_widths)
    order = sorted(range(len(min_widths)), key=lambda index: preferred_widths[index] - min_widths[index])
    for served_count, index in enumerate(order):
        extra_width = max(
            0, min(preferred_widths[index] - min_widths[index], spare_width // (len(order) - served_count))
        )
        widths[index] += extra_width
        spare_width -= extra_width
    return widths


def _paragraphs(
    title: str, titles: Sequence[str], rows: Sequence[Sequence[str]], width: int
) -> Iterator[Text]:
    """Render each row as a paragraph of `name: value` lines, for terminals that are too narrow for a table."""
    yield Text(title, style="italic")
    is_sheet = titles[1:] == [VALUE]
    for row in rows:
        if not is_sheet:
            yield Text()
        for name, value in [row] if is_sheet else zip(titles, row, strict=True):
            line = f"{INDENT}{name}: {value}"
            if cell_len(line) > width:
                line = f"{INDENT}{name}:\n{wrapped(value, width, INDENT * 2)}"
            yield Text(line)
