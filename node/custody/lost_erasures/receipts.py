"""Store the receipt of each erasure outside the chain, where it survives a resynchronisation and a restore.

Each receipt is a file in the data folder, and holds the body of an `erasure.restore` operation. The institution's
database has a copy. All methods block on disk I/O.
"""

from __future__ import annotations

import re
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import structlog

from consilium.contracts.custody import erasure_restoration as restoration
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.lazy import LazyDatabase
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.light_client import ChainProof
from consilium.ledger.receipt_format import StateStatement
from consilium.node.stores.receipts import sealing_at, set_change_at
from consilium.runtime import files
from consilium.storage.chain import ChainStore

FOLDER: Final = "erasure-receipts"
REQUEST_PREFIX: Final = "request-"
"""Begins the names of the notes of waiting requests (`requests`), which share the folder and the table."""
KEEP_MS: Final = 90 * DAY_MS
"""How long a receipt is kept. It exceeds the age of any backup from which a network would continue."""
SET_CHANGES_MAX: Final = 2
"""How many changes of the validator set a receipt includes, in case the recovery loses them too."""
FILE_BYTES_MAX: Final = 2 * restoration.PROOF_BYTES_MAX

_NAME: Final = Tag("consilium/erasure-receipt-name/1")
_RECEIPT_FILE: Final = re.compile(r"receipt-[0-9a-f]{32}")
_DUE_FILE: Final = re.compile(r"due-([0-9a-f]{32})")

_log = structlog.get_logger("consilium.eraser")


@dataclass(frozen=True, slots=True)
class Receipt:
    """A stored receipt, and the erasure that it claims. Its signatures have not been checked."""

    body: restoration.RestoreErasure
    erasure: restoration.ExecutedErasure
    certified_ms: int

    @classmethod
    def decode(cls, raw: bytes) -> Receipt:
        """Decode a receipt's file. Raises Refused `codec.*`, `receipt.invalid` or `erasure.bad_receipt`."""
        body = codec.decode(raw, restoration.RestoreErasure, FILE_BYTES_MAX)
        return cls(body, restoration.claimed_by(body), restoration.proof_in(body).header.time_ms)

    @property
    def name(self) -> str:
        """The file's name. It depends on more than the id, which another erasure can take after a recovery."""
        entry = self.erasure.entry
        digest = _NAME.digest(self.erasure.id, entry.patient, entry.requested_ms.to_bytes(8, "big"))
        return f"receipt-{digest[:16].hex()}"


class ReceiptStore:
    """The receipts of one node. `database` is None if the node has no wallet. Any thread may call its methods."""

    def __init__(self, data_dir: Path, chain: ChainStore, database: LazyDatabase | None) -> None:
        self._data_dir, self._folder = data_dir, data_dir / FOLDER
        self._chain = chain
        self._database = database
        self._lock = threading.Lock()
        self._due_ids: set[bytes] = set()
        self._uncopied: dict[str, bytes] = {}
        self._deleted_names: set[str] = set()
        self._certified_ms_by_name: dict[str, int] = {}
        self._unread: list[Receipt] = []

    @property
    def has_work(self) -> bool:
        """Whether `save_due`, `copy_to_database` or `take_new` has anything to do. This needs no disk access."""
        return bool(self._due_ids or self._uncopied or self._deleted_names or self._unread)

    @property
    def has_receipts(self) -> bool:
        """Whether the folder has a receipt."""
        return bool(self._certified_ms_by_name)

    def load_folder(self) -> None:
        """Read the stored receipts, and the erasures whose receipts were still due when the node stopped."""
        with self._lock:
            for name in sorted(files.names_in(self._folder)):
                if due_file := _DUE_FILE.fullmatch(name):
                    self._due_ids.add(bytes.fromhex(due_file[1]))
                elif _RECEIPT_FILE.fullmatch(name):
                    try:
                        self._remember(
                            Receipt.decode(files.read_bounded(self._folder / name, FILE_BYTES_MAX))
                        )
                    except Refused as refusal:
                        _log.warning("erasure.bad_receipt", file=name, reason=str(refusal))

    def load_database(self) -> None:
        """Add the receipts that only the database has, and queue those that it lacks. Raises Refused `database.*`.

        An unreadable receipt is skipped, because a restored node serves no records until this method has returned.
        """
        if self._database is None or not self._database.was_created:
            return
        from consilium.node.custody.lost_erasures import table  # It imports the database's libraries.

        rows = table.read_all(self._database())
        receipts_by_name = {name: raw for name, raw in rows.items() if not name.startswith(REQUEST_PREFIX)}
        with self._lock:
            for name in self._certified_ms_by_name.keys() - receipts_by_name.keys():
                self._uncopied[name] = files.read_bounded(self._folder / name, FILE_BYTES_MAX)
            for name in sorted(receipts_by_name.keys() - self._certified_ms_by_name.keys()):
                try:
                    self._write(Receipt.decode(receipts_by_name[name]))
                except Refused as refusal:
                    _log.warning("erasure.bad_receipt", row=name, reason=str(refusal))

    def take_new(self) -> list[Receipt]:
        """Return the receipts that were loaded or saved since the last call."""
        with self._lock:
            receipts, self._unread = self._unread, []
        return receipts

    def note_erasure(self, erasure_id: bytes) -> None:
        """Note durably that an erasure needs a receipt, which exists only once the next block has certified it."""
        with self._lock:
            self._write_file(f"due-{erasure_id.hex()}", b"")
            self._due_ids.add(erasure_id)

    def due_ids(self) -> frozenset[bytes]:
        """Return the ids of the noted erasures that have no receipt yet."""
        with self._lock:
            return frozenset(self._due_ids)

    def save_due(self) -> None:
        """Save the receipts of the noted erasures that are certified."""
        with self._lock:
            for erasure_id in sorted(self._due_ids):
                if (body := self._prove(erasure_id)) is not None:
                    receipt = Receipt.decode(raw := codec.encode(body))
                    self._write(receipt)
                    self._uncopied[receipt.name] = raw
                elif restoration.executed_in(self._chain.state, erasure_id) is not None:
                    continue
                (self._folder / f"due-{erasure_id.hex()}").unlink(missing_ok=True)
                self._due_ids.remove(erasure_id)

    def delete_old(self, needed_names: set[str]) -> None:
        """Delete the receipts that are older than KEEP_MS, except those with these names."""
        cutoff_ms = self._chain.tip.time_ms - KEEP_MS
        with self._lock:
            for name, certified_ms in list(self._certified_ms_by_name.items()):
                if certified_ms < cutoff_ms and name not in needed_names:
                    (self._folder / name).unlink(missing_ok=True)
                    del self._certified_ms_by_name[name]
                    self._uncopied.pop(name, None)
                    self._deleted_names.add(name)

    def copy_to_database(self) -> None:
        """Apply the folder's changes to the database, if the institution has one. Raises Refused `database.*`."""
        with self._lock:
            receipts, deleted_names = dict(self._uncopied), set(self._deleted_names)
        if (receipts or deleted_names) and self._database is not None and self._database.was_created:
            from consilium.node.custody.lost_erasures import table  # It imports the database's libraries.

            table.update(self._database(), receipts, deleted_names)
        with self._lock:
            self._uncopied = {name: raw for name, raw in self._uncopied.items() if receipts.get(name) != raw}
            self._deleted_names -= deleted_names

    def _prove(self, erasure_id: bytes) -> restoration.RestoreErasure | None:
        """Return an erasure's receipt under the newest header, or None if that header does not certify it."""
        chain, height = self._chain, self._chain.tip.height
        erasure = (
            restoration.executed_in(chain.state_at(height - 1), erasure_id) if height > chain.base else None
        )
        if erasure is None:
            return None
        state_keys = filter(None, (ERASURES.key(erasure_id), restoration.tombstone_key(erasure.entry)))
        entries = [StateStatement(key, *chain.prove(key, height - 1)) for key in state_keys]
        change_heights = chain.set_changes(chain.base, height)[-SET_CHANGES_MAX:]
        changes = [set_change_at(chain, change_height) for change_height in change_heights]
        proof = ChainProof(changes, chain.header(height), sealing_at(chain, height), entries)
        validators = chain.validators(proof.first.validators_hash).validators
        return restoration.RestoreErasure(erasure_id, list(validators), codec.encode(proof))

    def _write(self, receipt: Receipt) -> None:
        self._write_file(receipt.name, codec.encode(receipt.body))
        self._remember(receipt)

    def _remember(self, receipt: Receipt) -> None:
        self._certified_ms_by_name[receipt.name] = receipt.certified_ms
        self._unread.append(receipt)

    def _write_file(self, name: str, raw: bytes) -> None:
        if not files.exists(self._folder):
            self._folder.mkdir(0o700, parents=True, exist_ok=True)
            files.sync_folder(self._data_dir)
        files.write_atomically(self._folder / name, raw, 0o600)
