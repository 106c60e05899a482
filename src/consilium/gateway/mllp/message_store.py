"""The active records from HL7 v2 messages, grouped by topic (an order, an allergy list, a document).

Corrections and cancellations name only the topic, and repeated lists simply omit retracted items, so the listener
must remember each topic's records.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.gateway.mllp.tables import ACTIVE, DEMOGRAPHICS, RETRACTED, RETRACTING, SCHEMA
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.inbox import batch_key
from consilium.ingest.queue.tables import NAMES
from consilium.ingest.validation.demographics import Traits

SOURCE: Final = "hl7v2"
"""All senders share one source name, because a hospital's systems refer to the same patients."""

_OF: Final = sa.bindparam("of", type_=sa.LargeBinary)
_REFERENCES: Final = sa.select(ACTIVE.c.reference).where(ACTIVE.c.topic == _OF)
_TRAITS: Final = sa.select(DEMOGRAPHICS.c.traits).where(DEMOGRAPHICS.c.mark == _OF)
_UNOWNED_TRAITS: Final = _TRAITS.where(DEMOGRAPHICS.c.patient.is_(None))
_IS_RETRACTED: Final = RETRACTED.select().where(RETRACTED.c.mark == _OF)
_OWNER: Final = sa.select(NAMES.c.patient).where(NAMES.c.mark == _OF)
_RETRACTIONS: Final = sa.select(RETRACTING.c.mark).where(RETRACTING.c.batch == _OF)
_ASSIGN_PATIENTS: Final = (
    ACTIVE.update()
    .where(ACTIVE.c.pending_batch == _OF)
    .values(
        patient=sa.select(NAMES.c.patient).where(NAMES.c.mark == ACTIVE.c.mark).scalar_subquery(),
        pending_batch=None,
    )
)


class TopicRecord(NamedTuple):
    """Links a record (`Observation/v2-…`) to its topic."""

    topic: bytes
    reference: str


class ActiveRecordStore:
    """The active records by topic. Methods are thread-safe, block, and raise Refused `database.*`.

    The constructor prepares the store, unless `is_prepared` is set.
    """

    def __init__(self, database: Database, *, is_prepared: bool = False) -> None:
        if not is_prepared:
            database.prepare(SCHEMA)
        self.database = database
        self._hasher = QueueHasher.of(database)

    def of(self, topic: bytes) -> set[str]:
        """Return the references of a topic's active records."""
        with self.database.read() as transaction:
            rows = transaction.execute(_REFERENCES, {"of": topic}).scalars().all()
            return {transaction.decrypt(one).decode() for one in rows}

    def person(self, reference: str) -> Traits | None:
        """Return a patient's stored demographics, or None if there are none."""
        with self.database.read() as transaction:
            found = transaction.execute(_TRAITS, {"of": self.mark(reference)}).scalar()
            return None if found is None else transaction.unpack(found, Traits)

    def begin(self, delivery: bytes, said: Iterable[TopicRecord], over: Iterable[str]) -> list[TopicRecord]:
        """Durably note a batch's new records (`said`) and pending retractions (`over`).

        Return the rows that were added.
        """
        batch, added = batch_key(self.database, delivery), []
        with self.database.write() as transaction:
            transaction.insert_new(RETRACTING, [{"batch": batch, "mark": self.mark(one)} for one in over])
            for one in said:
                row = {"topic": one.topic, "mark": self.mark(one.reference), "pending_batch": batch}
                if transaction.insert_new(
                    ACTIVE, row | {"reference": transaction.encrypt(None, one.reference.encode())}
                ):
                    added.append(one)
        return added

    def undo(self, delivery: bytes, begun: Iterable[TopicRecord]) -> None:
        """Discard a batch's new records and pending retractions after the ingestion queue rejected the batch."""
        with self.database.write() as transaction:
            batch = batch_key(self.database, delivery)
            transaction.execute(RETRACTING.delete().where(RETRACTING.c.batch == batch))
            for topic, reference in begun:
                transaction.execute(
                    ACTIVE.delete().where(ACTIVE.c.topic == topic, ACTIVE.c.mark == self.mark(reference))
                )

    def finish(self, delivery: bytes, patient: str = "", traits: Traits | None = None) -> None:
        """Apply a batch's pending retractions after the queue accepted it, and retire their references. Idempotent.

        `patient` is the reference of the message's patient, and `traits` are their demographics if these changed.
        """
        which = {"of": batch_key(self.database, delivery)}
        with self.database.write() as transaction:
            transaction.execute(_ASSIGN_PATIENTS, which)
            if marks := transaction.execute(_RETRACTIONS, which).scalars().all():
                transaction.execute(ACTIVE.delete().where(ACTIVE.c.mark.in_(_RETRACTIONS)), which)
                transaction.insert_new(RETRACTED, [{"mark": one} for one in marks])
                transaction.execute(RETRACTING.delete().where(RETRACTING.c.batch == _OF), which)
            if patient and traits is None:
                # A message about two patients leaves demographics that belong to no account yet.
                unowned = transaction.execute(_UNOWNED_TRAITS, {"of": self.mark(patient)}).scalar()
                traits = None if unowned is None else transaction.unpack(unowned, Traits)
            if traits is not None:
                self.describe(patient, traits)

    def is_spent(self, reference: str) -> bool:
        """Return whether a reference was retracted. It is never reused, because its record may have been erased."""
        with self.database.read() as transaction:
            return transaction.execute(_IS_RETRACTED, {"of": self.mark(reference)}).first() is not None

    def describe(self, reference: str, known: Traits) -> None:
        """Store a patient's demographics, under the key of the account that the ingestion queue has for them."""
        mark = self.mark(reference)
        with self.database.write() as transaction:
            patient = _owner(transaction, mark)
            transaction.upsert(
                DEMOGRAPHICS, {"mark": mark, "patient": patient, "traits": transaction.pack(patient, known)}
            )

    def mark(self, reference: str) -> bytes:
        """Return the keyed hash under which this store and the ingestion queue know a reference."""
        return self._hasher.name(f"{SOURCE} {reference}")


def _owner(transaction: DatabaseTransaction, mark: bytes) -> PatientRef | None:
    return transaction.execute(_OWNER, {"of": mark}).scalar()
