"""Synchronise an institution's claims database with the ledger: new claims, responses, appeals and payments.

    news = await catch_up(session, book)
    for claim in news.came: …

Ledger events identify the changed claims, and the private data gives their content. Anything unreadable is recorded
with its error and retried on each run. It may not have reached a node yet, or may concern a patient whom this payer
does not cover.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from consilium.applications.claims import client
from consilium.applications.claims.contract import CHANGED, PAYMENTS, Changed, Claim
from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim, KnownPayment
from consilium.applications.claims.errors import UNKNOWN_CLAIM
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.client import Bookmark, EventCursor, Session, in_parts
from consilium.ledger.api import EVENT_BYTES_MAX, Refused, codec


@dataclass(slots=True)
class SyncResult:
    """The result of a synchronisation: new claims, adjudicated claims, payments and read failures."""

    came: list[KnownClaim] = field(default_factory=list)
    answered: list[KnownClaim] = field(default_factory=list)
    paid: list[KnownPayment] = field(default_factory=list)
    unread: dict[bytes, Refused] = field(default_factory=dict)


async def catch_up(session: Session, book: ClaimsDatabase) -> SyncResult:
    """Bring an institution's claims database up to date. Raises Refused `rpc.*`."""
    bookmark = await Bookmark.resume(session.rpc, await book.cursor())
    cursor = EventCursor(session.rpc, (CHANGED.name,), session.identity, after=bookmark.position)
    claims: dict[bytes, None] = {}
    payments: defaultdict[bytes, list[bytes]] = defaultdict(list)
    async for item in cursor.read():
        told = codec.decode(item.event.data, Changed, EVENT_BYTES_MAX)
        claims[told.claim] = None
        if told.payment is not None:
            payments[told.payment].append(told.claim)
    news, before = SyncResult(), await book.unread()
    for one in before:
        of_payment = await book.claims_of(one)
        if of_payment:
            payments[one] = list(of_payment)
        else:
            claims[one] = None
    if not claims and not payments:
        return news
    states = dict(zip(claims, await client.look(session, list(claims)), strict=True))
    desks = PayerService(session, book), Billing(session, book)

    async def read(thing: bytes) -> None:
        try:
            if thing in payments:
                await _read_payment(session, book, thing, payments[thing], news)
            else:
                await _read(*desks, thing, states[thing], news)
        except Refused as refusal:
            if refusal.code.startswith("rpc."):
                raise
            news.unread[thing] = refusal

    await in_parts(list(states), read)
    await in_parts(list(payments), read)  # A remittance's lines open only with their claims.
    await book.keep_seen(
        states, payments, str(bookmark.at(cursor.position)), news.unread, before.keys() - news.unread.keys()
    )
    return news


async def _read(
    paying: PayerService, billing: Billing, claim: bytes, state: Claim | None, news: SyncResult
) -> None:
    """Read a changed claim: the claim itself for its payer, and any new response."""
    if state is None:
        return
    book = paying.book
    known = await book.claim(claim)
    if known is None and state.payer == paying.session.identity:
        known = await paying.read(claim)
        news.came.append(known)
    if known is None and state.reply is not None and await book.waiting(claim):
        raise UNKNOWN_CLAIM(f"the submission of {claim.hex()} has not finished")  # The next run reads it.
    if known is None or state.reply is None or await book.reply_seen(claim) == state.reply:
        return
    answered = await billing.read_reply(known)
    if answered.provider == billing.session.identity:
        news.answered.append(answered)


async def _read_payment(
    session: Session, book: ClaimsDatabase, payment: bytes, claims: Sequence[bytes], news: SyncResult
) -> None:
    known = await session.state(PAYMENTS, payment)
    if known is None or await book.payment(payment) is not None:
        return
    settled = [await book.claim(one) for one in claims]
    text = await client.payment_of(session, payment, [None if one is None else one.look for one in settled])
    paid = KnownPayment(payment, known.payer, known.provider, text, tuple(claims))
    await book.keep_payment(paid)
    news.paid.append(paid)
