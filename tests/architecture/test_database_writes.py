"""Stores write through `DatabaseTransaction.execute`, which refuses an erased patient's rows."""

from __future__ import annotations

import re

import pytest

from tests.architecture.rules import FLOORS, PACKAGE

UNCHECKED = re.compile(
    r"transaction\.connection\.(?:execute|scalars?|connection)\b|\bexec_driver_sql\b|\bdirect\.execute\b"
    r"|= *(?:self\._?)?transaction\.connection$|\bbackend\.transaction\(write=True"
    r"|\btext\(\s*f?[\"']+\s*(?:INSERT|UPDATE|REPLACE|WITH)\b",
    re.MULTILINE,
)
EXEMPT_FOLDERS = ("database/", "node/backup/")
"""The database implements the check, and a restore moves existing rows and then repeats the erasures."""


@pytest.mark.parametrize(
    "source",
    [
        "transaction.connection.execute(NOTES.insert(), row)",
        "connection = self._transaction.connection",
        "connection.exec_driver_sql(statement)",
        'transaction.execute(sa.text("INSERT INTO notes VALUES (1)"))',
    ],
)
def test_the_scan_finds_an_unchecked_statement(source: str) -> None:
    assert UNCHECKED.search(source)


def test_no_store_bypasses_the_check_for_erased_patients() -> None:
    paths = [path for floor in FLOORS for path in (PACKAGE / floor).rglob("*.py")]
    sources = {
        name: path.read_text(encoding="utf-8")
        for path in paths
        if "/tests/" not in (name := path.relative_to(PACKAGE).as_posix())
    }
    offenders = {name for name, source in sources.items() if UNCHECKED.search(source)}
    assert {"database/transaction.py", "node/backup/tables.py"} <= offenders
    assert sorted(name for name in offenders if not name.startswith(EXEMPT_FOLDERS)) == []
