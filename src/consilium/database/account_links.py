"""The store of the verified links between accounts that the institution has seen.

The ledger decides whether a link is in effect, so a row that a restore brings back cannot revive a withdrawn link.
Ask `database.people` for a person's accounts. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.client.linking.document import Link, read_link
from consilium.database.connection import DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column
from consilium.ledger.errors import Refused

PATIENTS_PER_QUERY: Final = 500

SCHEMA: Final = StoreSchema("account_links", after=("consilium.database.staff_merges",))
LINKS: Final = SCHEMA.table(
    "links",
    patient_column(primary_key=True),
    sa.Column("link", sa.LargeBinary, primary_key=True, index=True),
    sa.Column("is_active", sa.Boolean, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
"""One row for each account of a link. Both accounts' keys encrypt the value, so either erasure makes it unreadable."""
SEARCHES: Final = SCHEMA.table("searches", patient_column(primary_key=True), retainable=False)
"""The followed accounts whose earlier records the gateway has searched for links."""
_LINKS_AMONG: Final = LINKS.select().where(
    LINKS.c.patient.in_(sa.bindparam("some", expanding=True, type_=sa.LargeBinary))
)


class StoredLink(NamedTuple):
    """A link, and whether it was in effect when the institution last asked the ledger."""

    link: Link
    was_active: bool


def among(transaction: DatabaseTransaction, accounts: Collection[bytes]) -> dict[bytes, list[StoredLink]]:
    """Return the links of each of these accounts that has any, oldest first."""
    accounts_by_ref = {transaction.database.patient_ref(account): account for account in accounts}
    refs = list(accounts_by_ref)
    links: dict[bytes, list[StoredLink]] = {}
    for start in range(0, len(refs), PATIENTS_PER_QUERY):
        for row in transaction.execute(
            _LINKS_AMONG, {"some": refs[start : start + PATIENTS_PER_QUERY]}
        ).all():
            try:
                link = read_link(transaction.decrypt(transaction.decrypt(row.value)))
            except Refused as refusal:
                if refusal.code != "database.erased":
                    raise
            else:
                links.setdefault(accounts_by_ref[row.patient], []).append(
                    StoredLink(link, bool(row.is_active))
                )
    for account_links in links.values():
        account_links.sort(key=lambda stored: (stored.link.time_ms, stored.link.accounts))
    return links


def save(transaction: DatabaseTransaction, link: Link, *, is_active: bool) -> None:
    """Store a link whose signatures the caller has verified. Raises Refused `database.erased`."""
    database = transaction.database
    key = database.lookup("account link", *(link.record_in(account) for account in link.accounts))
    owners = [database.patient_ref(bytes(account)) for account in link.accounts]
    rows = []
    for owner, other_owner in zip(owners, reversed(owners), strict=True):
        value = transaction.encrypt(owner, transaction.encrypt(other_owner, link.to_json()))
        rows.append({"patient": owner, "link": key, "is_active": is_active, "value": value})
    transaction.upsert(LINKS, rows)


@SCHEMA.before_erasure
def _delete_both_rows(transaction: DatabaseTransaction, patient: bytes) -> None:
    for key in [row.link for row in transaction.rows_of(LINKS, patient)]:
        transaction.execute(LINKS.delete().where(LINKS.c.link == key))
