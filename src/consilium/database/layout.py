"""The names of the database's files. This module imports no database library."""

from __future__ import annotations

from typing import Final

from consilium.config.loader import Config
from consilium.runtime.files import exists

COMMITS_TABLE: Final = "database_commits"
"""The table in which writers on PostgreSQL note their commits. It belongs to no store, and no backup has it."""

FOLDER: Final = "database"
"""The folder of the SQLite files, in the node's folder."""
DATA_FILE: Final = "institution.sqlite"
KEYS_FILE: Final = "patient-keys.sqlite"
ID_FILE: Final = "database.id"
"""The file that records which database a folder uses, so that a lost database is never replaced by an empty one."""


def was_created(config: Config) -> bool:
    """Return whether the institution has, or should have, a database."""
    folder = config.folder
    return bool(config.database.url) or exists(folder / ID_FILE) or exists(folder / FOLDER / DATA_FILE)
