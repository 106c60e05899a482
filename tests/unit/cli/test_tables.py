"""Every table of every command, at 80 columns and with whole ids: no word is broken, and what is left out is named."""

from __future__ import annotations

import ast
import io
import re
from collections.abc import Iterator
from pathlib import Path

from rich.console import Console

from consilium.appkit.cli.output import SHEET, table
from tests.support.tables import for_each

ROOT = Path(__file__).parents[3] / "src" / "consilium"
COLUMNS = 80
ID, KEY = "9f3e5b0c77aa41d2" * 2, "3a5b0c77aa41d29f" * 4
LONG = {
    "key": KEY,
    "transaction": KEY,
    "time": "2026-12-30 16:31:11 UTC",
    "when": "2026-12-30 16:31:11 UTC",
    "until": "2026-12-30 16:31:11 UTC",
    "purpose": "TREAT, HPAYMT",
    "basis": "emergency, declared by two licensed persons",
    "records": "all",
    "released": f"12 by {ID}, 3 by {ID}",
    "verdict": "ALLOW",
    "effect": "permit",
    "standing": "in force until somebody revokes it",
    "roles": "author, custodian, manager, validator",
    "name": "price-list-of-the-laboratory",
    "value": f"did:key:z6Mk{'a' * 44}",
    "cause": "Somebody asks for what nobody but the patient may decide, and the patient has not.",
    "class": "adolescent-confidential",
}
SHORT = {
    "pid",
    "height",
    "age",
    "view",
    "primary",
    "peers",
    "kept",
    "port",
    "state",
    "version",
    "number",
    "used",
}


def tables() -> Iterator[tuple[str, tuple[str, ...]]]:
    """The columns of every call of `table`, by file and line."""
    for folder in ("cli", "applications"):
        for path in sorted((ROOT / folder).rglob("*.py")):
            if "tests" in path.parts:
                continue
            source = path.read_text("utf-8")
            if not re.search(r"import .*\btable\b", source):
                continue
            nodes = list(ast.walk(ast.parse(source)))
            named = {"SHEET": ast.parse(repr(SHEET), mode="eval").body} | {
                target.id: node.value
                for node in nodes
                if isinstance(node, (ast.Assign, ast.AnnAssign)) and node.value is not None
                for target in (node.targets if isinstance(node, ast.Assign) else [node.target])
                if isinstance(target, ast.Name) and isinstance(node.value, ast.Tuple)
            }
            for node in nodes:
                if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "table":
                    given = node.args[1]
                    columns = named[given.id] if isinstance(given, ast.Name) else given
                    assert isinstance(columns, ast.Tuple)
                    fixed = [one for one in columns.elts if not isinstance(one, ast.Starred)]
                    yield f"{path.relative_to(ROOT)}:{node.lineno}", tuple(map(ast.literal_eval, fixed))


def rendered(columns: tuple[str, ...], row: list[str]) -> str:
    console = Console(width=COLUMNS, file=io.StringIO(), soft_wrap=True, emoji=False)
    console.print(table("What there is", columns, [row, row]))
    assert isinstance(console.file, io.StringIO)
    return console.file.getvalue()


@for_each(("place", "columns"), tables(), ids=lambda row: row[0])
def test_table_wrapping_never_splits_a_word(place: str, columns: tuple[str, ...]) -> None:
    row = [LONG.get(name, "12" if name in SHORT else ID) for name in columns]
    shown = rendered(columns, row)
    told = f"What there is columns omitted to fit the terminal: (use --json to see all) … {' '.join([*columns, *row])}"
    words = {word.strip(":,") for word in told.split()}
    found = {word.strip(":,") for word in shown.split() if set(word) != {"─"}}
    assert found <= words, place
    for line in shown.splitlines():
        assert len(line.rstrip()) <= COLUMNS or len(line.split()) == 1, place
    if columns[1:] != ("value",):
        assert all(name in " ".join(shown.split()) for name in columns)  # shown, or said to be left out


def test_columns_that_do_not_fit_are_omitted_with_a_note() -> None:
    shown = rendered(("when", "reader", "transaction", "verdict"), [LONG["when"], ID, KEY, "DENY"])
    assert "columns omitted to fit the terminal: transaction (use --json to see all)" in shown
    assert ID in shown
    assert "DENY" in shown


def test_rows_that_are_too_wide_become_paragraphs() -> None:
    shown = rendered(("key", "proposer"), [KEY, ID])
    assert f"  key: {KEY}\n  proposer: {ID}\n" in shown


def test_a_word_that_is_longer_than_a_line_stays_in_one_piece() -> None:
    assert f"\n    {KEY * 2}\n" in rendered(("what", "value"), ["proof", KEY * 2])
