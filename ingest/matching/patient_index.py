"""The index of the institution's own patients by identifier and demographics. It stores only keyed hashes."""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from typing import Final

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.ingest.matching.search_terms import Term, terms_of
from consilium.ingest.matching.tables import ACCOUNTS, TERMS

_HAS_TERM: Final = sa.select(TERMS.c.term).where(
    TERMS.c.term == sa.bindparam("term"), TERMS.c.patient == sa.bindparam("of")
)


def add_terms(transaction: DatabaseTransaction, patient: PatientRef, resource: bytes) -> None:
    """Index a valid Patient resource. One more row stands for the whole resource, so that a repeat costs one lookup."""
    database = transaction.database
    marker = database.lookup("intake.indexed", resource)
    if transaction.execute(_HAS_TERM, {"term": marker, "of": patient}).first() is None:
        hashes = [marker, *_hashes(database, terms_of(json.loads(resource)))]
        transaction.insert_new(TERMS, [{"term": one, "patient": patient} for one in hashes])


def accounts_query(database: Database, groups: Sequence[Collection[Term]], limit: int) -> sa.Executable:
    """Return the query for the account rows that have a term of each group, or for any rows if there is no group.

    Pass the most selective group first. The query reads at most that group's rows, and looks the others up by key.
    """
    if not groups:
        return ACCOUNTS.select().limit(limit)
    first = TERMS.alias("first")
    patients = sa.select(first.c.patient).where(first.c.term.in_(_hashes(database, groups[0])))
    for group in groups[1:]:
        other = TERMS.alias()
        patients = patients.where(
            sa.exists().where(other.c.patient == first.c.patient, other.c.term.in_(_hashes(database, group)))
        )
    return ACCOUNTS.select().where(ACCOUNTS.c.patient.in_(patients.distinct().limit(limit)))


def _hashes(database: Database, terms: Collection[Term]) -> list[bytes]:
    return [
        database.lookup("intake.term", *(part.encode("utf-8", "surrogatepass") for part in one))
        for one in terms
    ]
