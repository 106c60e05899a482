"""Whom somebody had to do with in this shift: the list that they hand over from, at any computer of the institution."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consilium.gateway.staff.draft_store import Limits, Shelf

FOLDER: Final = "attended"
LIMITS: Final = Limits(life_s=16 * 3_600, bytes_max=1_024, own_max=200, files_max=50_000)


class Attended(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient (hexadecimal), what they were called in the chart, and for which purpose it was opened: empty for
    treatment."""

    id: Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
    name: Annotated[str, Meta(max_length=200)]
    purpose: Annotated[str, Meta(pattern="^[A-Z]{0,16}$")] = ""


class Patients:
    """Calls block for the disk."""

    def __init__(self, shelf: Shelf) -> None:
        self._shelf = shelf

    def attend(self, practitioner: bytes, patient: Attended) -> None:
        """Raises Refused `staffroom.full`."""
        self._shelf.put((practitioner.hex(), patient.id), msgspec.json.encode(patient))

    def of(self, practitioner: bytes) -> list[Attended]:
        """By name."""
        own = [names for names in self._shelf.names() if names[0] == practitioner.hex()]
        found = [raw for raw in map(self._shelf.find, own) if raw is not None]
        patients = [msgspec.json.decode(raw, type=Attended) for raw in found]
        return sorted(patients, key=lambda one: (one.name, one.id))
