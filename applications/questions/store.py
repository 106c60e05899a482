"""An institution's private folder with the patients of each table and the answers that it committed to.

An answer cannot be revealed without its salt, and failing to reveal is recorded against the institution, so both
are saved before the commitment is sent. Earlier answers are used to audit later ones. Only the owning user can read
the files.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from consilium.appkit import names_in, read_bounded, write_atomically
from consilium.applications.questions.contract import BOTH_WAYS, EXACT, Way
from consilium.applications.questions.errors import SHELF
from consilium.client import SECRET_MODE, private_folder

FILE_BYTES_MAX: Final = 256 * 1024 * 1024
TABLE, ANSWER = ".table", ".answer"

_T = TypeVar("_T", bound=msgspec.Struct)


class Kept(msgspec.Struct, frozen=True):
    """A stored table: its mode, its document and every patient who was ever in it."""

    way: str
    document: str
    patients: list[str]


class Answer(msgspec.Struct, frozen=True):
    """A saved answer with its salt. `counts` holds the released counts of an exact table."""

    table: str
    document: str
    salt: str
    content: str
    counts: list[int | None]


class AnswerStore:
    """The folder that stores an institution's tables and committed answers."""

    def __init__(self, folder: Path) -> None:
        self.folder: Final = folder

    def beside(self, table: bytes, way: Way, patients: Iterable[bytes]) -> list[bytes]:
        """Return the document digests of other exact tables that share patients with this one.

        Raises:
            Refused: `questions.both_ways` if a table in the other mode shares patients.
        """
        now, lists = {one.hex() for one in patients}, dict[bytes, None]()
        for name in self._names(TABLE):
            other, whose = self._read(name, Kept), name.removesuffix(TABLE)
            both = now.intersection(other.patients) if whose != table.hex() else ()
            if both and other.way != way:
                raise BOTH_WAYS(f"{len(both)} persons are in table {whose} too, which is {other.way}")
            if both and way == EXACT:
                lists[bytes.fromhex(other.document)] = None
        return list(lists)

    def place(self, table: bytes, way: Way, document: bytes, patients: Iterable[bytes]) -> None:
        """Store a table, adding these patients to all who were ever in it."""
        name, now = table.hex() + TABLE, {one.hex() for one in patients}
        before = self._read(name, Kept).patients if name in self._names(TABLE) else []
        self._write(name, Kept(way, document.hex(), sorted(now.union(before))))

    def keep(self, inquiry: bytes, answer: Answer) -> None:
        """Save an answer. Call this before sending its commitment."""
        self._write(f"{inquiry.hex()}-{answer.table}{ANSWER}", answer)

    def answer(self, inquiry: bytes, table: bytes) -> Answer | None:
        """Return the saved answer for an inquiry and table, or None."""
        name = f"{inquiry.hex()}-{table.hex()}{ANSWER}"
        return self._read(name, Answer) if name in self._names(ANSWER) else None

    def told(self, document: bytes, table: bytes, patients: Iterable[bytes]) -> list[list[int | None]]:
        """Return all earlier answers to a question list, from this table and tables that share patients with it."""
        now, found = {one.hex() for one in patients}, list[list[int | None]]()
        for name in self._names(TABLE):
            other, whose = self._read(name, Kept), name.removesuffix(TABLE)
            if other.document == document.hex() and (
                whose == table.hex() or not now.isdisjoint(other.patients)
            ):
                found += [self._read(one, Answer).counts for one in self._names(f"-{whose}{ANSWER}")]
        return found

    def _names(self, end: str) -> list[str]:
        return sorted(one for one in names_in(self.folder) if one.endswith(end))

    def _read(self, name: str, kind: type[_T]) -> _T:
        try:
            return msgspec.json.decode(read_bounded(self.folder / name, FILE_BYTES_MAX), type=kind)
        except msgspec.DecodeError as error:
            raise SHELF(f"{self.folder / name}: {error}") from None

    def _write(self, name: str, value: msgspec.Struct) -> None:
        private_folder(self.folder)
        write_atomically(self.folder / name, msgspec.json.encode(value), SECRET_MODE)
