"""The index of the institution's own patients by identifier and demographics. Its terms are keyed hashes."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.formats.person_matching import candidate_keys
from consilium.ingest.matching.search_terms import TERMS_VERSION, Term, terms_of
from consilium.ingest.matching.tables import ACCOUNTS, DETAILS, PATIENT_RECORDS, TERMS

_COMPARED_ELEMENTS: Final = ("name", "birthDate", "gender", "address", "telecom", "multipleBirthInteger")
_HAS_TERM: Final = sa.select(TERMS.c.term).where(
    TERMS.c.term == sa.bindparam("term"), TERMS.c.patient == sa.bindparam("of")
)


def add_terms(transaction: DatabaseTransaction, patient: PatientRef, resource: bytes) -> None:
    """Add a valid Patient resource's search terms to the index. A hash of the resource is stored too, so that indexing
    it again costs only one lookup.
    """
    database = transaction.database
    marker = database.lookup("intake.indexed", resource, TERMS_VERSION)
    if transaction.execute(_HAS_TERM, {"term": marker, "of": patient}).first() is None:
        parsed_resource = json.loads(resource)
        note_details(transaction, patient, parsed_resource)
        # A resource without terms leaves no row, so that the account still counts as not indexed.
        hashes = _hash_terms(database, terms_of(parsed_resource))
        if hashes:
            hashes += [marker, _version_marker(database)]
            transaction.insert_new(TERMS, [{"term": term_hash, "patient": patient} for term_hash in hashes])


def note_details(transaction: DatabaseTransaction, patient: PatientRef, resource: Mapping[str, Any]) -> None:
    """Store a Patient's demographics and blocking keys for `duplicates`. Absent elements keep their values."""
    encrypted = transaction.execute(sa.select(DETAILS.c.details).where(DETAILS.c.patient == patient)).scalar()
    stored_details = {} if encrypted is None else json.loads(transaction.decrypt(encrypted))
    details = {**stored_details, **{name: resource[name] for name in _COMPARED_ELEMENTS if name in resource}}
    if details != stored_details:
        encrypted = transaction.encrypt(patient, json.dumps(details).encode())
        transaction.upsert(DETAILS, {"patient": patient, "is_checked": False, "details": encrypted})
        keys = match_keys(transaction.database, details)
        transaction.insert_new(TERMS, [{"term": key, "patient": patient} for key in keys])


def match_keys(database: Database, patient: Mapping[str, Any]) -> list[bytes]:
    """Return the hashed blocking keys.

    A name is also joined to the birth date and to its parts, so that a common name is found despite a mistyped date.
    """
    keys = candidate_keys(patient)
    dates, names = ([key for key in keys if key.startswith(kind)] for kind in ("born:", "name:"))
    if dates:
        year, month, day = str(patient["birthDate"]).split("-")
        dates += [f"birthday:{month}-{day}", f"year_and_day:{year}-{day}"]
    keys |= {f"{date} {name}" for date in dates for name in names}
    return [database.lookup("intake.match_key", key.encode("utf-8", "surrogatepass")) for key in keys]


def add_identifiers(
    transaction: DatabaseTransaction, patient: PatientRef, identifiers: Sequence[Mapping[str, object]]
) -> None:
    """Index identifiers that are in none of the account's Patient resources."""
    hashes = _hash_terms(transaction.database, terms_of({"identifier": list(identifiers)}))
    transaction.insert_new(TERMS, [{"term": term_hash, "patient": patient} for term_hash in hashes])


def add_recorded(database: Database, account: bytes, resources_by_id: Mapping[bytes, bytes]) -> None:
    """Durably index an account's Patient records, the newest first, unless the account has been erased meanwhile."""
    patient = database.patient_ref(account)
    with database.write() as transaction:
        if transaction.execute(ACCOUNTS.select().where(ACCOUNTS.c.patient == patient)).first() is not None:
            for resource in reversed(list(resources_by_id.values())):
                add_terms(transaction, patient, resource)
            record_id = next(iter(resources_by_id))
            transaction.upsert(
                PATIENT_RECORDS, {"patient": patient, "record": transaction.encrypt(patient, record_id)}
            )


def indexed_records(database: Database, account: bytes) -> set[bytes]:
    """Return the id of the account's indexed Patient record as a set, which is empty if none was indexed."""
    with database.read() as transaction:
        return {transaction.decrypt(row.record) for row in transaction.rows_of(PATIENT_RECORDS, account)}


def unindexed_query(database: Database, after: bytes, limit: int) -> sa.Executable:
    """Return the query for accounts that lack the current version's search terms, sorted by the patient column and
    starting after `after`.
    """
    has_terms = sa.exists().where(
        TERMS.c.term == _version_marker(database), TERMS.c.patient == ACCOUNTS.c.patient
    )
    rows = ACCOUNTS.select().where(ACCOUNTS.c.patient > after, ~has_terms)
    return rows.order_by(ACCOUNTS.c.patient).limit(limit)


def accounts_query(database: Database, groups: Sequence[Collection[Term]], limit: int) -> sa.Executable:
    """Return the query for the account rows that have a term of each group, or for any rows if there is no group.

    Pass the most selective group first. The query reads at most that group's rows, and looks the others up by key.
    """
    if not groups:
        return ACCOUNTS.select().limit(limit)
    first_terms = TERMS.alias("first")
    patients = sa.select(first_terms.c.patient).where(
        first_terms.c.term.in_(_hash_terms(database, groups[0]))
    )
    for group in groups[1:]:
        other_terms = TERMS.alias()
        patients = patients.where(
            sa.exists().where(
                other_terms.c.patient == first_terms.c.patient,
                other_terms.c.term.in_(_hash_terms(database, group)),
            )
        )
    return ACCOUNTS.select().where(ACCOUNTS.c.patient.in_(patients.distinct().limit(limit)))


def _version_marker(database: Database) -> bytes:
    return database.lookup("intake.terms_version", TERMS_VERSION)


def _hash_terms(database: Database, terms: Collection[Term]) -> list[bytes]:
    return [
        database.lookup("intake.term", *(part.encode("utf-8", "surrogatepass") for part in term))
        for term in terms
    ]
