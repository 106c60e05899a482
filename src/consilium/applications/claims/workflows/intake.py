"""Submit the queue of accepted X12 claims to the ledger.

A claim leaves the queue only after the ledger has recorded it, and its control number makes resubmission idempotent. If
the network is unavailable, the claim keeps waiting. An invalid claim stays in the queue with its error.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import Awaitable, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from consilium.appkit import ItemId, JobItems
from consilium.applications.claims import client
from consilium.applications.claims.contract import is_active
from consilium.applications.claims.database.store import KnownClaim, KnownCover, QueuedClaim
from consilium.applications.claims.errors import NUMBER_TAKEN, UNKNOWN_CARD, UNKNOWN_CLAIM
from consilium.applications.claims.formats import x12_names
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.model.documents import ClaimDocument, Insurance, Related, spellings
from consilium.applications.claims.workflows.billing import Billing, called, finish
from consilium.applications.claims.workflows.members import is_final
from consilium.formats import bounded, strict
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.applications.claims.database.tables import ClaimsTables

BATCH_MAX: Final = 128
"""The number of queued claims that are submitted together, and so share ledger transactions."""
CARD_TIMEOUT_S: Final = 600.0
LOCK_TIMEOUT_S: Final = 30.0
"""How long a gateway waits while another one submits a batch."""

_ID: Final = re.compile(r"[0-9a-fA-F]{32}")


def submitted(tables: ClaimsTables, control_number: str, provider_id: bytes) -> KnownClaim | None:
    """Return the provider's claim that has this control number, or None if it is not on the ledger."""
    return next(iter(tables.claims((f"{x12_names.CONTROL}|{control_number}",), "number", provider_id)), None)


def claims_numbered(tables: ClaimsTables, number: str) -> list[KnownClaim]:
    """Return the claims that have this ledger id, control number, provider's number or payer's number."""
    claim_with_id = tables.claim(bytes.fromhex(number)) if _ID.fullmatch(number) else None
    if claim_with_id is not None:
        return [claim_with_id]
    return tables.claims((number,), "value") or tables.claims((number,), "reply")


async def submit_batch(
    billing: Billing, card_codes: Sequence[bytes] | None = None, job_items: JobItems | None = None
) -> int:
    """Submit one batch of queued claims, and return how many have been submitted or rejected.

    The batch has the oldest queued claims, or those of the given member cards. Raises Refused if the network is
    unavailable, after storing the outcomes that are already certain. With `job_items`, any other failure is stored, and
    delays only the claims on the same card.
    """
    database = billing.book
    limit = BATCH_MAX if job_items is None else await job_items.page_size(BATCH_MAX)

    def next_batch(tables: ClaimsTables) -> list[QueuedClaim]:
        if card_codes is None:
            claims = page = tables.queue.oldest(rejected=False, limit=limit)
            # The claims of failed cards may fill a page, so the batch must have more cards than have failed.
            while len(page) == limit and len(cards := {claim.look for claim in claims}) <= limit - BATCH_MAX:
                page = tables.queue.oldest(rejected=False, limit=limit, skipped_cards=cards)
                claims = [*claims, *page]
            return claims
        queued_claims = [
            claim for card_code in dict.fromkeys(card_codes) for claim in tables.queue.on_cover(card_code)
        ]
        return [claim for claim in queued_claims if claim.error is None][:limit]

    if limit == BATCH_MAX and not await database.query(next_batch):
        return 0  # Nothing waits, and there is no earlier failure to forget.
    async with database.exclusive("queue", LOCK_TIMEOUT_S):
        await finish(billing.session, database)  # An interrupted attempt may have committed.
        batch = await database.query(next_batch)
        claims_by_card: defaultdict[bytes, list[QueuedClaim]] = defaultdict(list)
        for claim in batch:
            claims_by_card[claim.look].append(claim)
        outcomes: list[tuple[QueuedClaim, Refused | None]] = []

        async def submit_card(card_code: bytes) -> None:
            await _submit_in_order(billing, claims_by_card[card_code], outcomes)

        with strict.collect():  # Ignore the notes: we wrote these documents, and unparsed parts are kept.
            runs: list[Awaitable[object]] = (
                [submit_card(card_code) for card_code in claims_by_card]
                if job_items is None
                else [
                    job_items.for_each(
                        claims_by_card,
                        submit_card,
                        ItemId,
                        is_complete=len(batch) < limit,
                        items_at_once=BATCH_MAX,
                        timeout_s=CARD_TIMEOUT_S,
                    )
                ]
            )
            results = await asyncio.gather(*runs, return_exceptions=True)
        outcomes.sort(
            key=lambda outcome: outcome[1] is not None
        )  # A success must not delete a new rejection.
        await database.change(lambda tables: _store(tables, outcomes))
    if failure := next((result for result in results if isinstance(result, BaseException)), None):
        raise failure
    return len(outcomes)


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


async def _submit(billing: Billing, queued_claim: QueuedClaim) -> None:
    provider_id = billing.session.identity

    def load_related(tables: ClaimsTables) -> tuple[bool, KnownCover | None, list[KnownClaim]]:
        number = (
            queued_claim.earlier
            if queued_claim.action in ("replace", "void") and queued_claim.earlier
            else queued_claim.number
        )
        own_claims = [claim for claim in claims_numbered(tables, number) if claim.provider == provider_id]
        card_codes = tables.card_codes_of(queued_claim.look) if own_claims else []
        is_submitted = submitted(tables, queued_claim.control, provider_id) is not None
        return (
            is_submitted,
            tables.cover(queued_claim.look),
            [claim for claim in own_claims if claim.look in card_codes],
        )

    is_done, card, same_number_claims = await billing.book.query(load_related)
    if is_done:
        return
    if card is None:
        raise UNKNOWN_CARD("the card was deleted while the claim was waiting")
    (bill,) = read_bills(queued_claim.document)
    same_number_claims = [
        claim for claim in same_number_claims if (claim.text.bill.use == "claim") == (bill.use == "claim")
    ]
    if queued_claim.action == "void":
        await billing.void_once(await _claim_to_void(billing, queued_claim, same_number_claims))
        return
    bill = replace(
        bill,
        patient=bounded((*card.text.cover.patient, *bill.patient)),
        related=await _corrected_claim(billing, queued_claim, bill, same_number_claims),
        insurance=(*await _earlier_payers(billing, card, bill), *bill.insurance),
    )
    await billing.submit(bill, card=card)


async def _claim_to_void(
    billing: Billing, queued_claim: QueuedClaim, same_number_claims: Sequence[KnownClaim]
) -> KnownClaim:
    """Return the latest version of the claim that a void request refers to.

    A voided claim still counts, so that a repeated void cannot cancel a later claim with the same number.
    """
    if len(same_number_claims) > 1:
        states = await client.look(billing.session, [claim.id for claim in same_number_claims])
        same_number_claims = [
            claim
            for claim, state in zip(same_number_claims, states, strict=True)
            if state is None or state.state not in ("replaced", "resent")
        ]
    if len(same_number_claims) != 1:
        raise _unknown_original(queued_claim, len(same_number_claims))
    return same_number_claims[0]


async def _corrected_claim(
    billing: Billing, queued_claim: QueuedClaim, bill: ClaimDocument, same_number_claims: Sequence[KnownClaim]
) -> Related | None:
    """Return the claim that this one replaces, or the denied claim with the same number that it resubmits."""
    if queued_claim.action == "interim" or (
        queued_claim.action == "new" and (bill.use != "claim" or not same_number_claims)
    ):
        return None
    states = await client.look(billing.session, [claim.id for claim in same_number_claims])
    live_claims = [
        (claim, state)
        for claim, state in zip(same_number_claims, states, strict=True)
        if state is not None and state.state not in ("replaced", "resent", "voided")
    ]
    if queued_claim.action == "replace" and len(live_claims) != 1:
        raise _unknown_original(queued_claim, len(live_claims))
    if queued_claim.action == "new" and any(is_active(state) for _, state in live_claims):
        raise NUMBER_TAKEN(
            f"another claim has the number {queued_claim.number}; use frequency 7 to replace it"
        )
    if not live_claims:
        return None
    names = live_claims[-1][0].text.bill.names
    return Related(claim=tuple(name for name in names if ":" in name) or names, how=None)


def _unknown_original(queued_claim: QueuedClaim, match_count: int) -> Refused:
    number = queued_claim.earlier or queued_claim.number
    return UNKNOWN_CLAIM(f"{match_count or 'no'} current claims of this member have the number {number}")


async def _earlier_payers(billing: Billing, card: KnownCover, bill: ClaimDocument) -> list[Insurance]:
    """Return the network's payers that have decided the services of a secondary claim, in order."""
    if not x12_names.reports_prior_payment(bill):
        return []
    services = _services(bill)
    related_claims = [
        claim
        for claim in await billing.book.of_same_patient(card.view.look)
        if claim.provider == billing.session.identity
        and claim.payer != card.view.payer
        and claim.text.bill.use == "claim"
        and not services.isdisjoint(_services(claim.text.bill))
    ]
    states = (
        await client.look(billing.session, [claim.id for claim in related_claims]) if related_claims else []
    )
    return [
        Insurance(coverage=(called(claim),), is_this=False, answer=claim.reply.reply.names)
        for claim, state in zip(related_claims, states, strict=True)
        if claim.reply is not None and state is not None and state.state in ("denied", "granted", "paid")
    ]


def _services(bill: ClaimDocument) -> set[tuple[str, object]]:
    return {(code, line.first_day) for line in bill.lines for code in spellings(line.service)}
