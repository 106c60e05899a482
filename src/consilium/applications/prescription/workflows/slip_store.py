"""Store saved slips: an institution keeps them in its database, and any other user in a folder.

A patient saves the full slip, which can sign. An institution saves only the read-only view. A saved slip also holds the
outbox entry of an unconfirmed operation until it is resolved.

The database is encrypted. A folder (`--slips FOLDER`) outside the node's folder is not, so it needs the same protection
as a patient record.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

from msgspec.structs import replace

from consilium.appkit import LazyStore, StoreLocation, read_bounded
from consilium.applications.prescription.client import Unfinished
from consilium.applications.prescription.client.order_marks import Review
from consilium.applications.prescription.errors import BAD_CODE
from consilium.applications.prescription.formats import display
from consilium.applications.prescription.formats.slip_files import (
    FILE_BYTES_MAX,
    SUFFIX,
    Saved,
    SavedSlip,
    SlipFiles,
    local_names,
    read_saved,
)
from consilium.applications.prescription.model import lost_slips, refills, slip as slips
from consilium.applications.prescription.model.document import Prescription, account_of
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.model.lost_slips import LostSlip
from consilium.applications.prescription.model.slip import View
from consilium.client import Outcome, named_file
from consilium.formats import secret_codes
from consilium.ledger.api import Refused, codec

if TYPE_CHECKING:
    from consilium.database import Database, DatabaseTransaction

SCHEMA_MODULE: Final = "consilium.applications.prescription.database.schema"
PHOTO_CHARS_MAX: Final = 100_000
UNDISPENSED_MAX: Final = 32
"""The maximum number of a patient's slips that a check for duplicates looks up on the ledger."""

_NAME_PREFIX: Final = re.compile(r"[0-9A-Za-z]{4}(?:-[0-9A-Za-z]{4}){0,5}")
_LOOKALIKES: Final = str.maketrans("OIL", "011")


class SlipRecords(Protocol):
    """The storage of saved slips: `SlipFiles` or `SlipTables`."""

    def get(self, slip: View) -> Saved | None:
        """Return a saved slip, or None."""

    def put(self, slip: View, stored_slip: SavedSlip, patient: bytes | None = None) -> str:
        """Save a slip, and return its local name. `patient` is the patient's id on the ledger, if it is known."""

    def account_of(self, slip: View) -> bytes | None:
        """Return the id of a saved slip's patient, if it is known."""

    def delete(self, slip: View) -> None:
        """Delete a saved slip."""

    def starting_with(self, name_prefix: str) -> list[tuple[str, SavedSlip]]:
        """Return the slips whose local names start with `name_prefix`, which consists of whole character groups."""

    def all_slips(self) -> list[tuple[str, SavedSlip]]:
        """Return every saved slip, sorted by local name."""

    def held_by(self, pharmacy: str) -> list[SavedSlip]:
        """Return the slips that the pharmacy with this hexadecimal id has claimed."""

    def filled_for(self, patient: str) -> list[SavedSlip]:
        """Return the slips that have a refill date and this `refills.patient_key`. The result may include other
        patients' slips.
        """


class SlipStore:
    """The saved slips in an open database or at a location. A location outside a node's folder is a folder of files.

    All methods raise Refused `database.*` if the database fails, and `cli.bad_value` if a file is malformed.
    """

    def __init__(self, location: Database | StoreLocation) -> None:
        self._path = location.path if isinstance(location, StoreLocation) else None
        self._patient: bytes | None = None
        self.location: Final = location
        self._storage: SlipFiles | LazyStore
        if isinstance(location, StoreLocation) and not location.is_in_node_folder:
            self._storage = SlipFiles(location.path)
        else:
            self._storage = LazyStore(location, SCHEMA_MODULE, self._path)

    def for_patient(self, account: bytes | None) -> SlipStore:
        """Return the same store, in which the slips that the caller saves belong to this account."""
        store = copy.copy(self)
        store._patient = account
        return store

    async def find(self, slip_reference: str) -> View:
        """Resolve a code, a link, a file that contains either, or the first characters of a saved slip.

        Raises Refused `prescription.bad_code`, `cli.ambiguous`, `config.*`.
        """
        if slip_reference.startswith(lost_slips.PREFIX):
            for lost_slip in await self.lost_slips():
                if lost_slip.reference == slip_reference:
                    return lost_slip

        def find(records: SlipRecords) -> View:
            try:
                slip = slips.read(slip_reference)
            except Refused as refusal:
                slip = self._resolve_name(records, slip_reference, refusal)
            saved_slip = records.get(slip)
            slip.seen = max(slip.seen, saved_slip.stored_slip.number if saved_slip else 0)
            return slip

        return await self._run(find)

    async def all_slips(self) -> list[tuple[str, SavedSlip]]:
        """Return every saved slip with its local name."""
        return await self._run(lambda records: records.all_slips())

    async def lost_slips(self) -> list[LostSlip]:
        """Return a stand-in for each slip that the institution has issued and that a restore has lost."""
        if isinstance(self._storage, SlipFiles):
            return []
        operations = await self._storage.lost_operations("prescription.issue")
        saved_slips = [stored_slip.slip() for _, stored_slip in await self.all_slips()] if operations else []
        return [lost_slip for _, lost_slip in lost_slips.among(operations, saved_slips)]

    async def wait_until_backed_up(self) -> None:
        """Wait a bounded time until the institution's backup target has the saved slips."""
        if isinstance(self._storage, LazyStore):
            await self._storage.wait_until_backed_up()

    async def held_by(self, pharmacy: bytes) -> list[SavedSlip]:
        """Return the slips that a pharmacy had claimed when they were last seen."""
        return await self._run(lambda records: records.held_by(pharmacy.hex()))

    async def accounts_of(self, stored_slips: Iterable[SavedSlip]) -> list[bytes | None]:
        """Return the id of each slip's patient, or None where it is unknown."""
        return await self._run(
            lambda records: [records.account_of(stored_slip.slip()) for stored_slip in stored_slips]
        )

    async def account_with_number(self, prescription: Prescription) -> bytes | None:
        """Return the account of the institution's patient whose record number a prescription has, if it is known."""
        if isinstance(self._storage, SlipFiles) or not prescription.patient:
            return None
        return await self._storage.account_with_number(prescription.patient)

    async def account_if_same_name(self, slip: View, prescription: Prescription) -> bytes | None:
        """Return the id of a saved slip's patient if it is known, and the prescription has that patient's name."""
        summary, name_words = await self.last_summary(slip), _words(display.patient_of(prescription))
        if summary is None or not name_words or _words(summary.patient) != name_words:
            return None
        return await self._run(lambda records: records.account_of(slip))

    def review(self, reason: str | None, siblings: tuple[bytes, ...] = ()) -> Review:
        """Return the input for a check for duplicates that uses this store's slips and patients' secrets."""
        patient_secrets = None if isinstance(self._storage, SlipFiles) else self._storage.patient_secrets
        return Review(reason, siblings, self.undispensed_for, patient_secrets)

    async def undispensed_for(self, prescription: Prescription) -> list[View]:
        """Return the newest saved slips whose patient has the same name as the prescription's, and that were
        undispensed when last seen.
        """
        name_words = _words(display.patient_of(prescription))

        def find(records: SlipRecords) -> list[View]:
            dated_slips = [
                (stored_slip.seen.seen_ms, stored_slip)
                for _, stored_slip in records.all_slips()
                if stored_slip.seen
                and not stored_slip.seen.was_given
                and _words(stored_slip.seen.patient) == name_words
            ]
            dated_slips.sort(key=lambda pair: pair[0], reverse=True)
            return [stored_slip.slip() for _, stored_slip in dated_slips[:UNDISPENSED_MAX]]

        return await self._run(find)

    async def early_refills(self, slip: View, summary: Seen) -> tuple[str, ...]:
        """Return a warning for each other saved slip that still supplies this medication to the same patient."""
        if not (patient_key := refills.patient_key(summary)):
            return ()
        stored_slips = await self._run(lambda records: records.filled_for(patient_key))
        return refills.warnings(
            summary,
            [
                stored_slip.seen
                for stored_slip in stored_slips
                if stored_slip.seen and stored_slip.slip().view != slip.view
            ],
        )

    async def last_summary(self, slip: View) -> Seen | None:
        """Return a slip's last saved summary, or None."""
        saved_slip = await self._get(slip)
        return None if saved_slip is None else saved_slip.stored_slip.seen

    async def operation_count_at(self, slip: View, time_s: float) -> int:
        """Return the slip's saved operation count as of `time_s`, or 0 if it is not saved or has changed since."""
        saved_slip = await self._get(slip)
        return 0 if saved_slip is None or saved_slip.changed_s >= time_s else saved_slip.stored_slip.number

    async def unfinished(self, slip: View) -> Unfinished | None:
        """Return the slip's pending outbox entry, or None."""
        saved_slip = await self._get(slip)
        if saved_slip is None or saved_slip.stored_slip.unfinished is None:
            return None
        return codec.decode(saved_slip.stored_slip.unfinished, Unfinished, FILE_BYTES_MAX)

    async def save_summary(
        self,
        slip: View,
        summary: Seen | None = None,
        *,
        save_full_slip: bool = False,
        patient_identifiers: Iterable[str] = (),
    ) -> str:
        """Save a slip's summary and its read-only view, or the full slip with `save_full_slip`. Return its local name.

        If one of `patient_identifiers` is an id on the ledger, that patient's erasure deletes the slip from the
        institution's database.
        """
        if isinstance(slip, LostSlip):
            return slip.reference
        patient_id = account_of(patient_identifiers) or self._patient

        def write_slip(records: SlipRecords) -> str:
            stored_slip = _stored_or_new(records, slip)
            if save_full_slip and not isinstance(stored_slip.slip(), slips.Slip):
                stored_slip = replace(stored_slip, code=slip.code)
            return records.put(slip, replace(stored_slip, seen=summary or stored_slip.seen), patient_id)

        return await self._run(write_slip, write=True)

    @property
    def is_in_database(self) -> bool:
        """Whether the slips are in a database, and not in a folder such as a patient's own."""
        return not isinstance(self._storage, SlipFiles)

    @property
    def database_store(self) -> LazyStore | None:
        """The application's store in the institution's database, or None if the slips are in a folder."""
        return self._storage if isinstance(self._storage, LazyStore) else None

    async def discard(self, slip: View) -> str:
        """Delete a saved slip that has neither a summary nor a pending operation, and return a local name for it."""

        def discard(records: SlipRecords) -> str:
            saved_slip = records.get(slip)
            if (
                saved_slip is not None
                and saved_slip.stored_slip.seen is None
                and saved_slip.stored_slip.unfinished is None
            ):
                records.delete(slip)
            return next(iter(local_names(slip))) if saved_slip is None else saved_slip.name

        return await self._run(discard, write=True)

    async def save(self, unfinished: Unfinished) -> None:
        """Store an outbox entry with its slip."""
        slip, encoded_entry = unfinished.slip(), codec.encode(unfinished)
        await self._run(
            lambda records: records.put(
                slip, replace(_stored_or_new(records, slip), unfinished=encoded_entry), self._patient
            ),
            write=True,
        )

    async def settle(self, unfinished: Unfinished, outcome: Outcome) -> None:
        """Remove an outbox entry. If its transaction had no effect, delete a saved slip that holds nothing else."""
        slip = unfinished.slip()

        def settle(records: SlipRecords) -> None:
            stored_slip = _stored_or_new(records, slip)
            if stored_slip.unfinished != codec.encode(unfinished):
                return
            if outcome != "committed" and stored_slip.seen is None and stored_slip.code == slip.view.code:
                records.delete(slip)
            else:
                records.put(slip, replace(stored_slip, unfinished=None))

        await self._run(settle, write=True)

    async def _get(self, slip: View) -> Saved | None:
        return await self._run(lambda records: records.get(slip))

    async def _run[T](self, work: Callable[[SlipRecords], T], *, write: bool = False) -> T:
        if isinstance(self._storage, SlipFiles):
            return work(self._storage)

        def in_tables(transaction: DatabaseTransaction) -> T:
            from consilium.applications.prescription.database.tables import SlipTables

            return work(SlipTables(transaction))

        return await self._storage.run(in_tables, write=write)

    def _resolve_name(self, records: SlipRecords, slip_reference: str, parse_error: Refused) -> View:
        """Return the slip in the file that `slip_reference` names, or the saved slip whose name starts with it."""
        file = named_file(slip_reference)
        name_prefix = (self._local_name(slip_reference) or slip_reference).strip()
        matching_slips = (
            records.starting_with(name_prefix.upper().translate(_LOOKALIKES))
            if _NAME_PREFIX.fullmatch(name_prefix)
            else None
        )
        if file is not None:
            return _read_from_file(file)
        if matching_slips is None:
            raise parse_error from None
        if len(matching_slips) > 1:
            raise Refused(
                "cli.ambiguous", f"{slip_reference}: {', '.join(name for name, _ in matching_slips[:5])}"
            ) from None
        if not matching_slips:
            storage_name = (
                self._path if isinstance(self._storage, SlipFiles) else "the institution's database"
            )
            raise BAD_CODE(
                f"{parse_error.detail}; and no slip in {storage_name} starts with these characters"
            ) from None
        return matching_slips[0][1].slip()

    def _local_name(self, slip_reference: str) -> str | None:
        """Return the name in a path such as `slips/NAME.slip`, which refers to a saved slip even if no such file
        exists.
        """
        path = Path(slip_reference)
        return path.stem if path.suffix == SUFFIX and path.parent == self._path else None


def _words(name: str) -> list[str]:
    return sorted(re.findall(r"\w+", name.casefold()))


def _stored_or_new(records: SlipRecords, slip: View) -> SavedSlip:
    """Return a slip's saved entry, or a new entry with only its view. Either has the slip's current operation count."""
    saved_slip = records.get(slip)
    return replace(saved_slip.stored_slip if saved_slip else SavedSlip(code=slip.view.code), number=slip.seen)


def _read_from_file(path: Path) -> View:
    """Read a slip from a saved slip file, or from any text that contains its code or link, such as OCR output."""
    if path.suffix == SUFFIX:
        return read_saved(path).stored_slip.slip()
    text = read_bounded(path, FILE_BYTES_MAX).decode("utf-8", "replace")[:PHOTO_CHARS_MAX]
    refusals = []
    for possible_code in secret_codes.in_text(text):
        try:
            return slips.read(possible_code)
        except Refused as refusal:
            refusals.append(refusal)
    if refusals:
        raise refusals[0]
    raise BAD_CODE(f"{path}: the file contains no slip code")
