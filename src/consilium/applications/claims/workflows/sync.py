"""Synchronise an institution's claims database with the ledger: new claims, responses, appeals and payments.

    news = await catch_up(session, book)
    for claim in news.came: …

Ledger events identify the changed claims, and the private data gives their content. Anything unreadable is recorded
with its error and retried on each run. It may not have reached a node yet, or may concern a patient whom this payer
does not cover.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from consilium.appkit import Nature, nature_of
from consilium.applications.claims import client
from consilium.applications.claims.contract import CHANGED, PAYMENTS, Changed, Claim
from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim, KnownPayment
from consilium.applications.claims.errors import UNKNOWN_CLAIM
from consilium.applications.claims.model.drafts import draft_number_in
from consilium.applications.claims.workflows import shared_cards
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.client import Bookmark, EventCursor, Session, in_parts
from consilium.ledger.api import EVENT_BYTES_MAX, Refused, codec

FETCHED_MAX: Final = 64
"""The number of new claims that a run fetches before it stores them."""


@dataclass(slots=True)
class SyncResult:
    """The result of a synchronisation: new claims, adjudicated claims, payments and read failures."""

    came: list[KnownClaim] = field(default_factory=list)
    answered: list[KnownClaim] = field(default_factory=list)
    paid: list[KnownPayment] = field(default_factory=list)
    unread: dict[bytes, Refused] = field(default_factory=dict)
    bugs: dict[bytes, Exception] = field(default_factory=dict)
    """The unexpected exceptions among the read failures."""


async def catch_up(session: Session, database: ClaimsDatabase) -> SyncResult:
    """Bring an institution's claims database up to date. Raises Refused `rpc.*`."""
    await Billing(session, database).recover_claims()
    await shared_cards.register_pending(Billing(session, database))
    bookmark = await Bookmark.resume(session.rpc, await database.cursor())
    cursor = EventCursor(session.rpc, (CHANGED.name,), session.identity, after=bookmark.position)
    changed_claims: dict[bytes, None] = {}
    claims_by_payment: defaultdict[bytes, list[bytes]] = defaultdict(list)
    async for event_entry in cursor.read():
        change = codec.decode(event_entry.event.data, Changed, EVENT_BYTES_MAX)
        changed_claims[change.claim] = None
        if change.payment is not None:
            claims_by_payment[change.payment].append(change.claim)
    sync_result, unread_before = SyncResult(), await database.unread()
    unread_claims: dict[bytes, None] = {}
    for object_id in unread_before:
        claim_ids = await database.claims_of(object_id)
        if claim_ids:
            claims_by_payment[object_id] = list(claim_ids)
        else:
            unread_claims[object_id] = None
    changed_claims = unread_claims | changed_claims  # The unread claims are the older ones.
    if not changed_claims and not claims_by_payment:
        if cursor.position != bookmark.position:
            await database.save_sync_result({}, {}, str(bookmark.at(cursor.position)), {}, ())
        return sync_result
    states = dict(zip(changed_claims, await client.look(session, list(changed_claims)), strict=True))
    billing = Billing(session, database)

    async def read(object_id: bytes) -> None:
        with _recording_failure(object_id, sync_result):
            if object_id in claims_by_payment:
                await _read_payment(session, database, object_id, claims_by_payment[object_id], sync_result)
            else:
                await _read_response(billing, object_id, states[object_id], sync_result)

    await _receive_claims(PayerService(session, database), states, sync_result)
    await in_parts([claim_id for claim_id in states if claim_id not in sync_result.unread], read)
    await in_parts(list(claims_by_payment), read)  # Payment lines are decrypted with their claims' keys.
    # The next run retries in this order, so it must not depend on which request failed first.
    sync_result.unread = {
        object_id: sync_result.unread[object_id]
        for object_id in (*states, *claims_by_payment)
        if object_id in sync_result.unread
    }
    await database.save_sync_result(
        states,
        claims_by_payment,
        str(bookmark.at(cursor.position)),
        sync_result.unread,
        unread_before.keys() - sync_result.unread.keys(),
    )
    return sync_result


@contextmanager
def _recording_failure(object_id: bytes, sync_result: SyncResult) -> Iterator[None]:
    """Record why a claim or payment is unreadable. An outage of the node ends the run instead."""
    try:
        yield
    except Refused as refusal:
        if nature_of(refusal) is Nature.OUTAGE:
            raise
        sync_result.unread[object_id] = refusal
    except Exception as error:  # noqa: BLE001 - Every request synchronises first, so one claim must not stop it.
        sync_result.bugs[object_id] = error
        sync_result.unread[object_id] = Refused("cli.internal", type(error).__name__)


async def _receive_claims(
    payer_service: PayerService, states: Mapping[bytes, Claim | None], sync_result: SyncResult
) -> None:
    """Fetch the new claims to this payer concurrently, and store them in the ledger's order.

    Claims are decided in the stored order, which determines who bears the deductible and which claim is the duplicate.
    """
    database, payer_id = payer_service.book, payer_service.session.identity
    own_states = {claim_id: state for claim_id, state in states.items() if state and state.payer == payer_id}
    claim_ids = list(own_states)

    async def fetch_new(claim_id: bytes) -> KnownClaim | None:
        with _recording_failure(claim_id, sync_result):
            if await database.claim(claim_id) is None:
                return await payer_service.fetch(claim_id, own_states[claim_id])
        return None

    for start in range(0, len(claim_ids), FETCHED_MAX):
        for claim in filter(None, await in_parts(claim_ids[start : start + FETCHED_MAX], fetch_new)):
            with _recording_failure(claim.id, sync_result):
                await database.keep_received_claim(claim)
                sync_result.came.append(claim)


async def _read_response(
    billing: Billing, claim_id: bytes, state: Claim | None, sync_result: SyncResult
) -> None:
    """Fetch any new response to a changed claim."""
    if state is None:
        return
    database = billing.book
    known_claim = await database.claim(claim_id)
    if known_claim is None and state.reply is not None and await database.waiting(claim_id):
        raise UNKNOWN_CLAIM(f"the submission of {claim_id.hex()} has not finished")  # The next run reads it.
    is_provider = state.provider == billing.session.identity
    if known_claim and is_provider and (draft_number := draft_number_in(known_claim.text.bill)):
        await database.change(lambda tables: tables.drafts.reopen(draft_number))
    if known_claim is None or state.reply is None or await database.reply_seen(claim_id) == state.reply:
        return
    answered_claim = await billing.read_reply(known_claim)
    if answered_claim.provider == billing.session.identity:
        sync_result.answered.append(answered_claim)


async def _read_payment(
    session: Session,
    database: ClaimsDatabase,
    payment_id: bytes,
    claim_ids: Sequence[bytes],
    sync_result: SyncResult,
) -> None:
    payment_state = await session.state(PAYMENTS, payment_id)
    if payment_state is None or await database.payment(payment_id) is not None:
        return
    settled_claims = [await database.claim(claim_id) for claim_id in claim_ids]
    payment_content = await client.payment_of(
        session, payment_id, [None if claim is None else claim.look for claim in settled_claims]
    )
    known_payment = KnownPayment(
        payment_id, payment_state.payer, payment_state.provider, payment_content, tuple(claim_ids)
    )
    await database.keep_payment(known_payment)
    sync_result.paid.append(known_payment)
