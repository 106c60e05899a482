"""Each practitioner's patients: the list of this shift for a handover, and the last visit to each chart."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import Database
from consilium.gateway.workflows.staff.draft_store import DraftStore, Limits, save_item

KIND: Final = "attended"
LIMITS: Final = Limits(life_s=16 * 3_600, bytes_max=1_024, own_max=200, items_max=50_000)
VISIT_KIND: Final = "chart visit"
VISIT_LIFE_MS: Final = 400 * DAY_MS
VISIT_PAUSE_MS_MAX: Final = 30 * 60_000
"""A reader who returns to a chart within this time continues the same visit, and still sees what was new."""


class Attended(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient seen in this shift: hexadecimal id, name, and the purpose of access (empty for treatment)."""

    id: Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
    name: Annotated[str, Meta(max_length=200)]
    purpose: Annotated[str, Meta(pattern="^[A-Z]{0,16}$")] = ""


class _Visits(msgspec.Struct, frozen=True):
    previous_ms: int | None
    latest_ms: int


def record_visit(database: Database, practitioner: bytes, patient_id: str, now_ms: int) -> int | None:
    """Store that a practitioner has opened a chart, and return the time of their previous visit. This blocks.

    Call `Patients.attend` first, because its limit also bounds the number of stored visits.
    """
    stored = DraftStore(database, VISIT_KIND, LIMITS).find(practitioner, patient_id)
    previous_ms = None
    if stored is not None:
        visits = msgspec.json.decode(stored, type=_Visits)
        is_same_visit = visits.previous_ms is not None and now_ms - visits.latest_ms <= VISIT_PAUSE_MS_MAX
        previous_ms = visits.previous_ms if is_same_visit else visits.latest_ms
    content = msgspec.json.encode(_Visits(previous_ms, now_ms))
    with database.write() as transaction:
        save_item(transaction, VISIT_KIND, practitioner, patient_id, content, now_ms + VISIT_LIFE_MS)
    return previous_ms


class Patients:
    """The store of per-shift patient lists. All methods do blocking I/O."""

    def __init__(self, draft_store: DraftStore) -> None:
        self._draft_store = draft_store

    def attend(self, practitioner: bytes, patient: Attended) -> None:
        """Add a patient to a practitioner's list. Raises Refused `staffroom.full`."""
        self._draft_store.put(practitioner, patient.id, msgspec.json.encode(patient))

    def of(self, practitioner: bytes) -> list[Attended]:
        """Return a practitioner's patients, sorted by name."""
        patients = [
            msgspec.json.decode(raw, type=Attended) for raw in self._draft_store.of(practitioner).values()
        ]
        return sorted(patients, key=lambda patient: (patient.name, patient.id))
