"""The institution's private patient index and lookup log.

A patient is stored under a *locator*, a hash of this institution and the tag of a national identifier. Two indexes
therefore cannot be correlated, and a stolen one cannot be searched without k members of the tag key. A match
returns a value that was encrypted at registration for holders of the tag.

Every lookup is logged before it is answered. Requests are kept for a year, and matches for the period of an
accounting of disclosures (45 CFR 164.528: six years).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import Database, DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index.api import LookupLogEntry

REQUEST_RETENTION_MS: Final = 366 * DAY_MS
MATCH_RETENTION_MS: Final = 6 * 366 * DAY_MS
LINES_MAX: Final = 10_000
"""The maximum number of lookups shown to a patient, newest first."""
NUMBERS_PER_PATIENT_MAX: Final = 16

SCHEMA: Final = StoreSchema("discovery", legacy="consilium.node.services.patient_index.legacy")
ENTRIES: Final = SCHEMA.table(
    "entries",
    sa.Column("locator", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("entry", sa.LargeBinary, nullable=False),
)
REQUESTS: Final = SCHEMA.table(
    "requests",
    sa.Column("request", sa.LargeBinary, primary_key=True),
    sa.Column("at_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("kind", sa.Text, nullable=False),
    sa.Column("institution", sa.LargeBinary, nullable=False),
    sa.Column("asker", sa.LargeBinary, nullable=False),
    sa.Index("ix_discovery_requests_rate", "institution", "kind", "at_ms"),
    unowned=Unowned("A request names who asked, and no patient.", until="a year has passed"),
)
MATCHES: Final = SCHEMA.table(
    "matches",
    patient_column(primary_key=True),
    sa.Column("request", sa.LargeBinary, primary_key=True),
    sa.Column("at_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("match", sa.LargeBinary, nullable=False),
)


class IndexEntry(NamedTuple):
    """A patient's registration: their id, the value for holders of the tag, and who agreed to it and when."""

    patient: bytes
    sealed: bytes
    agreed: str
    since_ms: int


class Directory:
    """The patient index. Methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database

    def register(
        self, patient: bytes, locator: bytes, encrypted_id: bytes, agreed_by: str, now_ms: int
    ) -> None:
        """Durably register a patient under a locator.

        Raises Refused `patients.number_taken` if it belongs to another patient, or `patients.too_many_numbers`.
        """
        with self._database.write() as transaction:
            registration = find(transaction, locator)
            if registration is not None and registration.patient != patient:
                raise Refused("patients.number_taken", registration.patient.hex())
            if registration is None and self.numbers(patient) >= NUMBERS_PER_PATIENT_MAX:
                raise Refused("patients.too_many_numbers", f"the limit is {NUMBERS_PER_PATIENT_MAX}")
            add_entry(transaction, locator, IndexEntry(patient, encrypted_id, agreed_by, now_ms))

    def note(
        self, digest: bytes, kind: str, institution: bytes, requester: bytes, now_ms: int, limit: int
    ) -> None:
        """Durably log a lookup request. Repeats of the same request are logged once.

        Raises Refused `patients.too_often` if the institution made `limit` requests of this kind within a day.
        """
        with self._database.write() as transaction:
            if not add_request(transaction, digest, kind, LookupLogEntry(now_ms, institution, requester)):
                return
            # Ignore future-dated entries from a wrong clock, which would otherwise count for more than a day.
            count_query = sa.select(sa.func.count()).where(
                REQUESTS.c.institution == institution,
                REQUESTS.c.kind == kind,
                REQUESTS.c.at_ms.between(now_ms - DAY_MS + 1, now_ms),
            )
            if (count := transaction.execute(count_query).scalar_one() - 1) >= limit:
                raise Refused("patients.too_often", f"{count} lookups within a day; the limit is {limit}")

    def look(self, digest: bytes, locator: bytes) -> tuple[bytes, bytes] | None:
        """Return the patient and encrypted id for a locator, and durably log the match of a logged request."""
        with self._database.write() as transaction:
            if (registration := find(transaction, locator)) is None:
                return None
            request = transaction.execute(REQUESTS.select().where(REQUESTS.c.request == digest)).one()
            entry = LookupLogEntry(request.at_ms, request.institution, transaction.decrypt(request.asker))
            add_match(transaction, registration.patient, digest, entry)
        return registration.patient, registration.sealed

    def lines(self, patient: bytes) -> list[LookupLogEntry]:
        """Return the lookups that matched the patient, newest first."""
        query = MATCHES.select().where(MATCHES.c.patient == self._database.patient_ref(patient))
        with self._database.read() as transaction:
            rows = transaction.execute(query.order_by(MATCHES.c.at_ms.desc()).limit(LINES_MAX)).all()
            return [transaction.unpack(row.match, LookupLogEntry) for row in rows]

    def numbers(self, patient: bytes) -> int:
        """Return how many identifiers the patient has in the index."""
        count_query = sa.select(sa.func.count()).where(
            ENTRIES.c.patient == self._database.patient_ref(patient)
        )
        with self._database.read() as transaction:
            return int(transaction.execute(count_query).scalar_one())

    def forget(self, patient: bytes) -> int:
        """Remove a patient's identifiers, and return how many there were."""
        patient_ref = self._database.patient_ref(patient)
        with self._database.write() as transaction:
            return transaction.execute(ENTRIES.delete().where(ENTRIES.c.patient == patient_ref)).rowcount

    def erase(self, patient: bytes) -> None:
        """Remove an erased patient from the index and the log, even if a hold keeps their other data."""
        with self._database.write() as transaction:
            self.forget(patient)
            transaction.execute(
                MATCHES.delete().where(MATCHES.c.patient == self._database.patient_ref(patient))
            )

    def clear(self) -> None:
        """Empty the index after the tag key has changed."""
        with self._database.write() as transaction:
            transaction.execute(ENTRIES.delete())

    def expire(self, now_ms: int) -> None:
        """Delete expired log entries."""
        with self._database.write() as transaction:
            transaction.execute(REQUESTS.delete().where(REQUESTS.c.at_ms < now_ms - REQUEST_RETENTION_MS))
            transaction.execute(MATCHES.delete().where(MATCHES.c.at_ms < now_ms - MATCH_RETENTION_MS))


def add_entry(transaction: DatabaseTransaction, locator: bytes, entry: IndexEntry) -> None:
    """Store or replace the registration under a locator."""
    patient_ref, key = transaction.database.patient_ref(entry.patient), _key_of(transaction, locator)
    transaction.upsert(
        ENTRIES, {"locator": key, "patient": patient_ref, "entry": transaction.pack(patient_ref, entry)}
    )


def add_request(transaction: DatabaseTransaction, digest: bytes, kind: str, entry: LookupLogEntry) -> bool:
    """Log a request. Return False if it is already logged."""
    row = {"request": digest, "at_ms": entry.at_ms, "kind": kind, "institution": entry.institution}
    return bool(transaction.insert_new(REQUESTS, {**row, "asker": transaction.encrypt(None, entry.asker)}))


def add_match(transaction: DatabaseTransaction, patient: bytes, digest: bytes, entry: LookupLogEntry) -> None:
    """Log that a request matched a patient."""
    patient_ref = transaction.database.patient_ref(patient)
    row = {
        "patient": patient_ref,
        "request": digest,
        "at_ms": entry.at_ms,
        "match": transaction.pack(patient_ref, entry),
    }
    transaction.insert_new(MATCHES, row)


def find(transaction: DatabaseTransaction, locator: bytes) -> IndexEntry | None:
    """Return the registration under a locator, or None."""
    row = transaction.execute(
        ENTRIES.select().where(ENTRIES.c.locator == _key_of(transaction, locator))
    ).first()
    return None if row is None else transaction.unpack(row.entry, IndexEntry)


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's registrations and the lookups that matched them, for their export."""
    for row in transaction.rows_of(ENTRIES, patient):
        entry = transaction.unpack(row.entry, IndexEntry)
        yield "identifiers", {"agreed": entry.agreed, "since_ms": entry.since_ms}
    for row in transaction.rows_of(MATCHES, patient):
        yield "lookups", transaction.unpack(row.match, LookupLogEntry)


def _key_of(transaction: DatabaseTransaction, locator: bytes) -> bytes:
    return transaction.database.lookup("discovery.locator", locator)
