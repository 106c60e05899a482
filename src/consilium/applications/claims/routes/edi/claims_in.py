"""Accept the claims of an 837, and report each claim's outcome in a 277CA.

An accepted claim is stored in the durable queue. A small file is also submitted to the ledger before it is answered, so
its 277CA includes the ledger's result. A large file is submitted in the background.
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
from consilium.applications.claims.model.documents import ClaimDocument
from consilium.applications.claims.routes import submission
from consilium.applications.claims.routes.edi import values
from consilium.applications.claims.routes.edi.claim_documents import (
    KeptClaim,
    claim_document,
    control_of,
    x12_claims,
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
    candidates = await asyncio.to_thread(
        lambda: [_candidate(x12_claim) for x12_claim in x12_claims(kind, batch)]
    )
    checker = Billing(exchange.office.session, exchange.office.book)
    checker.plans = PlanSnapshot(checker.session)
    unbillable_error = _why_unbillable(batch, is_test=is_test)
    errors: list[Refused | None] = []
    card_codes: list[bytes] = []
    for start in range(0, len(candidates), CHECKED_AT_ONCE):
        check_results = await _check(
            exchange, checker, candidates[start : start + CHECKED_AT_ONCE], batch.header.day
        )
        errors += [
            check_result if isinstance(check_result, Refused) else unbillable_error
            for check_result in check_results
        ]
        if unbillable_error is None:
            queued_claims = [
                check_result for check_result in check_results if isinstance(check_result, QueuedClaim)
            ]
            await enqueue(exchange, queued_claims)
            card_codes += [queued_claim.look for queued_claim in queued_claims]
    control_numbers = [candidate_claim.control for candidate_claim in candidates]
    still_queued = await submit_now(exchange, card_codes, control_numbers) if is_small else None
    outcomes = []
    for control_number, error in zip(control_numbers, errors, strict=True):
        queue_entry = None if still_queued is None else still_queued.get(control_number)
        ledger_error = (
            None
            if queue_entry is None or queue_entry.error is None
            else refused_by_others(*queue_entry.error)
        )
        outcomes.append(
            acknowledgment_of(
                control_number,
                error or ledger_error,
                is_queued=still_queued is None or queue_entry is not None,
            )
        )
    refusals = [(claim.look, claim.error[0]) for claim in (still_queued or {}).values() if claim.error]
    await submission.log_refusals(exchange.office, exchange.disclosed.update, refusals)
    return outcomes


async def enqueue(exchange: Exchange, claims: Sequence[QueuedClaim]) -> None:
    """Store claims durably in the queue. A claim that occurs twice is stored once."""
    distinct_claims = list({claim.control: claim for claim in claims}.values())
    if distinct_claims:
        await exchange.office.book.change(lambda tables: tables.queue.add(distinct_claims))


async def submit_now(
    exchange: Exchange, card_codes: Sequence[bytes], control_numbers: Sequence[str]
) -> dict[str, QueuedClaim]:
    """Submit the queued claims on these cards to the ledger.

    Returns the claims among `control_numbers` that are still waiting or were rejected, by control number.
    """
    if card_codes:
        await exchange.service.submit_queued_within(card_codes, IMMEDIATE_TIMEOUT_S)
    return await exchange.office.book.query(
        lambda tables: {
            control_number: queued_claim
            for control_number in control_numbers
            if (queued_claim := tables.queue.get(control_number))
        }
    )


def _candidate(x12_claim: KeptClaim) -> _Candidate:
    source = msgspec.json.encode(x12_claim)
    member = values.member_of(
        x12_claim.party("IL") or x12.Party(role="IL"), x12_claim.party("QC"), x12_claim.party("PR")
    )
    return _Candidate(x12_claim, source, control_of(source), member)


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
    own_id = checker.session.identity
    submitted_by_control = await checker.book.query(
        lambda tables: {
            candidate_claim.control: submitted_claim.id
            for candidate_claim in candidates
            if (submitted_claim := intake.submitted(tables, candidate_claim.control, own_id))
        }
    )
    states = (
        await client.look(checker.session, list(submitted_by_control.values()))
        if submitted_by_control
        else []
    )
    voided_controls = {
        control
        for control, state in zip(submitted_by_control, states, strict=True)
        if state and state.state == "voided"
    }
    covers_by_member = await exchange.cards(
        [
            candidate_claim.member
            for candidate_claim in candidates
            if candidate_claim.control not in submitted_by_control
        ]
    )

    def convert(
        candidate_claim: _Candidate,
    ) -> tuple[QueuedClaim, ClaimDocument, KnownCover] | Refused | None:
        if candidate_claim.control in voided_controls:
            return NUMBER_TAKEN("this claim was voided; to bill it again, give it a new number")
        if candidate_claim.control in submitted_by_control:
            return None
        member_covers = covers_by_member[candidate_claim.member]
        try:
            return (
                member_covers
                if isinstance(member_covers, Refused)
                else _convert(candidate_claim, member_covers, created, exchange.directory)
            )
        except Refused as refusal:
            return refusal

    with strict.collect():  # We built these documents, so ignore the reading notes.
        conversions = await asyncio.to_thread(
            lambda: [convert(candidate_claim) for candidate_claim in candidates]
        )
    return [
        await _check_deadline(checker, *conversion) if isinstance(conversion, tuple) else conversion
        for conversion in conversions
    ]


def _convert(
    candidate_claim: _Candidate, covers: Sequence[KnownCover], created: date, directory: Directory | None
) -> tuple[QueuedClaim, ClaimDocument, KnownCover]:
    claim = candidate_claim.kept.claim
    if claim.frequency not in ACTIONS:
        raise NOT_BILLABLE(f"CLM05-3: the frequency {claim.frequency} is not supported; use 1 to 4, 7 or 8")
    period = claim.service_period(claim.lines[0]) if claim.lines else None
    known_cover = card_on(covers, None if period is None else period.start)
    if directory is not None and directory.is_other_payer(
        known_cover.view.payer, candidate_claim.kept.party("PR")
    ):
        raise NOT_THE_PAYER(
            "the claim is addressed to another payer than the one that issued the member's card"
        )
    document = claim_document(candidate_claim.kept, candidate_claim.source, known_cover, created)
    (bill,) = read_bills(document)
    action, earlier_control = ACTIONS[claim.frequency], x12.reference(claim.references, "F8")
    if action != "void":
        totals.require_bill(bill)
        coverage_match.require_covered(known_cover, bill)
    queued = QueuedClaim(
        candidate_claim.control,
        known_cover.view.look,
        claim.id,
        candidate_claim.member.name,
        action,
        earlier_control,
        document,
    )
    return queued, bill, known_cover


async def _check_deadline(
    checker: Billing, queued_claim: QueuedClaim, bill: ClaimDocument, known_cover: KnownCover
) -> QueuedClaim | Refused:
    try:
        if queued_claim.action != "void":
            await checker.require_time(bill, known_cover)
    except Refused as refusal:
        if not is_final(refusal):
            raise
        return refusal
    return queued_claim
