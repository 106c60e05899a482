"""A payer's unattended mode, which approves clean claims and requests, and pays the claims in batches.

Its only outcomes are `granted` and `pended`, so it never denies care. The ledger accepts one decision and one payment
for each claim, so a run that follows a crash or a restore, or overlaps with another, repeats nothing.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from datetime import UTC, date, datetime, timedelta
from typing import Final

from msgspec.structs import replace

from consilium.appkit import ItemId, JobItems, deaths
from consilium.applications.claims import client
from consilium.applications.claims.contract import ANSWERED, ENTRIES_MAX, Claim
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.model import reasons, totals
from consilium.applications.claims.model.adjudication import Plan, day_of
from consilium.applications.claims.model.documents import ResponseDocument
from consilium.applications.claims.model.reasons import Reason
from consilium.applications.claims.model.services import EARLIEST_ZONE_LEAD
from consilium.applications.claims.model.unattended import (
    UnattendedSettings,
    benefit_rules,
    is_reserved,
    referral_reason,
)
from consilium.applications.claims.workflows.billing import as_priced, units_used
from consilium.applications.claims.workflows.payer import Account, AmountDue, PayerService
from consilium.applications.claims.workflows.previous_payers import earlier_replies
from consilium.client import is_erased
from consilium.formats import bounded
from consilium.ledger.api import Refused

ROUND_CLAIMS_MAX: Final = 500
"""The number of claims that one run decides. The gateway reads the settings again before the next run."""
SUBJECTS_AT_ONCE: Final = 16
SUBJECT_TIMEOUT_S: Final = 600.0
_CLAIM_FAULTS: Final = ("claims.", "documents.")
"""The errors that come from one claim or its plan. They refer the claim to a reviewer."""

Lock = Callable[[str | bytes], AbstractAsyncContextManager[None]]


class UnattendedPayer:
    """One run of unattended mode on a synchronised store. `lock` excludes reviewers who work on the same subject."""

    def __init__(self, payer: PayerService, settings: UnattendedSettings, lock: Lock) -> None:
        self._payer = payer
        self._session, self._database = payer.session, payer.book
        self._settings = settings
        self._lock = lock

    async def decide_new_claims(self, job_items: JobItems | None = None) -> None:
        """Approve or refer each claim and request that has no response yet."""
        payer_id = self._session.identity
        claim_ids = await self._database.query(lambda tables: tables.unattended(payer_id).unanswered_ids())
        states = await client.look(self._session, claim_ids) if claim_ids else []
        submission_times = {
            claim_id: state.submitted_ms
            for claim_id, state in zip(claim_ids, states, strict=True)
            if state is not None and _is_new(state)
        }
        # A claim that was unreadable at first is stored after newer ones. Claims of one block keep the stored order.
        new_ids = sorted(submission_times, key=submission_times.__getitem__)
        claims_by_card: defaultdict[bytes, list[KnownClaim]] = defaultdict(list)
        limit = await job_items.page_size(ROUND_CLAIMS_MAX) if job_items and new_ids else ROUND_CLAIMS_MAX
        for claim_id in new_ids[:limit]:
            if (claim := await self._database.claim(claim_id)) is not None:
                claims_by_card[claim.look].append(claim)
        await _run_each(
            job_items,
            list(claims_by_card),
            lambda card_code: self._decide_in_order(claims_by_card[card_code]),
            is_complete=len(new_ids) <= limit,
        )

    async def pay_batches(
        self, account_for: Callable[[bytes], Awaitable[Account]], job_items: JobItems | None = None
    ) -> None:
        """Make one payment to each provider whose recent automatic approvals fill a batch."""
        async with self._lock("payments"):
            amounts_by_provider: defaultdict[bytes, list[AmountDue]] = defaultdict(list)
            # The job stops a day before staff take over, so that a payment in progress cannot overlap with theirs.
            tomorrow = self._now().date() + timedelta(days=1)
            for amount_due in await self._payer.due():
                claim = amount_due.claim
                if claim.reply is not None and is_reserved(self._settings, claim.reply.reply, tomorrow):
                    amounts_by_provider[claim.provider].append(amount_due)

            async def pay(provider: bytes) -> None:
                # A longer list would be split into several public totals, and the last could be one claim's.
                batch = sorted(amounts_by_provider[provider], key=_payment_order)[:ENTRIES_MAX]
                if await self._hides_amounts(batch):
                    await self._payer.pay_due(batch, await account_for(provider))

            await _run_each(job_items, list(amounts_by_provider), pay)

    async def _hides_amounts(self, batch: Sequence[AmountDue]) -> bool:
        """Return whether a batch transfers money for enough different patients. An amount of zero hides nothing."""
        card_codes = {amount_due.claim.look for amount_due in batch if amount_due.amount > 0}
        covers = await self._database.query(lambda tables: [tables.cover(code) for code in card_codes])
        patients = {cover.text.person for cover in covers if cover is not None}
        return len(patients) >= self._settings.batch_min and sum(part.amount for part in batch) > 0

    async def _decide_in_order(self, claims: Sequence[KnownClaim]) -> None:
        """Decide the claims on one member card. Each decision changes the deductible of the next."""
        async with self._lock(claims[0].look):
            cover = await self._database.cover(claims[0].look)
            if cover is None or await is_erased(self._session, cover.text.person):
                return
            for claim in claims:
                if await self._database.waiting(claim.id):  # The outcome of an earlier response is unknown.
                    return
                (state,) = await client.look(self._session, [claim.id])
                if state is not None and _is_new(state):
                    await self._decide(claim, cover, state)

    async def _decide(self, claim: KnownClaim, cover: KnownCover, state: Claim) -> None:
        try:
            decision = await self._approval(claim, cover, state)
        except Refused as refusal:
            if not refusal.code.startswith(_CLAIM_FAULTS):
                raise
            decision = reasons.REVIEW
        day = self._now().date()
        amount = (
            totals.payable(decision) if isinstance(decision, ResponseDocument) and state.use == "claim" else 0
        )
        # The amount is reserved first, so that a crash can only make the total too high.
        if amount and not await self._reserve(day, amount):
            decision, amount = reasons.REVIEW, 0
        reply = decision if isinstance(decision, ResponseDocument) else _referral(claim, decision, day)
        try:
            await self._payer.answer(reply, claim)
        except Refused as refusal:
            if amount and await self._is_unspent(claim, refusal):
                await self._reserve(day, -amount)
            if refusal.code != ANSWERED.code:  # Otherwise a reviewer was faster, or the claim was voided.
                raise

    async def _is_unspent(self, claim: KnownClaim, refusal: Refused) -> bool:
        """Return whether a failed approval has certainly not reached the ledger."""
        if await self._database.waiting(claim.id):
            return False
        return refusal.code == ANSWERED.code or _is_new((await client.look(self._session, [claim.id]))[0])

    async def _approval(
        self, claim: KnownClaim, cover: KnownCover, state: Claim
    ) -> ResponseDocument | Reason:
        """Return the approval of a clean claim, or else the reason why a person must decide it."""
        bill, reply = claim.text.bill, await self._payer.decide(claim)
        reason = referral_reason(self._settings, bill, reply, (self._now() + EARLIEST_ZONE_LEAD).date())
        if reason is not None:
            return reason
        if len(earlier_replies(claim.text)) > len(
            claim.text.earlier
        ):  # Only the provider vouches for the amounts.
            return reasons.OUTSIDE_PAYER
        days = {day for line in bill.lines if (day := day_of(bill, line)) is not None}
        plan, last_plan = [await self._payer.plans.on(cover.text.plan, day) for day in (min(days), max(days))]
        if (
            plan is None
            or plan != last_plan
            or await deaths.stages(self._session, self._database.connection, [cover.text.person])
        ):
            return reasons.REVIEW
        if bill.use == "claim" and not _is_authorised(
            plan, claim, state, await self._database.on_cover(claim.look)
        ):
            return reasons.REVIEW
        return replace(
            reply,
            reasons=bounded(
                (reasons.AUTOMATIC.name, *reply.reasons, *benefit_rules(plan, as_priced(bill, plan)))
            ),
        )

    async def _reserve(self, day: date, amount: int) -> bool:
        payer_id, limit = self._session.identity, self._settings.daily_limit
        return await self._database.change(
            lambda tables: tables.unattended(payer_id).reserve(day, amount, limit)
        )

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self._session.clock_ms / 1000, UTC)


async def _run_each(
    job_items: JobItems | None,
    subjects: Sequence[bytes],
    work: Callable[[bytes], Awaitable[None]],
    *,
    is_complete: bool = True,
) -> None:
    """Run the work for each member card or provider. Outside a background job, the first error ends the run."""

    async def run(subject: bytes) -> None:
        try:
            await work(subject)
        except Refused as refusal:
            if refusal.code != "database.erased":  # An erasure has made the work unnecessary.
                raise

    if job_items is None:
        for subject in subjects:
            await run(subject)
    else:
        await job_items.for_each(
            subjects,
            run,
            ItemId,
            is_complete=is_complete,
            items_at_once=SUBJECTS_AT_ONCE,
            timeout_s=SUBJECT_TIMEOUT_S,
        )


def _is_new(state: Claim | None) -> bool:
    return state is not None and state.state == "open"


def _payment_order(amount_due: AmountDue) -> tuple[bool, bool]:
    """Sort recoupments first, and claims without a payment last."""
    return not amount_due.is_recoupment, amount_due.amount == 0


def _referral(claim: KnownClaim, reason: Reason, day: date) -> ResponseDocument:
    """Return the response that leaves a claim to a reviewer. It has no decision on any line."""
    bill = claim.text.bill
    return ResponseDocument(
        document=b"",
        names=(),
        claim=bill.names,
        patient=bill.patient,
        payer=bill.payer,
        written=day,
        outcome="pended",
        use=bill.use,
        currency=bill.currency,
        lines=(),
        submitted=bill.total,
        reasons=(reason.name,),
    )


def _is_authorised(plan: Plan, claim: KnownClaim, state: Claim, card_claims: Sequence[KnownClaim]) -> bool:
    """Return whether the ledger has deducted the units of each service that needs authorisation.

    The number that a claim quotes proves nothing, because the provider's software writes it.
    """
    bill, available_units = claim.text.bill, Counter[tuple[bytes, int]]()
    for use in state.uses:
        available_units[use.authorisation, use.service] += use.units
    authorisations = [
        request for request in card_claims if request.id in {use.authorisation for use in state.uses}
    ]
    for line in as_priced(bill, plan).lines:
        index = plan.entry_of(line)
        if index is None or not plan.services[index].authorisation:
            continue
        uses = (units_used(authorisation, line, bill) for authorisation in authorisations)
        covering_use = next(
            (use for use in uses if use and use.units <= available_units[use.authorisation, use.service]),
            None,
        )
        if covering_use is None:
            return False
        available_units[covering_use.authorisation, covering_use.service] -= covering_use.units
    return True
