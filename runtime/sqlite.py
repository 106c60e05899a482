"""Open an application's local SQLite database."""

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
    """Open or create an owner-only SQLite database with durable commits. This call blocks.

    Args:
        path: The database file.
        version: The newest schema version that the caller supports.
        create: Creates the tables of a new file. It runs once, even if two processes open the file together.
        timeout_s: How long to wait for a lock.
        settings: Statements to run on the new connection.

    Raises:
        Refused: `codec.newer_version` if the file's schema is newer.
        OSError, sqlite3.Error: If the file cannot be opened.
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
    """Execute statements that each end a line with a semicolon.

    Unlike `executescript`, it does not commit the open transaction.
    """
    for statement in statements.strip().split(";\n"):
        file.execute(statement)


def _version(file: sqlite3.Connection) -> int:
    return int(file.execute("PRAGMA user_version").fetchone()[0])
