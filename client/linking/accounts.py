"""What an account's wallet knows of its links: which accounts, since when, and in which records the documents are.

The ids of these records follow from the wallet, one after the other, and that of a record's bundle hides the other
account. So whoever has the wallet finds its links with the ledger alone, asks nobody to read, and leaves no trace.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.linking import document
from consilium.client.linking.document import Linked
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.client.wallet.own_ids import hidden_id, own_id
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

LINKS_MAX: Final = 64
"""Of one account, those that ended among them."""
_NUMBER_BYTES: Final = 2


def as_patient(session: Session, wallet: Wallet) -> Session:
    """A session of an account's own, at the same node."""
    return Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms, certified=True)


async def links_of(session: Session, wallet: Wallet) -> list[Linked]:
    """The accounts that a wallet's account is linked with, as far as the wallet and the ledger tell: whether the other
    account took its half back, the document says (`found`)."""
    found = []
    async for identifier, known in halves_of(session, wallet):
        end = document.end_of(wallet, identifier)
        stands = await CertifiedState(session.rpc).judge(
            partial(_stands, account=wallet.identity, record=identifier, end=end)
        )
        if stands:
            other = bundle_of(wallet, identifier, known.bundle)
            found.append(Linked(other, identifier, end, known.anchored_ms))
    return found


def bundle_of(wallet: Wallet, record: bytes, other: bytes) -> bytes:
    """The id of the bundle that a half is in, which hides the other account; and from that id the account again."""
    return hidden_id(wallet, other, "linked account", record)


async def halves_of(session: Session, wallet: Wallet) -> AsyncIterator[tuple[bytes, records.Record]]:
    """The records that ever had a link in a wallet's account, with their entries, oldest first."""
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
    return is_there and not document.is_taken_back(state, account, end)


async def record_for(session: Session, wallet: Wallet, other: bytes) -> bytes:
    """Where the wallet's half goes: where it is, if the two are linked on this side; else a record yet to be made."""
    for linked in await links_of(session, wallet):
        if linked.account == other:
            return linked.record
    count = len([identifier async for identifier, _ in halves_of(session, wallet)])
    if count == LINKS_MAX:
        raise Refused("links.too_many", f"an account has at most {LINKS_MAX}")
    return _half_id(wallet, count)
