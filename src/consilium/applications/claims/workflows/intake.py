"""Submit the queue of accepted X12 claims to the ledger.

A claim leaves the queue only after the ledger has it, and its control number makes a second attempt harmless. If
the network is unavailable, it keeps waiting. If it is invalid, it stays in the queue with its error.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from consilium.applications.claims import client
from consilium.applications.claims.contract import is_active
from consilium.applications.claims.database.store import KnownClaim, KnownCover, QueuedClaim
from consilium.applications.claims.errors import NUMBER_TAKEN, UNKNOWN_CARD, UNKNOWN_CLAIM
from consilium.applications.claims.formats import x12_names
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.model.documents import Bill, Insurance, Related, spellings
from consilium.applications.claims.workflows.billing import Billing, called, finish
from consilium.applications.claims.workflows.members import is_final
from consilium.formats import bounded, strict
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.applications.claims.database.tables import ClaimsTables

BATCH_MAX: Final = 128
"""The number of queued claims that are submitted together, and so share ledger transactions."""
LOCK_TIMEOUT_S: Final = 30.0
"""How long a gateway waits while another one submits a batch."""

_ID: Final = re.compile(r"[0-9a-fA-F]{32}")


def submitted(tables: ClaimsTables, control: str, provider: bytes) -> KnownClaim | None:
    """Return the provider's claim that has this control number, or None if it is not on the ledger."""
    return next(iter(tables.claims((f"{x12_names.CONTROL}|{control}",), "number", provider)), None)


def claims_numbered(tables: ClaimsTables, number: str) -> list[KnownClaim]:
    """Return the claims that have this ledger id, control number, provider's number or payer's number."""
    by_id = tables.claim(bytes.fromhex(number)) if _ID.fullmatch(number) else None
    if by_id is not None:
        return [by_id]
    return tables.claims((number,), "value") or tables.claims((number,), "reply")


async def submit_batch(billing: Billing, looks: Sequence[bytes] | None = None) -> int:
    """Submit the oldest waiting claims, or those on the given cards, and return how many there were.

    Raises Refused if the network is unavailable, after storing the outcomes that are certain.
    """
    book = billing.book

    def waiting(tables: ClaimsTables) -> list[QueuedClaim]:
        if looks is None:
            return tables.queue.oldest(rejected=False, limit=BATCH_MAX)
        found = [one for look in dict.fromkeys(looks) for one in tables.queue.on_cover(look)]
        return [one for one in found if one.error is None][:BATCH_MAX]

    if not await book.query(waiting):
        return 0
    async with book.exclusive("queue", LOCK_TIMEOUT_S):
        await finish(billing.session, book)  # An interrupted attempt may have committed.
        batch = await book.query(waiting)
        by_card: defaultdict[bytes, list[QueuedClaim]] = defaultdict(list)
        for one in batch:
            by_card[one.look].append(one)
        outcomes: list[tuple[QueuedClaim, Refused | None]] = []
        with strict.collect():  # The documents are ours, and their unread parts travel with them.
            runs = [_submit_in_order(billing, some, outcomes) for some in by_card.values()]
            failures = await asyncio.gather(*runs, return_exceptions=True)
        outcomes.sort(key=lambda one: one[1] is not None)  # A success must not delete a new rejection.
        await book.change(lambda tables: _store(tables, outcomes))
    if failure := next(filter(None, failures), None):
        raise failure
    return len(batch)


def _store(tables: ClaimsTables, outcomes: Sequence[tuple[QueuedClaim, Refused | None]]) -> None:
    for claim, refusal in outcomes:
        if refusal is None:
            tables.queue.complete(claim)
        else:
            tables.queue.reject(claim, refusal.code, refusal.words)


async def _submit_in_order(
    billing: Billing, claims: Sequence[QueuedClaim], outcomes: list[tuple[QueuedClaim, Refused | None]]
) -> None:
    """Submit one card's claims in order, because a later one may replace an earlier one."""
    for claim in claims:
        try:
            await _submit(billing, claim)
        except Refused as refusal:
            if not is_final(refusal):
                raise
            outcomes.append((claim, refusal))
        else:
            outcomes.append((claim, None))


async def _submit(billing: Billing, queued: QueuedClaim) -> None:
    own = billing.session.identity

    def related(tables: ClaimsTables) -> tuple[bool, KnownCover | None, list[KnownClaim]]:
        number = queued.earlier if queued.action in ("replace", "void") and queued.earlier else queued.number
        found = [one for one in claims_numbered(tables, number) if one.provider == own]
        looks = tables.looks_of(queued.look) if found else []
        is_done = submitted(tables, queued.control, own) is not None
        return is_done, tables.cover(queued.look), [one for one in found if one.look in looks]

    is_done, card, namesakes = await billing.book.query(related)
    if is_done:
        return
    if card is None:
        raise UNKNOWN_CARD("the card was deleted while the claim was waiting")
    (bill,) = read_bills(queued.document)
    namesakes = [one for one in namesakes if (one.text.bill.use == "claim") == (bill.use == "claim")]
    if queued.action == "void":
        await billing.void_once(await _to_void(billing, queued, namesakes))
        return
    bill = replace(
        bill,
        patient=bounded((*card.text.cover.patient, *bill.patient)),
        related=await _corrected(billing, queued, bill, namesakes),
        insurance=(*await _earlier_payers(billing, card, bill), *bill.insurance),
    )
    await billing.submit(bill, card=card)


async def _to_void(billing: Billing, queued: QueuedClaim, namesakes: Sequence[KnownClaim]) -> KnownClaim:
    """Return the latest version of the claim that a void names.

    A voided claim still counts, so that a repeated void cannot cancel a later claim with the same number.
    """
    if len(namesakes) > 1:
        states = await client.look(billing.session, [one.id for one in namesakes])
        namesakes = [
            one
            for one, state in zip(namesakes, states, strict=True)
            if state is None or state.state not in ("replaced", "resent")
        ]
    if len(namesakes) != 1:
        raise _unknown_original(queued, len(namesakes))
    return namesakes[0]


async def _corrected(
    billing: Billing, queued: QueuedClaim, bill: Bill, namesakes: Sequence[KnownClaim]
) -> Related | None:
    """Return the claim that this one replaces, or the denied claim with the same number that it resubmits."""
    if queued.action == "interim" or (queued.action == "new" and (bill.use != "claim" or not namesakes)):
        return None
    states = await client.look(billing.session, [one.id for one in namesakes])
    live = [
        (one, state)
        for one, state in zip(namesakes, states, strict=True)
        if state is not None and state.state not in ("replaced", "resent", "voided")
    ]
    if queued.action == "replace" and len(live) != 1:
        raise _unknown_original(queued, len(live))
    if queued.action == "new" and any(is_active(state) for _, state in live):
        raise NUMBER_TAKEN(f"another claim has the number {queued.number}; use frequency 7 to replace it")
    if not live:
        return None
    names = live[-1][0].text.bill.names
    return Related(claim=tuple(one for one in names if ":" in one) or names, how=None)


def _unknown_original(queued: QueuedClaim, count: int) -> Refused:
    number = queued.earlier or queued.number
    return UNKNOWN_CLAIM(f"{count or 'no'} current claims of this member have the number {number}")


async def _earlier_payers(billing: Billing, card: KnownCover, bill: Bill) -> list[Insurance]:
    """Return the network's payers that have decided the services of a secondary claim, in order."""
    if not x12_names.reports_prior_payment(bill):
        return []
    services = _services(bill)
    found = [
        one
        for one in await billing.book.of_same_patient(card.view.look)
        if one.provider == billing.session.identity
        and one.payer != card.view.payer
        and one.text.bill.use == "claim"
        and not services.isdisjoint(_services(one.text.bill))
    ]
    states = await client.look(billing.session, [one.id for one in found]) if found else []
    return [
        Insurance(coverage=(called(one),), is_this=False, answer=one.reply.reply.names)
        for one, state in zip(found, states, strict=True)
        if one.reply is not None and state is not None and state.state in ("denied", "granted", "paid")
    ]


def _services(bill: Bill) -> set[tuple[str, object]]:
    return {(code, line.first_day) for line in bill.lines for code in spellings(line.service)}
