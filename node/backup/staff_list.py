"""Copy the node's list of staff names into the database, so that the journal covers it.

Logins and `consilium staff name` add to that file during daily work. The folder's other files are configuration.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import sqlalchemy as sa

from consilium.config.staff_names import STAFF_FILE
from consilium.database import Database, StoreSchema, Unowned
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE, read_bounded, write_atomically

FILE_BYTES_MAX: Final = 16 * 1024 * 1024

SCHEMA: Final = StoreSchema("folder")
FILES: Final = SCHEMA.table(
    "files",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("content", sa.LargeBinary, nullable=False),
    unowned=Unowned("The file lists members of staff.", until="the file changes"),
)


class StaffListCopy:
    """The database's copy of a node's staff list. Its methods block, and `update` needs a prepared store."""

    def __init__(self, database: Database, folder: Path) -> None:
        self._database, self._path = database, folder / STAFF_FILE
        self._file_version: tuple[int, int, int] | None = None

    def update(self) -> None:
        """Copy the file if it has changed. A missing, unreadable or oversized file is left to the backups."""
        try:
            status = self._path.stat()
            file_version = (status.st_mtime_ns, status.st_size, status.st_ino)
            if file_version == self._file_version:
                return
            content = read_bounded(self._path, FILE_BYTES_MAX)
        except OSError, Refused:
            return
        if content != self._content():
            with self._database.write() as transaction:
                transaction.upsert(FILES, {"name": STAFF_FILE, "content": transaction.encrypt(None, content)})
        self._file_version = file_version

    def restore(self) -> None:
        """Replace the backup's file with the copy, if there is one."""
        if self._database.backend.has_table(FILES.name) and (content := self._content()) is not None:
            write_atomically(self._path, content, SECRET_MODE)

    def _content(self) -> bytes | None:
        with self._database.read() as transaction:
            row = transaction.execute(FILES.select().where(FILES.c.name == STAFF_FILE)).first()
            return None if row is None else transaction.decrypt(row.content)
