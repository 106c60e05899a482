"""Linking two accounts of one person: who may read one chart learns of the other, and a denial counts for both.

    await linking.link(hospital, ada, ada_elsewhere)

What is signed, and by whom, stands in `client.linking.document`. No function here takes two charts and finds that they
are one person's: somebody says so. On the chain the two accounts have nothing in common: each gets a record like any
other, in a transaction of its own. `unlinking` parts them again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from consilium.client.certified_state import CertifiedState
from consilium.client.linking import accounts, document
from consilium.client.linking.accounts import as_patient as as_patient, links_of as links_of
from consilium.client.linking.document import Link, Linked as Linked, Sealed
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.consent import linked_denials
from consilium.client.operations.consent.linked_denials import KeptUp
from consilium.client.operations.records import records as recording, writing
from consilium.client.operations.records.records import Payload
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.people import identity, representation
from consilium.contracts.records import records
from consilium.ledger.errors import Refused


@dataclass(frozen=True, slots=True)
class Held:
    """An account whose wallet is at hand. `kept` says that the session's institution keeps it for the patient."""

    wallet: Wallet
    kept: bool = False


async def link(
    session: Session, one: Wallet, other: Wallet, reason: str = "", *, vaults: Sequence[RpcClient] = ()
) -> Link:
    """Link two accounts whose patient is here with the wallets of both. The session's institution records it.

    Called again after it was cut off, it goes on. Raises Refused `links.one_account`, `links.linked_already`, and as
    `import_records`.
    """
    held = [Held(one), Held(other)]
    drawn = await sign(session, await propose(session, one.identity, other.identity, reason), held)
    await enter(session, drawn, held, vaults=vaults)
    return drawn


async def propose(session: Session, one: bytes, other: bytes, reason: str = "") -> Link:
    """A link that nobody signed yet. Raises Refused `records.not_a_patient`, `links.one_account`."""
    for account in (one, other):
        if (await session.identity_of(account)).kind != identity.PATIENT:
            raise Refused("records.not_a_patient", account.hex())
    return document.draw_up(session.chain_id, (one, other), await session.tip_ms(), reason)


async def sign(session: Session, drawn: Link, held: Sequence[Held]) -> Link:
    """The link with what is said here: by the accounts whose wallets are at hand, and by the session's institution
    where it keeps one of these, or has none of them: then it is another institution that vouches for the link.

    Raises Refused `links.not_managed` where an institution would speak for an account that it does not manage,
    `links.linked_already`, `links.bad_document`.
    """
    for one in held:
        if one.kept:
            await _require_managed(session, one.wallet.identity)
        record = await accounts.record_for(session, one.wallet, drawn.other(one.wallet.identity))
        kept_by = session.identity if one.kept else None
        drawn = document.signed_by_account(drawn, one.wallet, record, kept_by)
    await _require_new(session, held)
    if not held or any(one.kept for one in held):
        drawn = document.vouched_for(drawn, session)
    await _require_signed(session, drawn)
    return drawn


async def enter(
    session: Session, drawn: Link, held: Sequence[Held], *, vaults: Sequence[RpcClient] = ()
) -> list[KeptUp]:
    """Record a link that everybody signed in the accounts whose wallets are at hand, and copy the denials there.

    Each account has a transaction of its own. The link counts once it is in both. Raises Refused `links.incomplete`,
    `links.bad_document`, and as `import_records`.
    """
    if drawn.lacks is not None:
        raise Refused("links.incomplete", f"it lacks {drawn.lacks}")
    await _require_signed(session, drawn)
    wallets = {one.wallet.identity: one.wallet for one in held}
    for account, wallet in wallets.items():
        record, other = drawn.record_in(account), drawn.other(account)
        if await session.state(records.RECORDS, record) is not None:
            continue
        payload = Payload(drawn.to_json(), document.HEADER, (GENERAL,), record)
        bundle = accounts.bundle_of(wallet, record, other)
        await writing.invite(as_patient(session, wallet), session.identity)
        done = await recording.import_records(session, account, [payload], vaults=vaults, bundle=bundle)
        await session.rpc.wait(done.transactions[-1], certified=True)
    return [
        await linked_denials.keep_up(
            as_patient(session, wallet), drawn.other(account), wallets.get(drawn.other(account))
        )
        for account, wallet in wallets.items()
    ]


async def found(session: Session, opened: Iterable[Opened]) -> list[Sealed]:
    """The links that stand in records that were read together, one for each other account."""
    sealed = {}
    for one in opened:
        known = await document.sealed_in(session, one.record, one.header.fields, one.payload)
        if known is not None:
            sealed[known.other] = known
    return list(sealed.values())


# --- inside ---------------------------------------------------------------------------------------------------------


async def _require_signed(session: Session, drawn: Link) -> None:
    now_ms = await session.tip_ms()
    await CertifiedState(session.rpc).judge(
        lambda state: document.require_signed(state, drawn, session.chain_id, now_ms)
    )


async def _require_managed(session: Session, account: bytes) -> None:
    """Who keeps a wallet for a patient manages the account: after a take-over nobody does."""
    known = await CertifiedState(session.rpc).judge(lambda state: representation.account_of(state, account))
    if known.manager != session.identity:
        raise Refused("links.not_managed", account.hex())


async def _require_new(session: Session, held: Sequence[Held]) -> None:
    """Accounts that are linked by way of a third would copy each other's denials for ever."""
    neighbours = [{linked.account for linked in await links_of(session, one.wallet)} for one in held]
    if len(neighbours) == 2 and neighbours[0] & neighbours[1]:
        shared = min(neighbours[0] & neighbours[1])
        raise Refused("links.linked_already", f"by way of account {shared.hex()}")
