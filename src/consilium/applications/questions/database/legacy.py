"""Import the table and answer files that an earlier release wrote, before the store moved to the database."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from consilium.appkit import Config, names_in, read_bounded
from consilium.applications.questions.database.tables import AnswerTables
from consilium.applications.questions.database.values import FOLDER, Answer
from consilium.database import DatabaseTransaction

FILE_BYTES_MAX: Final = 256 * 1024 * 1024
_FILE_NAME: Final = re.compile(r"[0-9a-f]{32}(\.table|-[0-9a-f]{32}\.answer)")


class _TableFile(msgspec.Struct, frozen=True):
    way: str
    document: str
    patients: list[str]


def paths(config: Config) -> Iterable[Path]:
    """Return the files of tables and answers in a node's folder."""
    return files_in(config.folder / FOLDER)


def files_in(folder: Path) -> Iterable[Path]:
    """Return the files of tables and answers in a folder."""
    return [folder / name for name in sorted(names_in(folder)) if _FILE_NAME.fullmatch(name)]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import one table or answer. The file's name begins with the id of the table or of the inquiry."""
    tables, content = AnswerTables(transaction), read_bounded(path, FILE_BYTES_MAX)
    identifier = bytes.fromhex(path.stem.partition("-")[0])
    try:
        if path.suffix == ".answer":
            tables.save_answer(identifier, msgspec.json.decode(content, type=Answer))
        else:
            table = msgspec.json.decode(content, type=_TableFile)
            tables.save_table(
                identifier, table.way, bytes.fromhex(table.document), map(bytes.fromhex, table.patients)
            )
    except msgspec.DecodeError as error:
        raise ValueError(error) from None
