"""Add to an account the record numbers that a sender has merged with its own, and remove them if that is undone."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from consilium.database import DatabaseTransaction
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_index import add_identifiers
from consilium.ingest.matching.tables import ACCOUNTS, NUMBERS
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.ledger.errors import Refused


def add(
    transaction: DatabaseTransaction,
    account: bytes,
    identifiers: Sequence[Mapping[str, Any]],
    systems: Sequence[str],
) -> list[str]:
    """Register and index record numbers, and return the keys that the account did not have before."""
    journal = IntakeJournal(transaction.database, is_prepared=True)
    if (known_person := journal.find_person(account)) is None:
        raise Refused("merge.conflict", f"{account.hex()} is not this institution's patient")
    numbers = says_who({"identifier": list(identifiers)}, None, systems).all
    journal.note_known(known_person._replace(numbers=numbers))
    add_identifiers(transaction, transaction.database.patient_ref(account), identifiers)
    return [number.key for number in numbers if number.key not in known_person.keys]


def remove(transaction: DatabaseTransaction, account: bytes, keys: Collection[str]) -> None:
    """Stop messages with these numbers from reaching an account. A search ignores the outdated terms in the index."""
    database = transaction.database
    if not keys or (known_person := IntakeJournal(database, is_prepared=True).find_person(account)) is None:
        return
    owner = database.patient_ref(account)
    numbers = tuple(number for number in known_person.numbers if number.key not in keys)
    packed_person = transaction.pack(owner, known_person._replace(numbers=numbers))
    transaction.upsert(ACCOUNTS, {"patient": owner, "person": packed_person})
    number_hashes = [database.lookup("intake.number", key) for key in keys]
    transaction.execute(
        NUMBERS.delete().where(NUMBERS.c.patient == owner, NUMBERS.c.number.in_(number_hashes))
    )
