"""Find the institution's patients who may be the same person, and keep the worklist of such pairs.

Indexing a Patient stores her demographics and blocking keys, however she was registered. A background job then compares
her with the patients who share a key. The functions block, and raise Refused `database.*`.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, staff_merges
from consilium.formats.person_matching import Likeness, likeness
from consilium.ingest.matching.journal import KnownPerson
from consilium.ingest.matching.patient_index import match_keys
from consilium.ingest.matching.tables import ACCOUNTS, DETAILS, PAIRS, TERMS

PATIENTS_PER_KEY_MAX: Final = 50
"""A key that more patients share, such as a care home's address, proposes only this many."""
COMPARED_MAX: Final = 100
PAIRS_PER_PATIENT_MAX: Final = 10
PAIRS_SCANNED_MAX: Final = 500
"""A page of the worklist skips at most this many merged pairs."""
DISMISSED: Final = "dismissed"

_DETAILS: Final = sa.select(DETAILS, ACCOUNTS.c.person).join(
    ACCOUNTS, ACCOUNTS.c.patient == DETAILS.c.patient
)
_WITH_KEY: Final = (
    sa.select(TERMS.c.patient).where(TERMS.c.term == sa.bindparam("term")).limit(PATIENTS_PER_KEY_MAX)
)

Patient = Mapping[str, Any]


class Match(NamedTuple):
    """An account whose stored demographics resemble a patient's."""

    account: bytes
    likeness: Likeness


class Pair(NamedTuple):
    """Two accounts on the worklist. A pair that was found later has a higher number."""

    number: int
    accounts: tuple[bytes, bytes]


def matches_of(database: Database, resource: Patient) -> list[Match]:
    """Return the accounts that may belong to a person, the most similar first."""
    with database.read() as transaction:
        shared_keys = Counter(
            patient
            for key in sorted(match_keys(database, resource))
            for patient in transaction.execute(_WITH_KEY, {"term": key}).scalars()
        )
        patients = [patient for patient, _ in shared_keys.most_common(COMPARED_MAX)]
        rows = transaction.execute(_DETAILS.where(DETAILS.c.patient.in_(patients))).all()
        transaction.load_keys([row.patient for row in rows])
        candidates = [_unpack(transaction, row) for row in rows]
    matches = [Match(account, likeness(resource, details)) for account, details in candidates]
    return sorted(
        (match for match in matches if match.likeness.grade != "none"),
        key=lambda match: (match.likeness.grade != "probable", -match.likeness.score, match.account),
    )


def unchecked(transaction: DatabaseTransaction, limit: int) -> Sequence[sa.Row[Any]]:
    """Return the rows of some new or changed patients."""
    return transaction.execute(_DETAILS.where(DETAILS.c.is_checked == sa.false()).limit(limit)).all()


def check(database: Database, row: sa.Row[Any]) -> None:
    """Compare the patient of an `unchecked` row with her candidates."""
    with database.read() as transaction:
        account, details = _unpack(transaction, row)
    matches = [match for match in matches_of(database, details) if match.account != account]
    with database.write() as transaction:
        is_unchanged = (DETAILS.c.patient == row.patient) & (DETAILS.c.details == row.details)
        if transaction.execute(DETAILS.update().where(is_unchanged).values(is_checked=True)).rowcount:
            _replace_pairs(transaction, account, details, matches[:PAIRS_PER_PATIENT_MAX])


def is_complete(database: Database) -> bool:
    """Return whether every indexed patient has been compared."""
    query = sa.select(DETAILS.c.patient).where(DETAILS.c.is_checked == sa.false()).limit(1)
    with database.read() as transaction:
        return transaction.execute(query).first() is None


def open_pairs(
    database: Database, grade: str, before: int | None, limit: int
) -> tuple[list[Pair], int | None]:
    """Return a page of the unmerged pairs of one grade, newest first, and the next page's `before` if there is one."""
    pairs: list[Pair] = []
    with database.read() as transaction:
        for _ in range(PAIRS_SCANNED_MAX):
            query = sa.select(PAIRS.c.number).where(PAIRS.c.state == grade)
            query = query if before is None else query.where(PAIRS.c.number < before)
            if (
                number := transaction.execute(query.order_by(PAIRS.c.number.desc()).limit(1)).scalar()
            ) is None:
                return pairs, None
            if len(pairs) == limit:
                break
            accounts, before = _accounts_of(transaction, number), number
            if len(accounts) == 2 and not staff_merges.are_merged(transaction, *accounts):
                pairs.append(Pair(number, (accounts[0], accounts[1])))
    return pairs, before


def dismiss(database: Database, first: bytes, second: bytes) -> None:
    """Remember that two accounts belong to different people, whatever their demographics become."""
    with database.write() as transaction:
        _put_pair(transaction, first, second, DISMISSED)


def _replace_pairs(
    transaction: DatabaseTransaction, account: bytes, details: Patient, matches: list[Match]
) -> None:
    """Store an account's matches, and grade its other pairs again, because its demographics may have changed."""
    grades = {match.account: match.likeness.grade for match in matches}
    for row in transaction.rows_of(PAIRS, account):
        for other in set(_accounts_of(transaction, row.number)) - {account, *grades}:
            for other_row in transaction.rows_of(DETAILS, other):
                grades[other] = likeness(details, json.loads(transaction.decrypt(other_row.details))).grade
    for other, grade in grades.items():
        _put_pair(transaction, account, other, grade)


def _put_pair(transaction: DatabaseTransaction, first: bytes, second: bytes, state: str) -> None:
    database = transaction.database
    accounts_by_ref = {database.patient_ref(account): account for account in (first, second)}
    if len(transaction.execute(ACCOUNTS.select().where(ACCOUNTS.c.patient.in_(accounts_by_ref))).all()) < 2:
        return  # One of them has been erased meanwhile.
    pair = database.lookup("intake.pair", *sorted((first, second)))
    is_pair = (PAIRS.c.patient == database.patient_ref(first)) & (PAIRS.c.pair == pair)
    stored_row = transaction.execute(PAIRS.select().where(is_pair)).first()
    if stored_row is not None and stored_row.state in (state, DISMISSED):
        return
    number = transaction.next_number(PAIRS.name) if stored_row is None else stored_row.number
    columns = {"pair": pair, "number": number, "state": state}
    transaction.upsert(
        PAIRS,
        [
            {**columns, "patient": patient, "account": transaction.encrypt(patient, account)}
            for patient, account in accounts_by_ref.items()
        ],
    )


def _accounts_of(transaction: DatabaseTransaction, number: int) -> list[bytes]:
    rows = transaction.execute(sa.select(PAIRS.c.account).where(PAIRS.c.number == number)).scalars().all()
    return sorted(map(transaction.decrypt, rows))


def _unpack(transaction: DatabaseTransaction, row: sa.Row[Any]) -> tuple[bytes, Patient]:
    return transaction.unpack(row.person, KnownPerson).identity, json.loads(transaction.decrypt(row.details))
