"""Rows that need no folding are written without rich, and look as rich writes them."""

from __future__ import annotations

import io

from hypothesis import given, strategies as st
from rich.console import Console

from consilium.appkit.cli import tables
from consilium.appkit.cli.output import table

CELLS = st.one_of(
    st.sampled_from(
        ["", "a", " b ", "two words", "[bold]", "\N{CJK UNIFIED IDEOGRAPH-8840}\N{DROP OF BLOOD}", "a\nb"]
    ),
    st.text(st.characters(exclude_categories=["Cc", "Cs"], include_characters="\t\n"), max_size=12),
)


def shown(rows: list[tuple[str, str, str]], width: int) -> str:
    console = Console(file=io.StringIO(), width=width, soft_wrap=True, emoji=False, highlight=False)
    console.print(table("a title", ("one", "two", ""), rows))
    return console.file.getvalue()  # type: ignore[attr-defined]


@given(st.lists(st.tuples(CELLS, CELLS, CELLS), max_size=6), st.integers(8, 60))
def test_the_fast_path_renders_rows_exactly_as_rich_does(
    rows: list[tuple[str, str, str]], width: int
) -> None:
    found = shown(rows, width)
    has_room, tables._has_room = tables._has_room, lambda row, widths: False
    try:
        by_rich = shown(rows, width)
    finally:
        tables._has_room = has_room
    assert found == by_rich
