"""The queries of an institution's saved slips."""

from __future__ import annotations

from typing import Any

import msgspec
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.appkit import utc_now
from consilium.applications.prescription.database.schema import PREFIXES, SLIPS
from consilium.applications.prescription.formats.slip_files import Saved, SavedSlip, local_names
from consilium.applications.prescription.model import refills
from consilium.applications.prescription.model.slip import Slip, View
from consilium.database import DatabaseTransaction, PatientRef


class _Row(msgspec.Struct, frozen=True):
    """The value that is stored, encrypted, in a slip's row.

    Attributes:
        names: The slip's local names, of which the first is shown. The full code and the read-only code each give one.
        queued: Further outbox entries. An earlier release could have one in each of two files for the same slip.
        account: The patient's id, if it is known. An earlier release's row gets it when it is next saved.
    """

    names: tuple[str, ...]
    kept: SavedSlip
    changed_s: float
    queued: tuple[bytes, ...] = ()
    account: bytes | None = None


class SlipTables:
    """An institution's saved slips within one transaction. It implements `slip_store.SlipRecords`."""

    def __init__(self, transaction: DatabaseTransaction) -> None:
        self._transaction = transaction
        self._database = transaction.database

    def get(self, slip: View) -> Saved | None:
        """Return a saved slip, or None."""
        row, _ = self._load_row(slip)
        return None if row is None else Saved(row.names[0], row.kept, row.changed_s)

    def put(self, slip: View, stored_slip: SavedSlip, patient: bytes | None = None) -> str:
        """Save a slip and return its local name.

        It is encrypted under the patient's key if the patient's id is given now or was given earlier. An erased
        patient's slip stays valid, so it is saved while an operation on it is pending, without its summary or owner.
        """
        previous_row, patient_ref = self._load_row(slip)
        names, queued_entries = (
            ((), ()) if previous_row is None else (previous_row.names, previous_row.queued)
        )
        if not names or (isinstance(slip, Slip) and not any(map(slip.code.startswith, names))):
            names = (self._free_name(slip), *names)
        if stored_slip.unfinished is None and queued_entries:
            stored_slip, queued_entries = (
                replace(stored_slip, unfinished=queued_entries[0]),
                queued_entries[1:],
            )
        patient_ref = patient_ref if patient is None else self._database.patient_ref(patient)
        account = patient or (None if previous_row is None else previous_row.account)
        if not self._transaction.admits(SLIPS, patient_ref or PatientRef(self._key(slip))):
            self._transaction.refuse_children([self._key(slip)])
            self._delete_rows(slip, has_row=previous_row is not None)
            if stored_slip.unfinished is None:
                return names[0]
            stored_slip, account, patient_ref = replace(stored_slip, seen=None), None, None
        self._write(
            slip, _Row(names, stored_slip, utc_now().timestamp(), queued_entries, account), patient_ref
        )
        return names[0]

    def link(self, slip: View, patient: bytes) -> None:
        """Give a saved slip to a patient if it has none."""
        row, patient_ref = self._load_row(slip)
        if row is not None and patient_ref is None:
            self._write(slip, replace(row, account=patient), self._database.patient_ref(patient))

    def account_of(self, slip: View) -> bytes | None:
        """Return the id of a saved slip's patient, if it is known."""
        row, _ = self._load_row(slip)
        return None if row is None else row.account

    def delete(self, slip: View) -> None:
        """Delete a saved slip, unless it has another outbox entry."""
        row, _ = self._load_row(slip)
        if row is not None and row.queued:
            self.put(slip, replace(row.kept, unfinished=None))
            return
        self._delete_rows(slip, has_row=row is not None)

    def _delete_rows(self, slip: View, *, has_row: bool) -> None:
        for table in (SLIPS, PREFIXES):
            self._transaction.execute(table.delete().where(table.c.key == self._key(slip)))
        # An erased patient's slip is saved under the institution's key while an operation on it is pending.
        self._transaction.scrubs_log |= has_row

    def starting_with(self, name_prefix: str) -> list[tuple[str, SavedSlip]]:
        """Return the slips with a local name that starts with `name_prefix`, which must consist of whole character
        groups.
        """
        return sorted(
            (
                (row.names[0], row.kept)
                for row in self._with_same_prefix(name_prefix)
                if _has_name_prefix(row, name_prefix)
            ),
            key=lambda named_slip: named_slip[0],
        )

    def all_slips(self) -> list[tuple[str, SavedSlip]]:
        """Return every saved slip, sorted by local name."""
        rows = [self._unpack(row) for page in self._transaction.pages(SLIPS) for row in page]
        return sorted(((row.names[0], row.kept) for row in rows), key=lambda named_slip: named_slip[0])

    def held_by(self, pharmacy: str) -> list[SavedSlip]:
        """Return the slips that a pharmacy has claimed."""
        query = SLIPS.select().where(SLIPS.c.holder == self._holder_hash(pharmacy))
        return [self._unpack(row).kept for row in self._transaction.execute(query).all()]

    def held_page(self, pharmacy: str, after_key: bytes, limit: int) -> tuple[list[SavedSlip], bytes | None]:
        """Return a page of the slips that a pharmacy has claimed, and the next page's `after_key` if there is one."""
        query = SLIPS.select().where(SLIPS.c.holder == self._holder_hash(pharmacy), SLIPS.c.key > after_key)
        rows = self._transaction.execute(query.order_by(SLIPS.c.key).limit(limit + 1)).all()
        next_key = rows[limit - 1].key if len(rows) > limit else None
        return [self._unpack(row).kept for row in rows[:limit]], next_key

    def filled_for(self, patient: str) -> list[SavedSlip]:
        """Return one patient's saved prescriptions for which a refill date has been stored. `patient` is the normalised
        name from `refills.patient_key`.
        """
        return [row.kept for row in self._rows_by_prefix(self._patient_hash(patient))]

    def of_patient(self, patient: bytes) -> list[tuple[bytes, SavedSlip]]:
        """Return the slips that name a patient's id on the ledger, each with its key in the table."""
        return [(row.key, self._unpack(row).kept) for row in self._transaction.rows_of(SLIPS, patient)]

    def page_after(self, key: bytes, limit: int) -> list[tuple[bytes, PatientRef, SavedSlip]]:
        """Return the slips of known patients that follow a key in the table, each with its key and its patient."""
        query = SLIPS.select().where(SLIPS.c.key > key, SLIPS.c.patient.is_not(None))
        rows = self._transaction.execute(query.order_by(SLIPS.c.key).limit(limit)).all()
        return [(row.key, row.patient, self._unpack(row).kept) for row in rows]

    def page_with_accounts(self, key: bytes, limit: int) -> list[tuple[bytes, bytes | None, SavedSlip]]:
        """Return the same slips as `page_after`, each with its key and its patient's account if that is stored."""
        query = SLIPS.select().where(SLIPS.c.key > key, SLIPS.c.patient.is_not(None))
        rows = self._transaction.execute(query.order_by(SLIPS.c.key).limit(limit)).all()
        return [(row.key, (value := self._unpack(row)).account, value.kept) for row in rows]

    def merge(self, saved_slip: Saved) -> None:
        """Import an earlier release's file. If the slip is already saved, keep both names and the newer state."""
        slip = saved_slip.stored_slip.slip()
        row, patient_ref = self._load_row(slip)
        imported_row = _Row((saved_slip.name,), saved_slip.stored_slip, saved_slip.changed_s)
        self._write(slip, imported_row if row is None else _merged(row, imported_row), patient_ref)

    def _write(self, slip: View, row: _Row, patient_ref: PatientRef | None) -> None:
        key_columns, holder = {"key": self._key(slip), "patient": patient_ref}, row.kept.holder
        values = {
            "holder": holder and self._holder_hash(holder),
            "slip": self._transaction.pack(patient_ref, row),
        }
        self._transaction.upsert(SLIPS, {**key_columns, **values})
        prefixes = {self._prefix_hash(name) for name in row.names}
        if row.kept.seen is not None and row.kept.seen.refill_ms:
            prefixes.add(self._patient_hash(refills.patient_key(row.kept.seen)))
        # A prefix that an earlier version of the slip had must follow it to its patient.
        self._transaction.execute(
            PREFIXES.update().where(PREFIXES.c.key == key_columns["key"]).values(patient=patient_ref)
        )
        self._transaction.upsert(PREFIXES, [{**key_columns, "prefix": prefix} for prefix in prefixes])

    def _load_row(self, slip: View) -> tuple[_Row | None, PatientRef | None]:
        database_row = self._transaction.execute(SLIPS.select().where(SLIPS.c.key == self._key(slip))).first()
        return (None, None) if database_row is None else (self._unpack(database_row), database_row.patient)

    def _with_same_prefix(self, local_name: str) -> list[_Row]:
        """Return the slips with a local name that starts with the same character group as `local_name`."""
        return self._rows_by_prefix(self._prefix_hash(local_name))

    def _rows_by_prefix(self, prefix_hash: bytes) -> list[_Row]:
        keys = sa.select(PREFIXES.c.key).where(PREFIXES.c.prefix == prefix_hash)
        rows = self._transaction.execute(SLIPS.select().where(SLIPS.c.key.in_(keys))).all()
        return [self._unpack(row) for row in rows]

    def _free_name(self, slip: View) -> str:
        used_names = {name for row in self._with_same_prefix(slip.code) for name in row.names}
        return next((name for name in local_names(slip) if name not in used_names), slip.code)

    def _unpack(self, row: sa.Row[Any]) -> _Row:
        return self._transaction.unpack(row.slip, _Row)

    def _key(self, slip: View) -> bytes:
        return self._database.lookup("prescription.slip", slip.view.secret)

    def _prefix_hash(self, local_name: str) -> bytes:
        return self._database.lookup("prescription.prefix", local_name.partition("-")[0])

    def _patient_hash(self, patient_key: str) -> bytes:
        return self._database.lookup("prescription.filled_for", patient_key)

    def _holder_hash(self, pharmacy_hex: str) -> bytes:
        return self._database.lookup("prescription.holder", pharmacy_hex)


def _has_name_prefix(row: _Row, name_prefix: str) -> bool:
    return any(name.startswith(name_prefix) for name in row.names)


def _merged(first_row: _Row, second_row: _Row) -> _Row:
    older_row, newer_row = sorted((first_row, second_row), key=lambda row: (row.kept.number, row.changed_s))
    outbox_entries = (
        newer_row.kept.unfinished,
        *newer_row.queued,
        older_row.kept.unfinished,
        *older_row.queued,
    )
    pending_entries = tuple(dict.fromkeys(filter(None, outbox_entries)))
    merged_slip = replace(
        newer_row.kept,
        code=(older_row if isinstance(older_row.kept.slip(), Slip) else newer_row).kept.code,
        seen=newer_row.kept.seen or older_row.kept.seen,
        unfinished=next(iter(pending_entries), None),
    )
    # The name on the patient's paper comes first.
    names = sorted(
        {*first_row.names, *second_row.names},
        key=lambda name: (merged_slip.slip().view.code.startswith(name), name),
    )
    return _Row(tuple(names), merged_slip, newer_row.changed_s, pending_entries[1:])
