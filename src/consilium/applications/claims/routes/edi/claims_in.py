"""Accept the claims of an 837, and say in the 277CA what became of each.

An accepted claim is in the durable queue. A small file is also submitted to the ledger before it is answered, so its
277CA includes the ledger's verdict. A large file is submitted in the background.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import date
from typing import Final, Literal, NamedTuple

import msgspec

from consilium.applications.claims import client
from consilium.applications.claims.contract import NOT_THE_PAYER
from consilium.applications.claims.database.store import KnownCover, QueuedClaim
from consilium.applications.claims.errors import NOT_BILLABLE, NUMBER_TAKEN
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.documents import Bill
from consilium.applications.claims.routes.edi import values
from consilium.applications.claims.routes.edi.claim_documents import (
    KeptClaim,
    claim_document,
    control_of,
    kept_claims,
)
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.routes.edi.parties import Directory
from consilium.applications.claims.routes.edi.statuses import acknowledgment_of
from consilium.applications.claims.workflows import coverage_match, intake
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.members import Member, card_on, is_final
from consilium.applications.claims.workflows.published_plans import PlanSnapshot
from consilium.formats import strict
from consilium.ledger.api import Refused, refused_by_others

IMMEDIATE_MAX: Final = 50
"""The maximum number of claims in a file that is submitted to the ledger before it is answered."""
IMMEDIATE_TIMEOUT_S: Final = 20.0
"""How long a small file waits for the ledger. After that, its claims are acknowledged as queued."""
CHECKED_AT_ONCE: Final = 500
"""The number of claims that are converted, checked and stored together."""

Action = Literal["interim", "new", "replace", "void"]
ACTIONS: Final[dict[str, Action]] = {
    "1": "new",
    "2": "interim",
    "3": "interim",
    "4": "interim",
    "7": "replace",
    "8": "void",
}
"""The meaning of each claim frequency code (CLM05-3) that is supported."""


class _Candidate(NamedTuple):
    kept: KeptClaim
    source: bytes
    control: str
    member: Member


async def accept_claims(
    exchange: Exchange, kind: x12.Kind, batch: x12.ClaimBatch, *, is_test: bool, is_small: bool
) -> list[x12.ClaimOutcome]:
    """Check and queue the claims of a transaction, and return their outcomes in order."""
    candidates = await asyncio.to_thread(lambda: [_candidate(one) for one in kept_claims(kind, batch)])
    checker = Billing(exchange.office.session, exchange.office.book)
    checker.plans = PlanSnapshot(checker.session)
    unbillable = _why_unbillable(batch, is_test=is_test)
    errors: list[Refused | None] = []
    looks: list[bytes] = []
    for start in range(0, len(candidates), CHECKED_AT_ONCE):
        checked = await _check(
            exchange, checker, candidates[start : start + CHECKED_AT_ONCE], batch.header.day
        )
        errors += [one if isinstance(one, Refused) else unbillable for one in checked]
        if unbillable is None:
            queued = [one for one in checked if isinstance(one, QueuedClaim)]
            await enqueue(exchange, queued)
            looks += [one.look for one in queued]
    controls = [one.control for one in candidates]
    left = await submit_now(exchange, looks, controls) if is_small else None
    outcomes = []
    for control, error in zip(controls, errors, strict=True):
        entry = None if left is None else left.get(control)
        late = None if entry is None or entry.error is None else refused_by_others(*entry.error)
        outcomes.append(
            acknowledgment_of(control, error or late, is_queued=left is None or entry is not None)
        )
    return outcomes


async def enqueue(exchange: Exchange, claims: Sequence[QueuedClaim]) -> None:
    """Store claims durably in the queue. A claim that occurs twice is stored once."""
    distinct = list({one.control: one for one in claims}.values())
    if distinct:
        await exchange.office.book.change(lambda tables: tables.queue.add(distinct))


async def submit_now(
    exchange: Exchange, looks: Sequence[bytes], controls: Sequence[str]
) -> dict[str, QueuedClaim]:
    """Submit the waiting claims on some cards, and return those of `controls` that are waiting or were rejected."""
    if looks:
        await exchange.service.submit_queued_within(looks, IMMEDIATE_TIMEOUT_S)
    return await exchange.office.book.query(
        lambda tables: {control: one for control in controls if (one := tables.queue.get(control))}
    )


def _candidate(kept: KeptClaim) -> _Candidate:
    source = msgspec.json.encode(kept)
    member = values.member_of(kept.party("IL") or x12.Party(role="IL"), kept.party("QC"), kept.party("PR"))
    return _Candidate(kept, source, control_of(source), member)


def _why_unbillable(batch: x12.ClaimBatch, *, is_test: bool) -> Refused | None:
    if is_test:
        return NOT_BILLABLE("ISA15: the claim passed the checks, but test data is not billed")
    if batch.header.type != "CH":
        return NOT_BILLABLE(f"BHT06: {batch.header.type} does not ask for payment; only CH is billed")
    return None


async def _check(
    exchange: Exchange, checker: Billing, candidates: Sequence[_Candidate], created: date
) -> list[QueuedClaim | Refused | None]:
    """Return each claim's queue entry, or its error, or None if the ledger already has it."""
    own = checker.session.identity
    done = await checker.book.query(
        lambda tables: {
            one.control: known.id
            for one in candidates
            if (known := intake.submitted(tables, one.control, own))
        }
    )
    states = await client.look(checker.session, list(done.values())) if done else []
    voided = {
        control for control, state in zip(done, states, strict=True) if state and state.state == "voided"
    }
    cards = await exchange.cards([one.member for one in candidates if one.control not in done])

    def convert(one: _Candidate) -> tuple[QueuedClaim, Bill, KnownCover] | Refused | None:
        if one.control in voided:
            return NUMBER_TAKEN("this claim was voided; to bill it again, give it a new number")
        if one.control in done:
            return None
        found = cards[one.member]
        try:
            return found if isinstance(found, Refused) else _convert(one, found, created, exchange.directory)
        except Refused as refusal:
            return refusal

    with strict.collect():  # The documents are ours, and their unread parts travel with them.
        converted = await asyncio.to_thread(lambda: [convert(one) for one in candidates])
    return [await _timely(checker, *one) if isinstance(one, tuple) else one for one in converted]


def _convert(
    one: _Candidate, cards: Sequence[KnownCover], created: date, directory: Directory | None
) -> tuple[QueuedClaim, Bill, KnownCover]:
    claim = one.kept.claim
    if claim.frequency not in ACTIONS:
        raise NOT_BILLABLE(f"CLM05-3: the frequency {claim.frequency} is not supported; use 1 to 4, 7 or 8")
    period = claim.service_period(claim.lines[0]) if claim.lines else None
    card = card_on(cards, None if period is None else period.start)
    if directory is not None and directory.is_other_payer(card.view.payer, one.kept.party("PR")):
        raise NOT_THE_PAYER(
            "the claim is addressed to another payer than the one that issued the member's card"
        )
    document = claim_document(one.kept, one.source, card, created)
    (bill,) = read_bills(document)
    action, earlier = ACTIONS[claim.frequency], x12.reference(claim.references, "F8")
    if action != "void":
        totals.require_bill(bill)
        coverage_match.require_covered(card, bill)
    queued = QueuedClaim(one.control, card.view.look, claim.id, one.member.name, action, earlier, document)
    return queued, bill, card


async def _timely(
    checker: Billing, queued: QueuedClaim, bill: Bill, card: KnownCover
) -> QueuedClaim | Refused:
    try:
        if queued.action != "void":
            await checker.require_time(bill, card)
    except Refused as refusal:
        if not is_final(refusal):
            raise
        return refusal
    return queued
