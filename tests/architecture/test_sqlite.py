"""Tables work with the oldest SQLite that a supported system has: 3.34, of RHEL 9."""

from __future__ import annotations

import re

from tests.architecture.rules import PACKAGE

FOLDERS = ("runtime", "storage", "node", "gateway", "ingest", "client", "appkit", "cli", "applications")
NEWER = re.compile(
    r"\) STRICT\b|\bRETURNING\b|\bDROP COLUMN\b|\bunixepoch\(|\bRIGHT JOIN\b|\bFULL JOIN\b|->>|\bIS (?:NOT )?DISTINCT\b"
)


def test_no_statement_needs_a_newer_sqlite() -> None:
    sources = [path for folder in FOLDERS for path in (PACKAGE / folder).rglob("*.py")]
    texts = {path: path.read_text(encoding="utf-8") for path in sources if "tests" not in path.parts}
    using = {path: text for path, text in texts.items() if "import sqlite3" in text}
    assert using
    assert {str(path): found for path, text in using.items() if (found := NEWER.findall(text))} == {}
