"""Bind each login name to one account at the identity provider.

A provider may give an address or user name to another person, and only `iss` with `sub` is stable (OpenID Connect Core,
section 5.7). The first login therefore binds the name to that pair, until the operator releases it.
All functions block.
"""

from __future__ import annotations

from typing import NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction
from consilium.gateway.protocols.smart.schema import ACCOUNTS
from consilium.gateway.protocols.smart.store import Person, Store, lookup
from consilium.gateway.shared.state import rows
from consilium.ledger.errors import Refused


class ProviderAccount(NamedTuple):
    """The provider's `iss` and `sub` for a user."""

    issuer: str
    subject: str


def bound_person(store: Store, account: ProviderAccount) -> Person | None:
    """Return the staff member whom an account has logged in as before, perhaps under another name."""
    with store.database.read() as transaction:
        row = rows.first(transaction, ACCOUNTS, ACCOUNTS.c.account == _hash(store.database, account))
        subject = None if row is None else transaction.unpack(row.value, str)
    return None if subject is None else store.person(subject)


def bind(store: Store, person: Person, account: ProviderAccount) -> None:
    """Bind a staff member's login to an account, unless it is already.

    Raises:
        Refused: `smart.other_account` if the login has another account, or the account is another practitioner's.
    """
    database, account_hash = store.database, _hash(store.database, account)
    with database.read() as transaction:
        if _bound_account(transaction, person) == account_hash:
            return
    with database.write() as transaction:
        if _bound_account(transaction, person) not in (None, account_hash):
            raise Refused("smart.other_account", "another account has logged in with this name before")
        earlier_person = bound_person(store, account)
        if earlier_person is not None and earlier_person.practitioner != person.practitioner:
            raise Refused("smart.other_account", "this account has logged in as another practitioner before")
        row = {
            "subject": lookup(database, "subject", person.subject),
            "account": account_hash,
            "value": transaction.pack(None, person.subject),
        }
        transaction.upsert(ACCOUNTS, row)


def _bound_account(transaction: DatabaseTransaction, person: Person) -> bytes | None:
    subject_hash = lookup(transaction.database, "subject", person.subject)
    query = sa.select(ACCOUNTS.c.account).where(ACCOUNTS.c.subject == subject_hash)
    account_hash: bytes | None = transaction.execute(query).scalar()
    return account_hash


def _hash(database: Database, account: ProviderAccount) -> bytes:
    return database.lookup("logins.account", rows.utf8(account.issuer), rows.utf8(account.subject))
