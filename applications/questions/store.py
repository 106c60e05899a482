"""What an institution keeps of its tables, in a folder of its own: whom each has, and to which answers it committed.

Without the salt an answer cannot be opened, and its institution would be named for it: so it is on the disk before
anything is sent. What was answered before is held against the next answer. Files are for the institution's user alone.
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
    """A table: its way, what it answers, and everybody who was ever in it."""

    way: str
    document: str
    patients: list[str]


class Answer(msgspec.Struct, frozen=True):
    """What an institution committed to. `counts` are those that leave, of an exact table."""

    table: str
    document: str
    salt: str
    content: str
    counts: list[int | None]


class Shelf:
    """See the module."""

    def __init__(self, folder: Path) -> None:
        self.folder: Final = folder

    def beside(self, table: bytes, way: Way, patients: Iterable[bytes]) -> list[bytes]:
        """The lists (digests of documents) that other exact tables answer about some of the same persons. Raises
        Refused `questions.both_ways` where a table does that is answered in the other way."""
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
        """Remember whom a table has, beside all who were ever in it."""
        name, now = table.hex() + TABLE, {one.hex() for one in patients}
        before = self._read(name, Kept).patients if name in self._names(TABLE) else []
        self._write(name, Kept(way, document.hex(), sorted(now.union(before))))

    def keep(self, inquiry: bytes, answer: Answer) -> None:
        """Before its commitment is sent."""
        self._write(f"{inquiry.hex()}-{answer.table}{ANSWER}", answer)

    def answer(self, inquiry: bytes, table: bytes) -> Answer | None:
        """None where there is none."""
        name = f"{inquiry.hex()}-{table.hex()}{ANSWER}"
        return self._read(name, Answer) if name in self._names(ANSWER) else None

    def told(self, document: bytes, table: bytes, patients: Iterable[bytes]) -> list[list[int | None]]:
        """What was answered to a list of questions, each time that it was asked: by this table, and by others with some
        of these persons."""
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
