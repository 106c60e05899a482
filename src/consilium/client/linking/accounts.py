"""Find an account's links to other accounts from its wallet and the ledger.

The ids of the link records derive sequentially from the wallet, and each record's bundle id conceals the other
account's id. The wallet holder can therefore list the links without an access request and leaves no access log
entry.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.linking import document
from consilium.client.linking.document import LinkedAccount
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.derived_ids import hidden_id, own_id
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

LINKS_MAX: Final = 64
"""The maximum number of links per account, including ended ones."""
_NUMBER_BYTES: Final = 2


def as_patient(session: Session, wallet: Wallet) -> Session:
    """Return a session for the patient's wallet on the same node."""
    return Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms, certified=True)


async def links_of(session: Session, wallet: Wallet) -> list[LinkedAccount]:
    """Return the accounts linked to a wallet's account.

    This does not detect that the other account withdrew its half; only the link document (`found`) shows that.
    """
    found = []
    async for identifier, known in halves_of(session, wallet):
        end = document.end_of(wallet, identifier)
        stands = await CertifiedState(session.rpc).judge(
            partial(_stands, account=wallet.identity, record=identifier, end=end)
        )
        if stands:
            other = bundle_of(wallet, identifier, known.bundle)
            found.append(LinkedAccount(other, identifier, end, known.anchored_ms))
    return found


def bundle_of(wallet: Wallet, record: bytes, other: bytes) -> bytes:
    """Convert the other account's id to the bundle id that conceals it, or back. The function is its own inverse."""
    return hidden_id(wallet, other, "linked account", record)


async def halves_of(session: Session, wallet: Wallet) -> AsyncIterator[tuple[bytes, records.Record]]:
    """Yield the id and state entry of every link record that the wallet's account ever had, oldest first."""
    for number in range(LINKS_MAX):
        identifier = _half_id(wallet, number)
        known = await session.state(records.RECORDS, identifier)
        if known is None:
            return
        yield identifier, known


def _half_id(wallet: Wallet, number: int) -> bytes:
    return own_id(wallet, "account link", number.to_bytes(_NUMBER_BYTES, "big"))


def _stands(state: StateReader, account: bytes, record: bytes, end: bytes) -> bool:
    is_there = records.visible_record(state, record) is not None
    return is_there and not document.is_withdrawn(state, account, end)


async def record_for(session: Session, wallet: Wallet, other: bytes) -> bytes:
    """Return the record id for this account's half of a link: the existing one if already linked, otherwise the next
    unused.
    """
    for linked in await links_of(session, wallet):
        if linked.account == other:
            return linked.record
    count = len([identifier async for identifier, _ in halves_of(session, wallet)])
    if count == LINKS_MAX:
        raise Refused("links.too_many", f"an account can have at most {LINKS_MAX} links")
    return _half_id(wallet, count)
