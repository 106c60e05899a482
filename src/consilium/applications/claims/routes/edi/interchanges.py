"""Answer an X12 interchange: act on each accepted transaction, and write the responses."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from contextlib import nullcontext
from datetime import datetime
from typing import Final

import msgspec
from msgspec.structs import replace

from consilium.applications.claims.errors import NOT_BILLABLE
from consilium.applications.claims.formats import x12
from consilium.applications.claims.routes.edi.claim_status import answer_status
from consilium.applications.claims.routes.edi.claims_in import IMMEDIATE_MAX, accept_claims
from consilium.applications.claims.routes.edi.eligibility import answer_eligibility
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.routes.edi.remittances_in import (
    check_remittance,
    record_remittance,
    require_separate,
)
from consilium.applications.claims.routes.edi.reviews import answer_review
from consilium.formats import strict

RESPONSES: Final[tuple[x12.Kind, ...]] = ("277CA", "271", "277", "278")


async def answer_file(exchange: Exchange, interchanges: Sequence[x12.Interchange]) -> bytes:
    """Return the response interchanges for a file. Raises Refused if an 835 does not fit its claims."""
    transactions = [
        (interchange, transaction) for interchange in interchanges for transaction in interchange.accepted()
    ]
    for interchange in interchanges:
        for note in (
            *interchange.notes,
            *(note for transaction in interchange.accepted() for note in transaction.notes),
        ):
            strict.note(note)
    advices = [
        (interchange, transaction.body)
        for interchange, transaction in transactions
        if isinstance(transaction.body, x12.Remittance)
    ]
    if advices:
        await _record_remittances(exchange, advices)
    batches = [
        transaction.body for _, transaction in transactions if isinstance(transaction.body, x12.ClaimBatch)
    ]
    claim_count = sum(len(path[-1].claims) for batch in batches for path in x12.walk(batch.levels))
    is_small = claim_count <= IMMEDIATE_MAX
    async with nullcontext() if is_small else exchange.service.large_file:
        return b"".join(
            [await _answer(exchange, interchange, is_small=is_small) for interchange in interchanges]
        )


async def _record_remittances(
    exchange: Exchange, advices: Sequence[tuple[x12.Interchange, x12.Remittance]]
) -> None:
    async with exchange.service.lock("payments"):
        distinct_advices = {msgspec.json.encode(advice): advice for _, advice in advices}
        checked_remittances = [
            await check_remittance(exchange.office, advice) for advice in distinct_advices.values()
        ]
        require_separate(checked_remittances)
        if any(interchange.envelope.is_test for interchange, _ in advices):
            raise NOT_BILLABLE("ISA15: the 835 passed the checks, but test data is not recorded")
        for remittance in checked_remittances:
            await record_remittance(exchange.office, remittance)


async def _answer(exchange: Exchange, interchange: x12.Interchange, *, is_small: bool) -> bytes:
    """Return the 999 acknowledgment of an interchange, followed by one interchange for each kind of response.

    A valid inquiry gets its response instead of a 999, as is usual in real time.
    """
    accepted_transactions, is_test = list(interchange.accepted()), interchange.envelope.is_test
    content = [
        (group.control, [(transaction.control, transaction.digest) for transaction in group.transactions])
        for group in interchange.groups
    ]
    content_digest = hashlib.sha256(msgspec.json.encode((interchange.envelope, content))).digest()
    control_number, now = await exchange.stamp(content_digest, len(RESPONSES) + 1)
    bodies: dict[x12.Kind, list[x12.Body]] = {kind: [] for kind in RESPONSES}
    for transaction in accepted_transactions:
        if response := await _respond(
            exchange, transaction, f"{control_number}-{transaction.control}", now, is_test, is_small
        ):
            bodies[response[0]].append(response[1])
    has_problems = next(interchange.problems(), None) is not None
    is_inquiry = bool(accepted_transactions) and all(
        transaction.kind in ("270", "276", "278") for transaction in accepted_transactions
    )

    def write() -> bytes:
        acknowledgment = (
            b"" if is_inquiry and not has_problems else x12.acknowledge(interchange, control_number, now)
        )
        return acknowledgment + b"".join(
            x12.write(kind, kind_bodies, interchange.envelope.reply(number), now)
            for number, (kind, kind_bodies) in enumerate(bodies.items(), control_number + 1)
            if kind_bodies
        )

    return await asyncio.to_thread(write)


async def _respond(
    exchange: Exchange,
    transaction: x12.Transaction,
    reference: str,
    now: datetime,
    is_test: bool,
    is_small: bool,
) -> tuple[x12.Kind, x12.Body] | None:
    body, kind = transaction.body, transaction.kind
    if isinstance(body, x12.ClaimBatch) and kind is not None:
        outcomes = await accept_claims(exchange, kind, body, is_test=is_test, is_small=is_small)
        return "277CA", await asyncio.to_thread(
            lambda: x12.claim_acknowledgment(_with_service_dates(body), outcomes, reference, now)
        )
    if isinstance(body, x12.Eligibility):
        return "271", await answer_eligibility(exchange, body, now)
    if isinstance(body, x12.ClaimStatus):
        return "277", await answer_status(exchange, body, now)
    if isinstance(body, x12.Review):
        return "278", await answer_review(exchange, body, now, is_test=is_test)
    return None


def _with_service_dates(batch: x12.ClaimBatch) -> x12.ClaimBatch:
    """Use the batch's date for each claim without a date of service. A 277CA needs a date even to reject a claim."""

    def with_service_date(claim: x12.Claim) -> x12.Claim:
        if any(map(claim.service_period, claim.lines)):
            return claim
        return replace(claim, dates=(x12.Period.of("472", batch.header.day),))

    levels = x12.rewrite(
        batch.levels, lambda path: replace(path[-1], claims=tuple(map(with_service_date, path[-1].claims)))
    )
    return replace(batch, levels=levels)
