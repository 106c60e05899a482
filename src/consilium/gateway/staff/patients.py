"""Each practitioner's list of patients seen in the current shift, from which they prepare a handover."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consilium.gateway.staff.draft_store import DraftStore, Limits

KIND: Final = "attended"
LIMITS: Final = Limits(life_s=16 * 3_600, bytes_max=1_024, own_max=200, items_max=50_000)


class Attended(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient seen in this shift: hexadecimal id, name, and the purpose of access (empty for treatment)."""

    id: Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
    name: Annotated[str, Meta(max_length=200)]
    purpose: Annotated[str, Meta(pattern="^[A-Z]{0,16}$")] = ""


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
