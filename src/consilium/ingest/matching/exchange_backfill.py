"""Complete a registration from the records that its chart had before the exchange began.

For example, Ada had a psychiatric visit before the upgrade, and now her address changes. The import creates a
registration that knows only the address, and `load_registration` adds the visit, which hides her.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from consilium.client.operations.records.records import general_compartment
from consilium.client.session import Session
from consilium.database import care_relationships, following
from consilium.database.exchange import registrations, schema, work
from consilium.database.exchange.registrations import Registration
from consilium.database.exchange.schema import SCHEMA
from consilium.ingest.matching.catching_up import require_blocks_of
from consilium.ingest.matching.exchange_events import VISIT_TYPES
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import fingerprint_records, own_lines, read_own_record
from consilium.ingest.matching.record_index import RecordIndex

ACCOUNTS_PER_TRANSACTION: Final = 500
VERSIONS_MAX: Final = 8
"""The number of a Patient's newest versions that are decrypted."""
_NOTED_TYPES: Final = frozenset({"Patient", *VISIT_TYPES, "CarePlan", "MedicationRequest", "ServiceRequest"})


class _PatientVersion(NamedTuple):
    name: str
    record_id: bytes
    resource: Mapping[str, Any]
    is_confidential: bool


async def load_registration(session: Session, journal: IntakeJournal, account: bytes) -> Registration | None:
    """Merge a chart's demographics and care into its registration, and return that, or None for an erased patient.

    This queues no work and asks for no search. It decrypts only the Patient records that the registration lacks, so a
    new chart costs one listing of its records. Raises Refused `rpc.*`, `vault.*` or `database.*`.
    """
    database = journal.database

    def find() -> Registration | None:
        database.prepare(SCHEMA)
        with database.read() as transaction:
            return registrations.find(transaction, account)

    known = await database.query(find) or Registration(account)
    if known.is_loaded:
        return known
    histories = await asyncio.to_thread(_histories, await _fingerprints(session, journal, account))
    await require_blocks_of(session, [versions[-1].record for versions in histories])
    is_sensitive_by_record = await _sensitivity(session, account) if histories else {}
    patient_versions = await _patient_versions(session, known, histories, is_sensitive_by_record)
    care = [
        (versions[-1].kind, is_sensitive_by_record[versions[-1].record])
        for versions in histories
        if versions[-1].kind != "Patient" and versions[-1].record in is_sensitive_by_record
    ]
    has_general_care = any(kind in VISIT_TYPES and not is_sensitive for kind, is_sensitive in care)
    has_sensitive_care = any(is_sensitive for _, is_sensitive in care)

    def merged(stored: Registration) -> Registration:
        loaded = Registration(account)
        for name, record_id, resource, is_confidential in patient_versions:
            loaded = registrations.with_patient(
                loaded, name, record_id, resource, is_confidential=is_confidential
            )
        # An import that ran meanwhile has the newer version of a source.
        sources = {name: source for name, source in loaded.sources.items() if name not in stored.sources}
        return replace(
            stored,
            sources=dict([*sources.items(), *stored.sources.items()][-registrations.SOURCES_MAX :]),
            has_general_care=stored.has_general_care or has_general_care,
            has_sensitive_care=stored.has_sensitive_care or has_sensitive_care,
            is_loaded=True,
        )

    def store() -> Registration | None:
        with database.write() as transaction:
            return registrations.change(transaction, account, merged)

    return await database.write_grouped(store)


def unindexed_accounts(journal: IntakeJournal) -> list[bytes]:
    """Return the accounts that `queue_registration` has yet to handle, or that still wait. This blocks."""
    accounts, unindexed = journal.accounts(), []
    for start in range(0, len(accounts), ACCOUNTS_PER_TRANSACTION):
        with journal.database.read() as transaction:
            for account in accounts[start : start + ACCOUNTS_PER_TRANSACTION]:
                registration = registrations.find(transaction, account)
                if registration is None or not registration.is_loaded or registration.outcome == "waiting":
                    unindexed.append(account)
    return unindexed


def note_first_start(journal: IntakeJournal) -> None:
    """Note once whether the institution has patients from before the exchange. This blocks."""
    with journal.database.read() as transaction:
        if schema.setting(transaction, schema.NEEDS_INDEXING) is not None:
            return
    accounts = journal.accounts()
    with journal.database.write() as transaction:
        has_older_patients = len(accounts) > sum(registrations.outcome_counts(transaction).values())
        schema.put_setting(transaction, schema.NEEDS_INDEXING, "yes" if has_older_patients else "")


def note_queueing(journal: IntakeJournal, *, is_complete: bool) -> None:
    """Note whether every existing patient has a registration. This blocks."""
    with journal.database.write() as transaction:
        schema.put_setting(transaction, schema.NEEDS_INDEXING, "" if is_complete else "yes")


async def queue_registration(session: Session, journal: IntakeJournal, account: bytes) -> None:
    """Load an existing patient's registration, and queue it behind live work. Raises as `load_registration`.

    Only an inpatient, a booked patient or a followed one is searched for now.
    """
    if await load_registration(session, journal, account) is None:
        return
    database, now_ms = journal.database, session.clock_ms

    def queue() -> None:
        with database.write() as transaction:
            are_sensitive = [
                relationship.is_sensitive
                for relationship in care_relationships.of_patients(transaction, [account], now_ms)[account]
                if relationship.kind in ("admission", "booking")
                and relationship.finished_ms is None
                and any(now_ms < period.until_ms for period in relationship.periods)
            ]
            is_followed = bool(following.followers_of(transaction, [account], now_ms))

            def searched(stored: Registration) -> Registration:
                if stored.round or not (are_sensitive or is_followed):
                    return stored
                is_sensitive = stored.is_hidden or (bool(are_sensitive) and all(are_sensitive))
                return registrations.with_search(stored, now_ms, is_sensitive=is_sensitive)

            registrations.change(transaction, account, searched)
            work.request(transaction, account, now_ms)

    await database.write_grouped(queue)


async def _fingerprints(session: Session, journal: IntakeJournal, account: bytes) -> list[RecordFingerprint]:
    """Return a chart's fingerprints. An early release stored none, or none with a type, so this computes those."""
    fingerprints = await journal.database.query(journal.recorded, account)
    stored_by_record = {fingerprint.record: fingerprint for fingerprint in fingerprints if fingerprint.record}
    if stored_by_record and all(fingerprint.kind for fingerprint in stored_by_record.values()):
        return fingerprints
    missing = await fingerprint_records(session, account, await own_lines(session, account), stored_by_record)
    new_by_record = {fingerprint.record: fingerprint for _, fingerprint in missing}
    completed = [new_by_record.pop(fingerprint.record, fingerprint) for fingerprint in fingerprints]
    return [*completed, *new_by_record.values()]


def _histories(fingerprints: Sequence[RecordFingerprint]) -> list[list[RecordFingerprint]]:
    """Return the versions of each Patient, visit and order that has not been withdrawn. This blocks."""
    resources = RecordIndex(fingerprints).resources
    histories = ([version for version in versions if version.record] for versions in resources)
    return [
        versions
        for versions in histories
        if versions and versions[-1].kind in _NOTED_TYPES and not versions[-1].withdrawal
    ]


async def _sensitivity(session: Session, account: bytes) -> dict[bytes, bool]:
    """Return whether each of the institution's readable records lies outside the general category."""
    record_lines = await own_lines(session, account)
    if not record_lines:
        return {}
    general_id, *_ = await general_compartment(session, account)
    return {line.record: (line.compartment, *line.also) != (general_id,) for line in record_lines}


async def _patient_versions(
    session: Session,
    known: Registration,
    histories: Sequence[Sequence[RecordFingerprint]],
    is_sensitive_by_record: Mapping[bytes, bool],
) -> list[_PatientVersion]:
    """Decrypt the Patients that a registration lacks. Their earlier versions supply former names and addresses."""
    patient_versions = []
    for versions in histories:
        name = (versions[0].key or versions[0].name).hex()
        is_readable = versions[-1].record in is_sensitive_by_record
        if versions[-1].kind != "Patient" or name in known.sources or not is_readable:
            continue
        for version in versions[-VERSIONS_MAX:]:
            if version.record in is_sensitive_by_record and (
                record := await read_own_record(session, version.record)
            ):
                is_confidential = is_sensitive_by_record[version.record]
                patient_versions.append(
                    _PatientVersion(name, version.record, record.resource, is_confidential)
                )
    return patient_versions
