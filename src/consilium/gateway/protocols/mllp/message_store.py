"""The active records from HL7 v2 messages, grouped by topic (an order, an allergy list, a document).

Corrections and cancellations name only the topic, and repeated lists simply omit retracted items, so the listener
must remember each topic's records.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.formats.person_matching.traits import Traits
from consilium.gateway.protocols.mllp.tables import ACTIVE, DEMOGRAPHICS, RETRACTED, RETRACTING, SCHEMA
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.inbox import batch_key
from consilium.ingest.queue.tables import NAMES
from consilium.ingest.validation.patient_identifiers import record_number_keys
from consilium.ledger.errors import Refused

SOURCE: Final = "hl7v2"
"""All senders share one source name, because a hospital's systems refer to the same patients."""
REFERENCES_PER_QUERY: Final = 500

_LOOKUP_KEY: Final = sa.bindparam("of", type_=sa.LargeBinary)
_REFERENCES: Final = sa.select(ACTIVE.c.reference).where(ACTIVE.c.topic == _LOOKUP_KEY)
_TRAITS: Final = sa.select(DEMOGRAPHICS.c.traits).where(DEMOGRAPHICS.c.mark == _LOOKUP_KEY)
_UNOWNED_TRAITS: Final = _TRAITS.where(DEMOGRAPHICS.c.patient.is_(None))
_RETRACTED_AMONG: Final = RETRACTED.select().where(RETRACTED.c.mark.in_(sa.bindparam("of", expanding=True)))
_OWNER: Final = sa.select(NAMES.c.patient).where(NAMES.c.mark == _LOOKUP_KEY)
_RETRACTIONS: Final = sa.select(RETRACTING.c.mark).where(RETRACTING.c.batch == _LOOKUP_KEY)
_ASSIGN_PATIENTS: Final = (
    ACTIVE.update()
    .where(ACTIVE.c.pending_batch == _LOOKUP_KEY)
    .values(
        patient=sa.select(NAMES.c.patient).where(NAMES.c.mark == ACTIVE.c.mark).scalar_subquery(),
        pending_batch=None,
    )
)


class TopicRecord(NamedTuple):
    """Links a record (`Observation/v2-…`) to its topic, which is the order, list or document that it belongs to."""

    topic: bytes
    reference: str


@dataclass(slots=True)
class BatchUpdate:
    """What a batch changes in the store. `ActiveRecordStore.apply` sets `is_finished`.

    `patient_reference` is the reference of the message's patient, and `traits` are their demographics if these changed.
    """

    idempotency_key: bytes
    new_records: Sequence[TopicRecord]
    retracted_references: Sequence[str]
    patient_reference: str
    traits: Traits | None
    is_finished: bool = False


class ActiveRecordStore:
    """The active records by topic. Methods are thread-safe, block, and raise Refused `database.*`.

    The constructor prepares the store, unless `is_prepared` is set.
    """

    def __init__(self, database: Database, *, is_prepared: bool = False) -> None:
        if not is_prepared:
            database.prepare(SCHEMA)
        self.database = database
        self._hasher = QueueHasher.of(database)
        self._journal = IntakeJournal(database, is_prepared=is_prepared)

    def references_of(self, topic: bytes) -> set[str]:
        """Return the references of a topic's active records."""
        with self.database.read() as transaction:
            encrypted_references = transaction.execute(_REFERENCES, {"of": topic}).scalars().all()
            return {
                transaction.decrypt(encrypted_reference).decode()
                for encrypted_reference in encrypted_references
            }

    def traits_of(self, reference: str) -> Traits | None:
        """Return a patient's stored demographics, or None if there are none."""
        with self.database.read() as transaction:
            packed_traits = transaction.execute(_TRAITS, {"of": self.hash_reference(reference)}).scalar()
            return None if packed_traits is None else transaction.unpack(packed_traits, Traits)

    def registered_traits(self, patient: Mapping[str, Any]) -> list[Traits]:
        """Return the demographics that all sources together have registered under a Patient's first record number."""
        config = self.database.config
        systems = () if config is None else config.intake.record_number_systems
        return [
            known_person.traits
            for key in record_number_keys(patient.get("identifier"), systems)[:1]
            for known_person in self._journal.known_by(key)
            if known_person.traits is not None
        ]

    def apply(self, updates: Sequence[BatchUpdate]) -> None:
        """Store the updates of batches that the queue accepts, in the queue's own transaction if it has one.

        One patient's error must not fail the other batches of that transaction. Her update stays unfinished instead,
        and its caller gets the error from `finish`.
        """
        with self.database.write():
            for update in updates:
                self.begin(update.idempotency_key, update.new_records, update.retracted_references)
                with suppress(Refused):
                    self.finish(update.idempotency_key, update.patient_reference, update.traits)
                    update.is_finished = True

    def begin(
        self, idempotency_key: bytes, new_records: Iterable[TopicRecord], retracted_references: Iterable[str]
    ) -> None:
        """Store a batch's new records and pending retractions."""
        hashed_batch_key = batch_key(self.database, idempotency_key)
        with self.database.write() as transaction:
            transaction.insert_new(
                RETRACTING,
                [
                    {"batch": hashed_batch_key, "mark": self.hash_reference(reference)}
                    for reference in retracted_references
                ],
            )
            transaction.insert_new(
                ACTIVE,
                [
                    {
                        "topic": record.topic,
                        "mark": self.hash_reference(record.reference),
                        "pending_batch": hashed_batch_key,
                        "reference": transaction.encrypt(None, record.reference.encode()),
                    }
                    for record in new_records
                ],
            )

    def finish(
        self, idempotency_key: bytes, patient_reference: str = "", traits: Traits | None = None
    ) -> None:
        """Apply a batch's pending retractions after the queue accepted it, and retire their references. Idempotent.

        `patient_reference` is the reference of the message's patient, and `traits` are their demographics if
        these changed.
        """
        parameters = {"of": batch_key(self.database, idempotency_key)}
        with self.database.write() as transaction:
            transaction.execute(_ASSIGN_PATIENTS, parameters)
            if reference_hashes := transaction.execute(_RETRACTIONS, parameters).scalars().all():
                transaction.execute(ACTIVE.delete().where(ACTIVE.c.mark.in_(_RETRACTIONS)), parameters)
                transaction.insert_new(
                    RETRACTED, [{"mark": reference_hash} for reference_hash in reference_hashes]
                )
                transaction.execute(RETRACTING.delete().where(RETRACTING.c.batch == _LOOKUP_KEY), parameters)
            if patient_reference and traits is None:
                # A message about two patients leaves demographics that belong to no account yet.
                unowned_traits = transaction.execute(
                    _UNOWNED_TRAITS, {"of": self.hash_reference(patient_reference)}
                ).scalar()
                traits = None if unowned_traits is None else transaction.unpack(unowned_traits, Traits)
            if traits is not None:
                self.save_traits(patient_reference, traits)

    def has_retracted(self, references: Collection[str]) -> bool:
        """Return whether any reference was retracted. It is never reused, because its record may have been erased."""
        marks = [self.hash_reference(reference) for reference in references]
        with self.database.read() as transaction:
            return any(
                transaction.execute(
                    _RETRACTED_AMONG, {"of": marks[start : start + REFERENCES_PER_QUERY]}
                ).first()
                for start in range(0, len(marks), REFERENCES_PER_QUERY)
            )

    def save_traits(self, reference: str, traits: Traits) -> None:
        """Store a patient's demographics, under the key of the account that the ingestion queue has for them."""
        reference_hash = self.hash_reference(reference)
        with self.database.write() as transaction:
            patient_ref = _owner(transaction, reference_hash)
            transaction.upsert(
                DEMOGRAPHICS,
                {
                    "mark": reference_hash,
                    "patient": patient_ref,
                    "traits": transaction.pack(patient_ref, traits),
                },
            )

    def hash_reference(self, reference: str) -> bytes:
        """Return the keyed hash under which this store and the ingestion queue know a reference."""
        return self._hasher.hash_reference(f"{SOURCE} {reference}")


def _owner(transaction: DatabaseTransaction, reference_hash: bytes) -> PatientRef | None:
    return transaction.execute(_OWNER, {"of": reference_hash}).scalar()
