"""Shift handovers: one note per patient, sent to a colleague who confirms receipt.

Handovers are not medical records. They stay within the institution and expire after days, so anything permanent
belongs in the chart.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consilium.client.session import new_id
from consilium.gateway.staff.draft_store import DraftStore, Limits
from consilium.ledger.errors import Refused

FOLDER: Final = "handovers"
LIMITS: Final = Limits(life_s=3 * 86_400, bytes_max=256 * 1024, own_max=64, files_max=5_000)

Id = Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]


class Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A handover note about one patient. `name` is the patient's name from the chart."""

    patient: Id
    name: Annotated[str, Meta(max_length=200)]
    text: Annotated[str, Meta(min_length=1, max_length=2_000)]


class Asked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to hand patients over to a colleague."""

    to: Id
    lines: Annotated[list[Line], Meta(min_length=1, max_length=64)]


class Handover(msgspec.Struct, frozen=True):
    """A stored handover. `confirmed_ms` is None until the recipient confirms it."""

    id: str
    giver: str
    taker: str
    given_ms: int
    confirmed_ms: int | None
    lines: list[Line]


class Handovers:
    """The handover store. Calls block on disk I/O."""

    def __init__(self, shelf: DraftStore) -> None:
        self._shelf = shelf

    def give(self, giver: bytes, asked: Asked, now_ms: int) -> Handover:
        """Store a handover. Resending an identical unconfirmed one returns the original.

        Raises Refused `staffroom.full`.
        """
        said = (giver.hex(), asked.to, None, asked.lines)
        with self._shelf.turn:
            for one in self.of(giver):
                if (one.giver, one.taker, one.confirmed_ms, one.lines) == said:
                    return one
            made = Handover(new_id().hex(), giver.hex(), asked.to, now_ms, None, asked.lines)
            self._keep(made)
        return made

    def confirm(self, taker: bytes, identifier: str, now_ms: int) -> Handover:
        """Record that the recipient has read a handover. Raises Refused `gateway.not_found`."""
        with self._shelf.turn:
            found = next((one for one in self.of(taker) if one.id == identifier), None)
            if found is None or found.taker != taker.hex():
                raise Refused("gateway.not_found", "this handover was not sent to you, or has expired")
            if found.confirmed_ms is not None:
                return found
            confirmed = msgspec.structs.replace(found, confirmed_ms=now_ms)
            self._keep(confirmed)
        return confirmed

    def of(self, person: bytes) -> list[Handover]:
        """Return the handovers that a person sent or received, newest first."""
        names = [one for one in self._shelf.names() if person.hex() in one[:2]]
        found = [raw for raw in map(self._shelf.find, names) if raw is not None]
        handovers = [msgspec.json.decode(raw, type=Handover) for raw in found]
        return sorted(handovers, key=lambda one: (one.given_ms, one.id), reverse=True)

    def _keep(self, one: Handover) -> None:
        self._shelf.put((one.giver, one.taker, one.id), msgspec.json.encode(one))
