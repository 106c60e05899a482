"""Saved slips: an institution's in its database, and anybody else's in a folder.

A patient saves the full slip, which can sign. An institution saves only the read-only view. A saved slip also holds the
outbox entry of an unconfirmed operation until it is resolved.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from msgspec.structs import replace

from consilium.appkit import LazyStore, StoreLocation, read_bounded
from consilium.applications.prescription.client import Unfinished
from consilium.applications.prescription.errors import BAD_CODE
from consilium.applications.prescription.formats import display
from consilium.applications.prescription.formats.slip_files import (
    FILE_BYTES_MAX,
    SUFFIX,
    Kept,
    Saved,
    SlipFiles,
    local_names,
    read_saved,
)
from consilium.applications.prescription.model import refills, slip as slips
from consilium.applications.prescription.model.document import Prescription, account_of
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.model.slip import View
from consilium.client import Outcome, named_file
from consilium.formats import secret_codes
from consilium.ledger.api import Refused, codec

if TYPE_CHECKING:
    from consilium.database import Database, DatabaseTransaction

SCHEMA_MODULE: Final = "consilium.applications.prescription.database.schema"
PHOTO_CHARS_MAX: Final = 100_000
UNDISPENSED_MAX: Final = 32
"""The most slips of one patient that a check for duplicates looks up on the ledger."""

_SHORT: Final = re.compile(r"[0-9A-Za-z]{4}(?:-[0-9A-Za-z]{4}){0,5}")
_ALIKE: Final = str.maketrans("OIL", "011")

_T = TypeVar("_T")


class SlipRecords(Protocol):
    """The storage of saved slips: `SlipFiles` or `SlipTables`."""

    def get(self, slip: View) -> Saved | None:
        """Return a saved slip, or None."""

    def put(self, slip: View, kept: Kept, patient: bytes | None = None) -> str:
        """Save a slip, and return its local name. `patient` is the patient's id on the ledger, if it is known."""

    def delete(self, slip: View) -> None:
        """Delete a saved slip."""

    def starting_with(self, letters: str) -> list[tuple[str, Kept]]:
        """Return the slips whose local names start with these whole groups."""

    def each(self) -> list[tuple[str, Kept]]:
        """Return every saved slip, sorted by local name."""

    def held_by(self, pharmacy: str) -> list[Kept]:
        """Return the slips that the pharmacy with this hexadecimal id has claimed."""

    def filled_for(self, patient: str) -> list[Kept]:
        """Return at least the slips that have a refill date and this `refills.patient_key`."""


class SlipStore:
    """The saved slips in an open database or at a location. A location outside a node's folder is a folder of files.

    All methods raise Refused `database.*` if the database fails, and `cli.bad_value` if a file is malformed.
    """

    def __init__(self, place: Database | StoreLocation) -> None:
        self._path = place.path if isinstance(place, StoreLocation) else None
        self._storage: SlipFiles | LazyStore
        if isinstance(place, StoreLocation) and not place.is_in_node_folder:
            self._storage = SlipFiles(place.path)
        else:
            self._storage = LazyStore(place, SCHEMA_MODULE, self._path)

    async def find(self, text: str) -> View:
        """Resolve a code, a link, a file that contains either, or the first characters of a saved slip.

        Raises Refused `prescription.bad_code`, `cli.ambiguous`, `config.*`.
        """

        def find(records: SlipRecords) -> View:
            try:
                slip = slips.read(text)
            except Refused as refusal:
                slip = self._named(records, text, refusal)
            saved = records.get(slip)
            slip.seen = max(slip.seen, saved.kept.number if saved else 0)
            return slip

        return await self._run(find)

    async def each(self) -> list[tuple[str, Kept]]:
        """Return every saved slip with its local name."""
        return await self._run(lambda records: records.each())

    async def held_by(self, pharmacy: bytes) -> list[Kept]:
        """Return the slips that a pharmacy had claimed when they were last seen."""
        return await self._run(lambda records: records.held_by(pharmacy.hex()))

    async def undispensed_for(self, prescription: Prescription) -> list[View]:
        """Return the newest slips for a patient of the same name, of which nothing was dispensed when last seen."""
        words = _words(display.patient_of(prescription))

        def find(records: SlipRecords) -> list[View]:
            found = [
                (kept.seen.seen_ms, kept)
                for _, kept in records.each()
                if kept.seen and not kept.seen.was_given and _words(kept.seen.patient) == words
            ]
            found.sort(key=lambda pair: pair[0], reverse=True)
            return [kept.slip() for _, kept in found[:UNDISPENSED_MAX]]

        return await self._run(find)

    async def early_refills(self, slip: View, seen: Seen) -> tuple[str, ...]:
        """Return a warning for each other saved slip that still supplies this medication to the same patient."""
        if not (patient := refills.patient_key(seen)):
            return ()
        found = await self._run(lambda records: records.filled_for(patient))
        return refills.warnings(
            seen, [one.seen for one in found if one.seen and one.slip().view != slip.view]
        )

    async def seen(self, slip: View) -> Seen | None:
        """Return a slip's last saved summary, or None."""
        saved = await self._get(slip)
        return None if saved is None else saved.kept.seen

    async def known(self, slip: View, time_s: float) -> int:
        """Return the slip's saved operation count as of `time_s`, or 0 if it is not saved or has changed since."""
        saved = await self._get(slip)
        return 0 if saved is None or saved.changed_s >= time_s else saved.kept.number

    async def unfinished(self, slip: View) -> Unfinished | None:
        """Return the slip's pending outbox entry, or None."""
        saved = await self._get(slip)
        if saved is None or saved.kept.unfinished is None:
            return None
        return codec.decode(saved.kept.unfinished, Unfinished, FILE_BYTES_MAX)

    async def keep(
        self, slip: View, seen: Seen | None = None, *, whole: bool = False, patient: Iterable[str] = ()
    ) -> str:
        """Save a slip's summary and its view, or the full slip if `whole`. Return its local name.

        `patient` holds the prescription's names for its patient. If one is an id on the ledger, that patient's
        erasure deletes the slip from the institution's database.
        """
        patient_id = account_of(patient)

        def keep(records: SlipRecords) -> str:
            kept = _kept(records, slip)
            if whole and not isinstance(kept.slip(), slips.Slip):
                kept = replace(kept, code=slip.code)
            return records.put(slip, replace(kept, seen=seen or kept.seen), patient_id)

        return await self._run(keep, write=True)

    @property
    def is_in_database(self) -> bool:
        """Whether the slips are in a database, and not in a folder such as a patient's own."""
        return not isinstance(self._storage, SlipFiles)

    async def discard(self, slip: View) -> str:
        """Delete a slip that was saved only for an operation that has finished, and return a name for it."""

        def discard(records: SlipRecords) -> str:
            saved = records.get(slip)
            if saved is not None and saved.kept.seen is None and saved.kept.unfinished is None:
                records.delete(slip)
            return next(iter(local_names(slip))) if saved is None else saved.name

        return await self._run(discard, write=True)

    async def save(self, unfinished: Unfinished) -> None:
        """Store an outbox entry with its slip."""
        slip, entry = unfinished.slip(), codec.encode(unfinished)
        await self._run(
            lambda records: records.put(slip, replace(_kept(records, slip), unfinished=entry)), write=True
        )

    async def settle(self, unfinished: Unfinished, outcome: Outcome) -> None:
        """Remove an outbox entry. If its transaction had no effect, delete a saved slip that holds nothing else."""
        slip = unfinished.slip()

        def settle(records: SlipRecords) -> None:
            kept = _kept(records, slip)
            if kept.unfinished != codec.encode(unfinished):
                return
            if outcome != "committed" and kept.seen is None and kept.code == slip.view.code:
                records.delete(slip)
            else:
                records.put(slip, replace(kept, unfinished=None))

        await self._run(settle, write=True)

    async def _get(self, slip: View) -> Saved | None:
        return await self._run(lambda records: records.get(slip))

    async def _run(self, work: Callable[[SlipRecords], _T], *, write: bool = False) -> _T:
        if isinstance(self._storage, SlipFiles):
            return work(self._storage)

        def in_tables(transaction: DatabaseTransaction) -> _T:
            from consilium.applications.prescription.database.tables import SlipTables

            return work(SlipTables(transaction))

        return await self._storage.run(in_tables, write=write)

    def _named(self, records: SlipRecords, text: str, not_a_code: Refused) -> View:
        """Return the slip in the file that `text` names, or the saved slip whose name starts with it."""
        file = named_file(text)
        letters = (self._local_name(text) or text).strip()
        found = (
            records.starting_with(letters.upper().translate(_ALIKE)) if _SHORT.fullmatch(letters) else None
        )
        if file is not None:
            return _in_file(file)
        if found is None:
            raise not_a_code from None
        if len(found) > 1:
            raise Refused("cli.ambiguous", f"{text}: {', '.join(name for name, _ in found[:5])}") from None
        if not found:
            where = self._path if isinstance(self._storage, SlipFiles) else "the institution's database"
            raise BAD_CODE(
                f"{not_a_code.detail}; and no slip in {where} starts with these characters"
            ) from None
        return found[0][1].slip()

    def _local_name(self, text: str) -> str | None:
        """Return the name in a path such as `slips/NAME.slip`, which stands for a saved slip even without a file."""
        path = Path(text)
        return path.stem if path.suffix == SUFFIX and path.parent == self._path else None


def _words(name: str) -> list[str]:
    return sorted(re.findall(r"\w+", name.casefold()))


def _kept(records: SlipRecords, slip: View) -> Kept:
    """Return what is saved of a slip, or else its view, with the slip's current operation count."""
    saved = records.get(slip)
    return replace(saved.kept if saved else Kept(code=slip.view.code), number=slip.seen)


def _in_file(path: Path) -> View:
    """Read a slip from a saved slip file, or from any text that contains its code or link, such as OCR output."""
    if path.suffix == SUFFIX:
        return read_saved(path).kept.slip()
    text = read_bounded(path, FILE_BYTES_MAX).decode("utf-8", "replace")[:PHOTO_CHARS_MAX]
    refusals = []
    for candidate in secret_codes.in_text(text):
        try:
            return slips.read(candidate)
        except Refused as refusal:
            refusals.append(refusal)
    if refusals:
        raise refusals[0]
    raise BAD_CODE(f"{path}: it contains no code")
