"""The privacy hooks (erasure and export) of the site logs.

There is no accounting hook, because `client.record` logs the disclosures.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import sqlalchemy as sa

from consilium.appkit import PrivacyHooks
from consilium.applications.trials.database.schema import INVITATIONS, PEOPLE, RECIPIENTS
from consilium.applications.trials.database.tables import LogTables, account_key, delete_ranks
from consilium.applications.trials.database.values import Person
from consilium.database import DatabaseTransaction


def erase(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the name and the link of each participant who is this patient. Their entries stay in the audit trail."""
    for row in _participations(transaction, patient):
        delete_ranks(transaction, row.patient)
        transaction.execute(PEOPLE.delete().where(PEOPLE.c.patient == row.patient))
        transaction.retire_key(row.patient)


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's participations with all their entries, and the invitations that they were sent."""
    for row in _participations(transaction, patient):
        person = transaction.unpack(row.value, Person)
        yield "participations", person
        entries = LogTables(transaction, row.log).entries_of(person.participant)
        yield from (("entries", entry) for entry in entries)
    for row in transaction.rows_of(RECIPIENTS, patient):
        query = INVITATIONS.select().where(INVITATIONS.c.log == row.log, INVITATIONS.c.number == row.number)
        invitation_id, criteria_digest, _ = transaction.unpack(
            transaction.execute(query).one().value, tuple[bytes, bytes, bytes]
        )
        yield "invitations", {"invitation": invitation_id, "call": criteria_digest}


def _participations(transaction: DatabaseTransaction, patient: bytes) -> Sequence[sa.Row[Any]]:
    query = PEOPLE.select().where(PEOPLE.c.account == account_key(transaction.database, patient))
    return transaction.execute(query.order_by(PEOPLE.c.number)).all()


PRIVACY = PrivacyHooks(erase=erase, export=export, account=None)
