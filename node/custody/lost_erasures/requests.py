"""Notice when a quorum recovery has lost an erasure request that was still waiting, and tell its requester.

Only the requester can sign the request again. The node therefore keeps a note of each waiting request outside the
chain: a file beside the receipts, with a copy in the institution's database. If the chain lacks a noted request, the
node's status reports it until the requester repeats it, the patient is erased, or the operator deletes the file.
"""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
import structlog

from consilium.contracts.erasure.erasure_types import ERASURES, REQUESTED, Erasure, ErasureAsked
from consilium.contracts.records.tombstones import patient_erased
from consilium.database.lazy import LazyDatabase
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.custody.lost_erasures.receipts import FOLDER, REQUEST_PREFIX
from consilium.runtime import files
from consilium.runtime.jobs import Periodic, despite_failures
from consilium.runtime.periodic import Pause, when_changed
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place
from consilium.storage.vault.anchors import BEFORE_ALL

ROUND_S: Final = 5.0
CATCH_UP_S: Final = 1.0
LOST_ROUND_S: Final = 60.0
"""The interval while a request is lost. Each round then reads the events of its patient."""
FILE_BYTES_MAX: Final = 16 * 1024
LISTED_MAX: Final = 20
EVENTS_PAGE: Final = 1_000

_NOTE_FILE: Final = re.compile(REQUEST_PREFIX + r"[0-9a-f]{32}\.json")
_log = structlog.get_logger("consilium.eraser")


class RequestNote(msgspec.Struct, frozen=True):
    """What a waiting request asks for, with hexadecimal ids. `is_told` is set once the requester was notified."""

    erasure: str
    requester: str
    patient: str
    records: list[str] | None
    compartment: str | None
    requested_ms: int
    is_told: bool = False

    @classmethod
    def of(cls, erasure_id: bytes, entry: Erasure) -> RequestNote:
        """Return the note of a request on the ledger."""
        records = None if entry.records is None else sorted(record.hex() for record in entry.records)
        compartment = None if entry.compartment is None else entry.compartment.hex()
        return cls(
            erasure_id.hex(),
            entry.requested_by.hex(),
            entry.patient.hex(),
            records,
            compartment,
            entry.requested_ms,
        )

    @property
    def name(self) -> str:
        """The name of the note's file and of its row."""
        return f"{REQUEST_PREFIX}{self.erasure}.json"

    def asks_for_same(self, other: RequestNote) -> bool:
        """Return whether both requests name the same data."""
        return (self.patient, self.records, self.compartment) == (
            other.patient,
            other.records,
            other.compartment,
        )


class WaitingRequests:
    """The notes of one node. `database` is None if it has no wallet. `note` blocks on disk I/O."""

    def __init__(self, data_dir: Path, chain: ChainStore, database: LazyDatabase | None) -> None:
        self._folder, self._chain, self._database = data_dir / FOLDER, chain, database
        self._lock = threading.Lock()
        self._lost: list[RequestNote] = []
        self._copies: dict[str, bytes] | None = None
        """The notes in the database, or None until they have been read."""
        self._change_count = 0

    def status(self) -> dict[str, Any]:
        """Return the `erasure_requests` section of `NodeApi.status`. Anyone may read it, so it names no person."""
        listed_notes = self._lost[:LISTED_MAX]
        requests = ", ".join(note.erasure for note in listed_notes)
        warning = (
            f"a recovery has lost {len(self._lost)} of the waiting erasure requests ({requests}): "
            f"their files in {FOLDER} name the requesters, so ask them to repeat the requests, or delete the files"
        )
        return {
            "lost": [{"erasure": note.erasure} for note in listed_notes],
            "warning": warning if listed_notes else "",
        }

    def note(self, erasure_id: bytes) -> None:
        """Keep a note of a committed request if it waits."""
        entry = ERASURES.get(self._chain.state, erasure_id)
        if entry is not None and entry.outcome == "pending":
            with self._lock:
                self._write(RequestNote.of(erasure_id, entry))
                self._change_count += 1

    def job(
        self, is_current: Callable[[], bool], tell: Callable[[bytes], object], *, needs_copies: bool
    ) -> Periodic:
        """Declare the job. `tell` notifies a requester, and blocks. `needs_copies` is set after a recovery."""

        def tell_once(note: RequestNote) -> None:
            tell(bytes.fromhex(note.requester))
            _log.warning("erasure.request_lost", erasure=note.erasure, requester=note.requester)
            with self._lock:
                if files.exists(self._folder / note.name):
                    self._write(msgspec.structs.replace(note, is_told=True))

        async def find_and_tell() -> None:
            await asyncio.to_thread(self._find_lost)
            await despite_failures(
                partial(asyncio.to_thread, tell_once, note) for note in self._lost if not note.is_told
            )

        async def check() -> Pause | None:
            if not is_current():  # A node that is still catching up cannot tell which requests were lost.
                return Pause(CATCH_UP_S)
            copy = partial(asyncio.to_thread, self._copy_notes, needs_copies=needs_copies)
            await despite_failures([copy, find_and_tell, copy])
            return Pause(LOST_ROUND_S) if self._lost else None

        work = when_changed(lambda: (self._chain.tip.height, self._change_count), check)
        return Periodic("lost erasure requests", ROUND_S, work, wait_first=False)

    def _find_lost(self) -> None:
        """Find the noted requests that the chain lacks, and delete the notes of those that no longer wait."""
        lost = []
        with self._lock:
            for note in self._read_notes():
                entry = self._entry_of(note)
                has_ended = self._is_superseded(note) if entry is None else entry.outcome != "pending"
                if has_ended:
                    (self._folder / note.name).unlink(missing_ok=True)
                elif entry is None:
                    lost.append(note)
        self._lost = lost

    def _is_superseded(self, note: RequestNote) -> bool:
        """Return whether the patient is erased, or somebody has since requested the erasure of the same data."""
        chain, patient = self._chain, bytes.fromhex(note.patient)
        cursor = Place(chain.base, EVENT_INDEX_LAST) if chain.events_base else BEFORE_ALL
        while page := chain.events_of(patient, cursor, EVENTS_PAGE):
            cursor = page[-1][0]
            for _, event in page:
                if event.kind == REQUESTED.name and event.time_ms > note.requested_ms:
                    later_id = codec.decode_trusted(event.data, ErasureAsked).erasure
                    if self._entry_of(msgspec.structs.replace(note, erasure=later_id.hex())) is not None:
                        return True
        return patient_erased(chain.state, patient)

    def _entry_of(self, note: RequestNote) -> Erasure | None:
        """Return a request's entry. After a recovery, another request can have taken its id."""
        erasure_id = bytes.fromhex(note.erasure)
        entry = ERASURES.get(self._chain.state, erasure_id)
        return entry if entry is not None and note.asks_for_same(RequestNote.of(erasure_id, entry)) else None

    def _copy_notes(self, *, needs_copies: bool) -> None:
        """Make the database's notes equal the folder's. The first call also fetches those that the folder lacks."""
        if self._database is None or not (needs_copies or self._copies or self._names()):
            return
        if not self._database.was_created:
            return
        from consilium.node.custody.lost_erasures import table  # It imports the database's libraries.

        if self._copies is None:
            copies = {
                name: raw
                for name, raw in table.read_all(self._database()).items()
                if _NOTE_FILE.fullmatch(name)
            }
            with self._lock:
                for name in copies.keys() - self._names():
                    self._write(msgspec.json.decode(copies[name], type=RequestNote))
            self._copies = copies
        with self._lock:
            notes = {note.name: msgspec.json.encode(note) for note in self._read_notes()}
        if notes != self._copies:
            changed_notes = dict(notes.items() - self._copies.items())
            table.update(self._database(), changed_notes, self._copies.keys() - notes.keys())
            self._copies = notes

    def _names(self) -> list[str]:
        return sorted(filter(_NOTE_FILE.fullmatch, files.names_in(self._folder)))

    def _read_notes(self) -> list[RequestNote]:
        notes = []
        for name in self._names():
            try:
                raw = files.read_bounded(self._folder / name, FILE_BYTES_MAX)
                notes.append(msgspec.json.decode(raw, type=RequestNote))
            except (Refused, msgspec.DecodeError) as error:
                _log.warning("erasure.bad_receipt", file=name, reason=str(error))
        return notes

    def _write(self, note: RequestNote) -> None:
        if not files.exists(self._folder):
            self._folder.mkdir(0o700, parents=True, exist_ok=True)
            files.sync_folder(self._folder.parent)
        files.write_atomically(self._folder / note.name, msgspec.json.encode(note), 0o600)
