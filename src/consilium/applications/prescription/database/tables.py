"""The queries of an institution's saved slips."""

from __future__ import annotations

from typing import Any

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.appkit import utc_now
from consilium.applications.prescription.database.schema import PREFIXES, SLIPS
from consilium.applications.prescription.formats.slip_files import Kept, Saved, local_names
from consilium.applications.prescription.model import refills
from consilium.applications.prescription.model.slip import Slip, View
from consilium.database import DatabaseTransaction, PatientRef


class _Row(msgspec.Struct, frozen=True):
    """A slip's encrypted value.

    Attributes:
        names: Its local names, of which the first is shown. The paper's code and the view's code each give one.
        queued: Further outbox entries. An earlier release could have one in each of two files for the same slip.
    """

    names: tuple[str, ...]
    kept: Kept
    changed_s: float
    queued: tuple[bytes, ...] = ()


class SlipTables:
    """An institution's saved slips within one transaction. It implements `slip_store.SlipRecords`."""

    def __init__(self, transaction: DatabaseTransaction) -> None:
        self._transaction = transaction
        self._database = transaction.database

    def get(self, slip: View) -> Saved | None:
        """Return a saved slip, or None."""
        row, _ = self._row(slip)
        return None if row is None else Saved(row.names[0], row.kept, row.changed_s)

    def put(self, slip: View, kept: Kept, patient: bytes | None = None) -> str:
        """Save a slip, under the patient's key if their id is or was given, and return its local name."""
        before, owner = self._row(slip)
        names, queued = ((), ()) if before is None else (before.names, before.queued)
        if not names or (isinstance(slip, Slip) and not any(map(slip.code.startswith, names))):
            names = (self._free_name(slip), *names)
        if kept.unfinished is None and queued:
            kept, queued = replace(kept, unfinished=queued[0]), queued[1:]
        owner = owner if patient is None else self._database.patient_ref(patient)
        self._write(slip, _Row(names, kept, utc_now().timestamp(), queued), owner)
        return names[0]

    def delete(self, slip: View) -> None:
        """Delete a saved slip, unless it has another outbox entry."""
        row, _ = self._row(slip)
        if row is not None and row.queued:
            self.put(slip, replace(row.kept, unfinished=None))
            return
        for table in (SLIPS, PREFIXES):
            self._transaction.execute(table.delete().where(table.c.key == self._key(slip)))

    def starting_with(self, letters: str) -> list[tuple[str, Kept]]:
        """Return the slips that have a local name that starts with these whole groups."""
        return sorted(
            ((row.names[0], row.kept) for row in self._near(letters) if _starts(row, letters)),
            key=lambda one: one[0],
        )

    def each(self) -> list[tuple[str, Kept]]:
        """Return every saved slip, sorted by local name."""
        rows = [self._unpack(row) for page in self._transaction.pages(SLIPS) for row in page]
        return sorted(((row.names[0], row.kept) for row in rows), key=lambda one: one[0])

    def held_by(self, pharmacy: str) -> list[Kept]:
        """Return the slips that a pharmacy has claimed."""
        query = SLIPS.select().where(SLIPS.c.holder == self._holder(pharmacy))
        return [self._unpack(row).kept for row in self._transaction.execute(query).all()]

    def filled_for(self, patient: str) -> list[Kept]:
        """Return the slips that have had a refill date and this `refills.patient_key`."""
        return [row.kept for row in self._indexed(self._filled_for(patient))]

    def of_patient(self, patient: bytes) -> list[tuple[bytes, Kept]]:
        """Return the slips that name a patient's id on the ledger, each with its key in the table."""
        return [(row.key, self._unpack(row).kept) for row in self._transaction.rows_of(SLIPS, patient)]

    def merge(self, saved: Saved) -> None:
        """Import an earlier release's file. If the slip is already saved, keep both names and the newer state."""
        slip = saved.kept.slip()
        row, owner = self._row(slip)
        new = _Row((saved.name,), saved.kept, saved.changed_s)
        self._write(slip, new if row is None else _merged(row, new), owner)

    def _write(self, slip: View, row: _Row, patient: PatientRef | None) -> None:
        owned, holder = {"key": self._key(slip), "patient": patient}, row.kept.holder
        values = {"holder": holder and self._holder(holder), "slip": self._transaction.pack(patient, row)}
        self._transaction.upsert(SLIPS, {**owned, **values})
        prefixes = {self._prefix(name) for name in row.names}
        if row.kept.seen is not None and row.kept.seen.refill_ms:
            prefixes.add(self._filled_for(refills.patient_key(row.kept.seen)))
        self._transaction.upsert(PREFIXES, [{**owned, "prefix": prefix} for prefix in prefixes])

    def _row(self, slip: View) -> tuple[_Row | None, PatientRef | None]:
        found = self._transaction.execute(SLIPS.select().where(SLIPS.c.key == self._key(slip))).first()
        return (None, None) if found is None else (self._unpack(found), found.patient)

    def _near(self, letters: str) -> list[_Row]:
        """Return the slips that have a local name with the same first group."""
        return self._indexed(self._prefix(letters))

    def _indexed(self, lookup: bytes) -> list[_Row]:
        keys = sa.select(PREFIXES.c.key).where(PREFIXES.c.prefix == lookup)
        rows = self._transaction.execute(SLIPS.select().where(SLIPS.c.key.in_(keys))).all()
        return [self._unpack(row) for row in rows]

    def _free_name(self, slip: View) -> str:
        taken = {name for row in self._near(slip.code) for name in row.names}
        return next((name for name in local_names(slip) if name not in taken), slip.code)

    def _unpack(self, row: sa.Row[Any]) -> _Row:
        return self._transaction.unpack(row.slip, _Row)

    def _key(self, slip: View) -> bytes:
        return self._database.lookup("prescription.slip", slip.view.secret)

    def _prefix(self, name: str) -> bytes:
        return self._database.lookup("prescription.prefix", name.partition("-")[0])

    def _filled_for(self, patient: str) -> bytes:
        return self._database.lookup("prescription.filled_for", patient)

    def _holder(self, pharmacy: str) -> bytes:
        return self._database.lookup("prescription.holder", pharmacy)


def _starts(row: _Row, letters: str) -> bool:
    return any(name.startswith(letters) for name in row.names)


def _merged(one: _Row, other: _Row) -> _Row:
    older, newer = sorted((one, other), key=lambda row: (row.kept.number, row.changed_s))
    entries = (newer.kept.unfinished, *newer.queued, older.kept.unfinished, *older.queued)
    pending = tuple(dict.fromkeys(filter(None, entries)))
    kept = replace(
        newer.kept,
        code=(older if isinstance(older.kept.slip(), Slip) else newer).kept.code,
        seen=newer.kept.seen or older.kept.seen,
        unfinished=next(iter(pending), None),
    )
    # The name on the patient's paper comes first.
    names = sorted(
        {*one.names, *other.names}, key=lambda name: (kept.slip().view.code.startswith(name), name)
    )
    return _Row(tuple(names), kept, newer.changed_s, pending[1:])
