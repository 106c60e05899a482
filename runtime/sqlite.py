"""Opening the SQLite file in which an application keeps what one institution knows: its *book*."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from pathlib import Path

from consilium.ledger import codec
from consilium.runtime.files import SECRET_MODE


def open_book(
    path: Path,
    version: int,
    create: Callable[[sqlite3.Connection], None],
    *,
    timeout_s: float,
    settings: Sequence[str] = (),
) -> sqlite3.Connection:
    """A connection whose commits are durable, to a file that only its owner reads. `settings` are statements for each
    connection; `create` makes the tables of a new file, once, even where two programs open it together. It blocks.

    Raises Refused `codec.newer_version`, OSError, sqlite3.Error.
    """
    path.touch(SECRET_MODE)
    file = sqlite3.connect(path, timeout=timeout_s, isolation_level=None)
    try:
        codec.require_known(f"{path}", _version(file), version)
        for statement in ("PRAGMA journal_mode = WAL", "PRAGMA synchronous = FULL", *settings):
            file.execute(statement)
        file.execute("BEGIN IMMEDIATE")
        if not _version(file):
            create(file)
            file.execute(f"PRAGMA user_version = {version}")
        file.execute("COMMIT")
    except BaseException:
        file.close()
        raise
    return file


def execute_all(file: sqlite3.Connection, statements: str) -> None:
    """Statements that each end their line with a semicolon. `executescript` would commit the open transaction."""
    for statement in statements.strip().split(";\n"):
        file.execute(statement)


def _version(file: sqlite3.Connection) -> int:
    return int(file.execute("PRAGMA user_version").fetchone()[0])
