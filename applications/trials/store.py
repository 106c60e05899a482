"""A site's append-only log of its participants and trial data, in one unencrypted file.

    async with Book(path) as book:
        await book.add(entry)

The ledger has only keys and hashes, and this file links them to people, so protect it and back it up like a chart.
Each line is synced to disk before it is relied on. A last line truncated by a crash is dropped.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from pathlib import Path
from types import TracebackType
from typing import IO, Annotated, Final

import msgspec

from consilium.appkit import LOCAL_WAIT, SECRET_MODE
from consilium.applications.trials.errors import BAD_BOOK
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.model.private_data import Entry, require_text
from consilium.ledger.api import Refused, codec

SITE_LOG_BYTES_MAX: Final = 256 * 1024 * 1024
NAME_CHARS_MAX: Final = 200


class Person(msgspec.Struct, frozen=True, kw_only=True):
    """The site's name for a participant. `of_age_ms` is when a minor, for whom a parent signed, comes of age."""

    participant: bytes
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX)]
    of_age_ms: int | None = None


class Batch(msgspec.Struct, frozen=True):
    """An encrypted batch and the number of entries up to its end, saved so that a retry submits the same bytes."""

    number: int
    entries: int
    sealed: bytes


class Asked(msgspec.Struct, frozen=True):
    """An invitation and its recipients, saved before it is sent so that no patient is invited twice."""

    invitation: bytes
    call: bytes
    sealed: bytes
    people: list[bytes]


class _Line(msgspec.Struct, frozen=True, omit_defaults=True):
    person: Person | None = None
    entry: bytes | None = None
    batch: Batch | None = None
    asked: Asked | None = None


class SiteLog:
    """A site's open log file and its contents.

    `people` is keyed by id and `batches` by number. `entries` and `asked` (invitations) are in order. `standing`
    has the current entry for each participant and item.
    """

    def __init__(self, path: Path) -> None:
        self.path: Final = path
        self.people: Final[dict[bytes, Person]] = {}
        self.entries: Final[list[Entry]] = []
        self.standing: Final[dict[tuple[bytes, str], Entry]] = {}
        self.batches: Final[dict[int, Batch]] = {}
        self.asked: Final[list[Asked]] = []
        self._called: Final[dict[str, Person]] = {}
        self._file: IO[bytes] | None = None
        self._writing: Final = asyncio.Lock()

    async def __aenter__(self) -> SiteLog:
        """Open, lock and load the log. Raises `trials.bad_book` if it is in use or damaged."""
        if await LOCAL_WAIT.poll(lambda: asyncio.to_thread(self._open)):
            return self
        raise BAD_BOOK(f"another process is writing to {self.path}")

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def person(self, name: str) -> Person | None:
        """Return the participant with this name, or the latest one if an interrupted consent was restarted."""
        return self._called.get(name.strip().casefold())

    async def know(self, person: Person) -> None:
        """Add or update a participant. Raises `trials.bad_text` if the name is invalid."""
        require_text("the name", person.name, NAME_CHARS_MAX)
        await self._write(_Line(person=person))
        self._meet(person)

    async def add(self, entry: Entry) -> None:
        """Append a value or correction. Raises `trials.bad_text`, or the errors of `audit_trail.require_next`."""
        audit_trail.require_texts(entry)
        async with self._writing:
            audit_trail.require_next(self.entries, entry)
            await asyncio.to_thread(self._append, _Line(entry=codec.encode(entry)))
            self._stand(entry)

    async def keep(self, batch: Batch) -> None:
        """Save a batch before it is submitted."""
        await self._write(_Line(batch=batch))
        self.batches[batch.number] = batch

    async def ask(self, asked: Asked) -> None:
        """Save an invitation before it is sent."""
        await self._write(_Line(asked=asked))
        self.asked.append(asked)

    async def _write(self, line: _Line) -> None:
        async with self._writing:
            await asyncio.to_thread(self._append, line)

    def _append(self, line: _Line) -> None:
        if self._file is None:
            raise BAD_BOOK(f"{self.path} is closed")
        try:
            self._file.write(msgspec.json.encode(line) + b"\n")
            self._file.flush()
            os.fsync(self._file.fileno())
        except OSError as error:
            raise BAD_BOOK(f"{self.path}: {error.strerror}") from None

    def _open(self) -> bool:
        try:
            descriptor = os.open(self.path, os.O_RDWR | os.O_CREAT, SECRET_MODE)
            file = os.fdopen(descriptor, "r+b")
        except OSError as error:
            raise BAD_BOOK(f"{self.path}: {error.strerror}") from None
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            file.close()
            return False
        raw = file.read(SITE_LOG_BYTES_MAX + 1)
        if len(raw) > SITE_LOG_BYTES_MAX:
            file.close()
            raise BAD_BOOK(f"{self.path} has more than {SITE_LOG_BYTES_MAX} bytes")
        whole = raw.rfind(b"\n") + 1
        for number, line in enumerate(raw[:whole].splitlines(), start=1):
            try:
                self._take(msgspec.json.decode(line, type=_Line))
            except (msgspec.DecodeError, Refused, ValueError):
                file.close()
                raise BAD_BOOK(f"{self.path}, line {number}") from None
        file.truncate(whole)
        file.seek(whole)
        self._file = file
        return True

    def _meet(self, person: Person) -> None:
        self.people[person.participant] = self._called[person.name.strip().casefold()] = person

    def _stand(self, entry: Entry) -> None:
        self.entries.append(entry)
        self.standing[entry.participant, entry.what] = entry

    def _take(self, line: _Line) -> None:
        if line.person is not None:
            self._meet(line.person)
        if line.entry is not None:
            self._stand(codec.decode(line.entry, Entry, SITE_LOG_BYTES_MAX))
        if line.batch is not None:
            self.batches[line.batch.number] = line.batch
        if line.asked is not None:
            self.asked.append(line.asked)
