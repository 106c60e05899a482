"""Shift handovers: one note per patient, sent to a colleague who confirms receipt.

Handovers are not medical records. They stay within the institution and expire after days, so anything permanent
belongs in the chart.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
import sqlalchemy as sa
from msgspec import Meta

from consilium.client.session import new_id
from consilium.database import Database, DatabaseTransaction
from consilium.gateway.shared.state import rows
from consilium.gateway.workflows.staff.schema import HANDOVER_LINES, HANDOVERS, SCHEMA
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

LIFETIME_MS: Final = 3 * 86_400_000
HANDOVERS_PER_GIVER_MAX: Final = 64
HANDOVERS_MAX: Final = 5_000

Id = Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]


class Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A handover note about one patient. `name` is the patient's name from the chart."""

    patient: Id
    name: Annotated[str, Meta(max_length=200)]
    text: Annotated[str, Meta(min_length=1, max_length=2_000)]


class HandoverRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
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
    """The handover store. The constructor and all methods block."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database

    def give(self, sender_id: bytes, request: HandoverRequest, now_ms: int) -> Handover:
        """Store a handover without its erased patients. Resending an identical unconfirmed one returns the original.

        Raises Refused `staffroom.full`, or `database.erased` if all its patients are erased.
        """
        with self._database.write() as transaction:
            named_patients = [bytes.fromhex(note.patient) for note in request.lines]
            patients = set(transaction.without_erased(HANDOVER_LINES, named_patients))
            notes = [note for note in request.lines if bytes.fromhex(note.patient) in patients]
            if request.lines and not notes:
                raise Refused("database.erased", "every patient of this handover has been erased")
            expected_fields = (sender_id.hex(), request.to, None, notes)
            for existing_handover in self.of(sender_id):
                if (
                    existing_handover.giver,
                    existing_handover.taker,
                    existing_handover.confirmed_ms,
                    existing_handover.lines,
                ) == expected_fields:
                    return existing_handover
            is_current = HANDOVERS.c.until_ms > wall_ms()
            is_own = HANDOVERS.c.giver == _person_hash(self._database, sender_id.hex())
            if (
                rows.count(transaction, HANDOVERS, is_current, is_own) >= HANDOVERS_PER_GIVER_MAX
                or rows.count(transaction, HANDOVERS, is_current) >= HANDOVERS_MAX
            ):
                raise Refused(
                    "staffroom.full",
                    f"the limits are {HANDOVERS_PER_GIVER_MAX} per person and {HANDOVERS_MAX} in total",
                )
            handover = Handover(new_id().hex(), sender_id.hex(), request.to, now_ms, None, notes)
            save_handover(transaction, handover, wall_ms())
        return handover

    def confirm(self, recipient_id: bytes, handover_id: str, now_ms: int) -> Handover:
        """Record that the recipient has read a handover. Raises Refused `gateway.not_found`."""
        with self._database.write() as transaction:
            handover = next(iter(self._read(HANDOVERS.c.id == handover_id)), None)
            if handover is None or handover.taker != recipient_id.hex():
                raise Refused("gateway.not_found", "this handover was not sent to you, or has expired")
            if handover.confirmed_ms is not None:
                return handover
            confirmed_handover = msgspec.structs.replace(handover, confirmed_ms=now_ms)
            save_handover(transaction, confirmed_handover, wall_ms())
        return confirmed_handover

    def of(self, practitioner_id: bytes) -> list[Handover]:
        """Return the handovers that a person sent or received, newest first."""
        person_hash = _person_hash(self._database, practitioner_id.hex())
        handovers = self._read((HANDOVERS.c.giver == person_hash) | (HANDOVERS.c.taker == person_hash))
        return sorted(handovers, key=lambda handover: (handover.given_ms, handover.id), reverse=True)

    def _read(self, condition: sa.ColumnElement[bool]) -> list[Handover]:
        handovers = []
        with self._database.read() as transaction:
            for row in transaction.execute(
                HANDOVERS.select().where(condition, HANDOVERS.c.until_ms > wall_ms())
            ).all():
                notes_query = HANDOVER_LINES.select().where(HANDOVER_LINES.c.handover == row.id)
                note_rows = transaction.execute(notes_query.order_by(HANDOVER_LINES.c.position)).all()
                transaction.load_keys([note_row.patient for note_row in note_rows])
                if notes := [transaction.unpack(note_row.value, Line) for note_row in note_rows]:
                    handovers.append(
                        msgspec.structs.replace(transaction.unpack(row.value, Handover), lines=notes)
                    )
        return handovers


def save_handover(transaction: DatabaseTransaction, handover: Handover, written_ms: int) -> None:
    """Write a handover's rows. Each note is encrypted under its patient's key."""
    database, until_ms = transaction.database, written_ms + LIFETIME_MS
    row = {
        "id": handover.id,
        "giver": _person_hash(database, handover.giver),
        "taker": _person_hash(database, handover.taker),
        "value": transaction.pack(None, msgspec.structs.replace(handover, lines=[])),
        "until_ms": until_ms,
    }
    transaction.upsert(HANDOVERS, row)
    transaction.execute(HANDOVER_LINES.delete().where(HANDOVER_LINES.c.handover == handover.id))
    patient_refs = [database.patient_ref(bytes.fromhex(note.patient)) for note in handover.lines]
    database.keys.create(patient_refs)
    transaction.load_keys(patient_refs)
    note_rows = [
        {
            "handover": handover.id,
            "position": position,
            "patient": patient_ref,
            "value": transaction.pack(patient_ref, note),
            "until_ms": until_ms,
        }
        for position, (patient_ref, note) in enumerate(zip(patient_refs, handover.lines, strict=True))
    ]
    transaction.insert(HANDOVER_LINES, note_rows)


def _person_hash(database: Database, identity: str) -> bytes:
    return database.lookup("workspace.person", identity)
