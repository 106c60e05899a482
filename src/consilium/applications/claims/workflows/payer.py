"""The payer's workflows: cover patients, read claims, adjudicate them and pay.

    paying = Paying(session, book)
    card = await paying.cover(cover, person)             # from a FHIR Coverage; the patient gets the card
    for claim in (await catch_up(session, book)).came:   # new claims since the last synchronisation
        await paying.answer(reply)                       # from a FHIR ClaimResponse or the plan
    await paying.pay(remittance)                         # from a FHIR PaymentReconciliation

Each incoming claim is verified first: its nullifiers, the previous payers' responses, and any confirmation by the
patient.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from datetime import UTC, date, datetime
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace
from nacl.utils import random

from consilium.appkit import Retry
from consilium.applications.claims import client, contract
from consilium.applications.claims.contract import (
    ENTRIES_MAX,
    NOT_GRANTED,
    NOT_THE_PAYER,
    NOTHING_OWED,
    PAID_BEFORE,
    PLACE_TAKEN,
    UNKNOWN,
    Entry,
    Money,
)
from consilium.applications.claims.database.store import (
    ClaimsDatabase,
    DatabaseOutbox,
    KnownClaim,
    KnownCover,
    KnownPayment,
    is_payable,
)
from consilium.applications.claims.errors import (
    FORGED_MARK,
    NO_PLAN,
    NOT_COVERED,
    NOT_SIGNED,
    SUSPECTED_DUPLICATE,
    UNKNOWN_CARD,
    UNKNOWN_CLAIM,
)
from consilium.applications.claims.formats.fhir_clinical import clinical_facts
from consilium.applications.claims.formats.fhir_patients import is_same_patient
from consilium.applications.claims.formats.x12_names import reports_prior_payment
from consilium.applications.claims.model import cards, reasons, totals
from consilium.applications.claims.model.adjudication import day_of, decide
from consilium.applications.claims.model.authorisations import services
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.cost_sharing import billed_details
from consilium.applications.claims.model.documents import (
    WORD_CHARS_MAX,
    CoverageDocument,
    Names,
    Paid,
    Remittance,
    ResponseDocument,
    differ,
    is_replaced,
    same,
    unmarked,
)
from consilium.applications.claims.model.private_data import (
    BillText,
    CoverText,
    PaymentText,
    hinted,
    signed,
    unseal,
)
from consilium.applications.claims.model.services import LATEST_ZONE_LAG
from consilium.applications.claims.workflows import duplicates
from consilium.applications.claims.workflows.billing import as_priced, resume, used_on
from consilium.applications.claims.workflows.payer_match import PayerCheck
from consilium.applications.claims.workflows.previous_payers import earlier_replies, payer_rank
from consilium.applications.claims.workflows.published_plans import Plans
from consilium.client import (
    Session,
    as_one,
    private_data,
    reading_private_data as reading,
    require_not_erased,
)
from consilium.contracts.api import ID_BYTES
from consilium.formats import bounded
from consilium.ledger.api import Refused

SLIPS_OF_A_DAY: Final = 16
"""The maximum number of service confirmations that one patient can sign for one provider on one day."""


NUMBER_CHARS: Final = 10
"""The length of a generated authorisation number, which is a prefix of the request's ledger id."""
TOGETHER_MAX: Final = 4 * ENTRIES_MAX
"""The maximum number of remittance lines that fit in one transaction."""
COVERAGE_CONFLICT: Final = Retry(attempts=4)
"""The retry policy for when another process at this institution changes the same coverage."""


class Account(NamedTuple):
    """A ledger account for paying claims: its currency and an atomic transfer function.

    Each part of a transfer is `(receiver, minor units, payment reference)`.
    """

    currency: bytes
    transfer: Callable[[Session, Sequence[tuple[bytes, int, bytes]]], Coroutine[Any, Any, None]]


class AmountDue(NamedTuple):
    """The amount that is due for a claim, in minor units. For a recoupment, the amount is negative or zero."""

    claim: KnownClaim
    amount: int
    is_recoupment: bool


class PayerService:
    """A payer's claims service, backed by its local database."""

    def __init__(self, session: Session, database: ClaimsDatabase) -> None:
        self.session = session
        self.book = database
        self.plans = Plans(session)
        self._payers = PayerCheck(session)

    # --- coverages ----------------------------------------------------------------------------------------------------

    async def cover(self, cover: CoverageDocument, person: bytes, plan: bytes | None = None) -> Card:
        """Create a coverage and return its member card. A new document for a known coverage becomes its next version.

        Args:
            person: The patient's 16-byte network id, which is the same for every payer.
            plan: The digest of the published benefit plan.
        """
        await require_not_erased(self.session, person)
        await self._payers.require(cover, self.session.identity)
        known_cover = next(
            (
                stored_cover
                for stored_cover in await self.book.covers(cover.names)
                if stored_cover.card is not None
            ),
            None,
        )
        card = (
            cards.new(self.session.identity)
            if known_cover is None or known_cover.card is None
            else known_cover.card
        )
        cover_content = _cover_content(card, cover, person, plan)
        if known_cover is None:
            known_cover = KnownCover(card, card.at(self.session.wallet.point), -1, cover_content)
            # Save the card first: an unpublished card is harmless, but a published card must not be lost.
            await self.book.keep_cover(known_cover)
        await resume(self.session, self.book, card.look)
        async for _ in COVERAGE_CONFLICT.schedule():
            # An earlier submission with a lost response may have committed by now.
            newer_version = await client.coverage(self.session, card.shown, known_cover.version + 1)
            if newer_version is not None:
                known_cover = known_cover._replace(version=newer_version[0], text=newer_version[1])
            if known_cover.version < 0 or known_cover.text != cover_content:
                try:
                    await client.cover(
                        self.session,
                        card,
                        cover_content,
                        known_cover.version + 1,
                        DatabaseOutbox(self.book, card.look),
                    )
                except Refused as refusal:
                    if refusal.code != PLACE_TAKEN.code:
                        raise
                    continue
                known_cover = known_cover._replace(version=known_cover.version + 1, text=cover_content)
            await self.book.keep_cover(known_cover)
            return card
        raise PLACE_TAKEN("another process is changing this coverage: use only one")

    # --- incoming claims ----------------------------------------------------------------------------------------------

    async def read(self, claim_id: bytes) -> KnownClaim:
        """Fetch, verify and store a claim to this payer. Raises RefusedByReader `claims.*` if verification fails."""
        known_claim = await self.book.claim(claim_id)
        if known_claim is not None:
            return known_claim
        (state,) = await client.look(self.session, [claim_id])
        if state is None:
            raise UNKNOWN(claim_id.hex())
        known_claim = await self.fetch(claim_id, state)
        await self.book.keep_received_claim(known_claim)
        return known_claim

    async def fetch(self, claim_id: bytes, state: contract.Claim) -> KnownClaim:
        """Fetch and verify a claim like `read`, but do not store it."""
        if state.payer != self.session.identity:
            raise NOT_THE_PAYER(state.payer.hex())
        private_document = await private_data.fetch(
            self.session, (), contract.CLAIM_LETTER, claim_id, digest=state.text
        )
        with reading():
            card_reference, ciphertext = hinted(self.session.wallet, private_document)
            cover = await self.book.hinted_cover(card_reference)
            if cover is None:
                await self.book.change(lambda tables: tables.drop_if_erased(claim_id, card_reference))
            if cover is None or cover.card is None:
                raise UNKNOWN_CARD(f"the card for claim {claim_id.hex()}")
            card_view = await client.view_of(self.session, cover.card, state.provider, claim_id)
            claim_content = unseal(card_view.claim_text_key(claim_id), ciphertext, BillText)
            await self._verify_claim(claim_id, cover, state, claim_content)
        return KnownClaim(claim_id, cover.view.look, state.provider, state.payer, 0, claim_content, None)

    # --- adjudication -------------------------------------------------------------------------------------------------

    async def answer(
        self, reply: ResponseDocument, claim: KnownClaim | None = None, *, reason: str = ""
    ) -> KnownClaim:
        """Submit the response to a claim or an appeal. If `claim` is None, the response's reference identifies it.

        Approving a suspected duplicate needs the reviewer's `reason`, which becomes part of the signed response.
        """
        known_claim = claim or await self.find_claim(reply.claim, reply.patient)
        if reason:
            reply = replace(reply, reasons=bounded((f"|{review_reason(reason)}", *reply.reasons)))
        if reply.document:
            await self._payers.require(reply, self.session.identity)
        if differ(reply.patient, known_claim.text.bill.patient):
            raise NOT_COVERED("the response and its claim are about different patients")
        await resume(self.session, self.book, known_claim.id)
        (state,) = await client.look(self.session, [known_claim.id])
        if state is None:
            raise UNKNOWN(known_claim.id.hex())
        if state.payer != self.session.identity:
            raise NOT_THE_PAYER(state.payer.hex())
        is_waiting = state.appealed is not None or state.state in ("open", "pended")
        if not is_waiting and known_claim.reply is not None and _is_repeated(reply, known_claim.reply.reply):
            return known_claim  # the same response was already submitted
        reply = reply if reply.names else replace(reply, names=_name_of(known_claim))
        bill = known_claim.text.bill
        if reply.outcome not in ("failed", "pended"):
            totals.require_reply(bill, reply, earlier_replies(known_claim.text))
        if is_waiting and reply.outcome == "granted" and not reason:
            suspicion = await duplicates.suspicion(self.session, self.book, known_claim, state)
            if suspicion is not None:
                raise SUSPECTED_DUPLICATE(suspicion.says)
        is_upheld = state.appealed is not None and reply.outcome in ("denied", "failed")
        if is_upheld and state.state in ("granted", "paid") and known_claim.reply is not None:
            reply = _approval_upheld(known_claim.reply.reply, reply)
        units = (
            [service.units for service in services(bill, reply)]
            if bill.use != "claim" and not is_upheld
            else []
        )
        signed_reply = signed(self.session.wallet, self.session.chain_id, known_claim.id, reply)
        await client.answer(
            self.session,
            await client.view_of(
                self.session, await self._card(known_claim), known_claim.provider, known_claim.id
            ),
            known_claim.id,
            signed_reply,
            "upheld" if is_upheld else None,
            units,
            DatabaseOutbox(self.book, known_claim.id),
        )
        answered_claim = known_claim._replace(reply=signed_reply)
        await self.book.keep_unless_erased(answered_claim)
        return answered_claim

    async def decide(
        self, claim: KnownClaim, *, reviewed: bool = False, is_distinct: bool = False
    ) -> ResponseDocument:
        """Adjudicate a claim under its plan without submitting the result. Raises Refused `claims.no_plan`.

        A service that needs authorisation is pended unless `reviewed` is set, or it meets a criterion and is neither a
        repeated request nor an appeal. A suspected duplicate is pended unless `is_distinct` is set,
        which means that a reviewer has confirmed that it is not a duplicate.
        """
        bill, cover = claim.text.bill, await self.book.cover(claim.look)
        days = [day for line in bill.lines if (day := day_of(bill, line)) is not None]
        plan = None if cover is None else await self.plans.on(cover.text.plan, min(days, default=date.min))
        if cover is None or plan is None:
            raise NO_PLAN(claim.id.hex())
        (state,) = await client.look(self.session, [claim.id])
        submitted_at = (
            None
            if state is None
            else datetime.fromtimestamp(state.submitted_ms / 1000, UTC) - LATEST_ZONE_LAG
        )
        hold_reason = (
            await duplicates.suspicion(self.session, self.book, claim, state)
            if state and not is_distinct
            else None
        )
        previous_replies = earlier_replies(claim.text)
        if hold_reason is None and len(previous_replies) < max(payer_rank(bill), reports_prior_payment(bill)):
            hold_reason = reasons.OUTSIDE_PAYER
        is_appeal = state is not None and state.appealed is not None
        criteria_apply = (
            bill.use != "claim" and not is_appeal and await duplicates.is_first_request(self.book, claim)
        )
        return replace(
            decide(
                plan,
                await self._terms(cover, state),
                as_priced(bill, plan),
                await used_on(self.session, self.book, claim.look, excluded_id=claim.id, plan=plan),
                earlier=previous_replies,
                evidence="" if claim.text.evidence is None else claim.text.evidence.name,
                received_day=None if submitted_at is None else submitted_at.date(),
                reviewed=reviewed,
                review_reason=hold_reason,
                is_other_patient=is_same_patient(bill, cover.text.cover) is False,
                facts=clinical_facts(bill, cover.text.cover) if criteria_apply else None,
            ),
            number="" if bill.use == "claim" else claim.id.hex()[:NUMBER_CHARS].upper(),
            names=_name_of(claim),
            written=datetime.fromtimestamp(self.session.clock_ms / 1000, UTC).date(),
        )

    # --- payments -----------------------------------------------------------------------------------------------------

    async def pay(
        self,
        remittance: Remittance,
        account: Account | None = None,
        claims: Sequence[KnownClaim] | None = None,
    ) -> list[KnownPayment]:
        """Settle a remittance atomically, including its recoupments. Repeating the same document pays nothing.

        With an `account`, the money moves on the ledger in the same transaction. Otherwise it is paid outside the
        ledger. A remittance of more than `TOGETHER_MAX` claims is settled in batches, and repeating it after an
        interruption pays the rest. `claims` has the claim of each line, if the caller has already found them.
        """
        payments = [
            payment
            for payment in await self.book.payments_called(remittance.names)
            if payment.payer == self.session.identity
        ]
        paid_remittances = [payment.text.remittance for payment in payments]
        has_all_lines = sum(len(paid_remittance.parts) for paid_remittance in paid_remittances) == len(
            remittance.parts
        )
        if (
            payments
            and has_all_lines
            and sum(paid_remittance.total for paid_remittance in paid_remittances) == remittance.total
        ):
            return payments
        claims = claims or [await self.claim_for_line(payment_line) for payment_line in remittance.parts]
        unpaid_indices = _unpaid_indices(remittance, claims, payments)
        if len(unpaid_indices) == len(claims) <= TOGETHER_MAX:
            return await self._settle(remittance, claims, account)
        totals.require_remittance(remittance)
        for start in range(0, len(unpaid_indices), TOGETHER_MAX):
            batch_indices = unpaid_indices[start : start + TOGETHER_MAX]
            batch = _part_of(remittance, batch_indices)
            payments += await self._settle(batch, [claims[index] for index in batch_indices], account)
        return payments

    async def claim_for_line(self, payment_line: Paid) -> KnownClaim:
        """Return the claim that a remittance line refers to. Raises Refused `claims.unknown_claim`."""
        if not payment_line.claim and not payment_line.answer:
            raise UNKNOWN_CLAIM("a line of the payment does not refer to a claim: pay it separately")
        answered_claims = [] if payment_line.claim else await self.book.claims(payment_line.answer, "reply")
        return (
            answered_claims[0] if len(answered_claims) == 1 else await self.find_claim(payment_line.claim, ())
        )

    async def due(self, *, is_synchronised: bool = False) -> list[AmountDue]:
        """Return the outstanding payments for approved claims, and the recoupments that are owed.

        If the caller has just synchronised the store, `is_synchronised` skips the open claims that were not due then.
        """
        payer = self.session.identity
        claim_ids = await (
            self.book.due_ids(payer) if is_synchronised else self.book.open_ids("payer", payer)
        )
        states = await client.look(self.session, claim_ids)
        amounts_due = []
        for claim_id, state in zip(claim_ids, states, strict=True):
            claim = await self.book.claim(claim_id) if state else None
            if state is None or claim is None or claim.reply is None:
                continue
            if state.owed:
                paid_amount = await self.book.paid(claim_id)
                amounts_due.append(
                    AmountDue(
                        claim,
                        -(totals.payable(claim.reply.reply) if paid_amount is None else paid_amount),
                        True,
                    )
                )
            if is_payable(state):
                amounts_due.append(AmountDue(claim, totals.payable(claim.reply.reply), False))
        return amounts_due

    async def pay_due(
        self, amounts_due: Sequence[AmountDue], account: Account | None = None
    ) -> list[KnownPayment]:
        """Settle amounts due to one provider in one currency, in as few payments as possible.

        Each batch of `TOGETHER_MAX` claims is a separate transaction.
        """
        starts = range(0, len(amounts_due), TOGETHER_MAX)
        payment_batches = [
            await self._pay_together(amounts_due[start : start + TOGETHER_MAX], account) for start in starts
        ]
        return [payment for batch in payment_batches for payment in batch]

    async def _pay_together(
        self, amounts_due: Sequence[AmountDue], account: Account | None
    ) -> list[KnownPayment]:
        payment_id = random(ID_BYTES)
        parts = tuple(
            Paid(
                claim=amount_due.claim.text.bill.names,
                amount=amount_due.amount,
                answer=() if amount_due.claim.reply is None else amount_due.claim.reply.reply.names,
            )
            for amount_due in amounts_due
        )
        remittance = Remittance(
            document=b"",
            names=(f"PaymentReconciliation|{payment_id.hex()}",),
            payer=amounts_due[0].claim.text.bill.payer,
            day=datetime.fromtimestamp(self.session.clock_ms / 1000, UTC).date(),
            currency=amounts_due[0].claim.text.bill.currency,
            total=sum(part.amount for part in parts),
            parts=parts,
        )
        recoupment_flags = [amount_due.is_recoupment for amount_due in amounts_due]
        return await self._settle(
            remittance,
            [amount_due.claim for amount_due in amounts_due],
            account,
            payment_id,
            recoupment_flags,
        )

    async def _settle(
        self,
        remittance: Remittance,
        claims: Sequence[KnownClaim],
        account: Account | None,
        first_payment_id: bytes | None = None,
        recoupment_flags: Sequence[bool] | None = None,
    ) -> list[KnownPayment]:
        """Settle a remittance in one transaction, with one payment for each provider.

        `first_payment_id` is the id of the first payment. `recoupment_flags` marks the recoupments, or is
        None to derive them from the document.
        """
        states = await client.look(self.session, [claim.id for claim in claims])
        recoupment_flags = (
            _recoupment_flags(remittance, claims, states) if recoupment_flags is None else recoupment_flags
        )
        for payment_line, claim, state, is_recoupment in zip(
            remittance.parts, claims, states, recoupment_flags, strict=True
        ):
            _require_due(
                payment_line, claim, state, await self.book.paid(claim.id), is_recoupment=is_recoupment
            )
        totals.require_remittance(remittance)
        operations: list[Callable[[Session], Awaitable[Any]]] = []
        payments = []
        for provider_id, indices in _by_provider(claims):
            payment_content = PaymentText(_part_of(remittance, indices))
            claim_ids = tuple(claims[index].id for index in indices)
            payment_id, first_payment_id = first_payment_id or random(ID_BYTES), None
            payment = KnownPayment(payment_id, self.session.identity, provider_id, payment_content, claim_ids)
            payments.append(payment)
            entries = [Entry(claims[index].id, recoupment_flags[index]) for index in indices]
            operations.append(
                partial(self._pay, payment, entries, [claims[index].look for index in indices], account)
            )
        transfers = [
            (payment.provider, total, payment.id)
            for payment in payments
            if (total := payment.text.remittance.total) > 0
        ]
        if account is not None and transfers:
            # Transfer the money first, because each payment consumes its attestation.
            operations.insert(0, lambda session: account.transfer(session, transfers))
        await as_one(self.session, *operations)
        return payments

    async def _pay(
        self,
        payment: KnownPayment,
        entries: Sequence[Entry],
        card_codes: Sequence[bytes],
        account: Account | None,
        session: Session,
    ) -> None:
        total = payment.text.remittance.total
        money = Money(account.currency, total) if account is not None and total > 0 else None
        outbox = DatabaseOutbox(self.book, payment)
        await client.pay(
            session, payment.id, payment.provider, entries, payment.text, money, outbox, looks=card_codes
        )

    async def find_claim(self, claim_names: Names, patient_names: Names) -> KnownClaim:
        """Look up the claim to this payer that a document refers to. Raises Refused `claims.unknown_claim`."""
        claims = [
            claim for claim in await self.book.claims(claim_names) if claim.payer == self.session.identity
        ]
        if len(claims) > 1:
            claims = [claim for claim in claims if same(claim.text.bill.patient, patient_names)]
        if len(claims) != 1:
            raise UNKNOWN_CLAIM(f"{', '.join(claim_names) or 'no name'}: {len(claims) or 'none'}")
        return claims[0]

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _terms(self, cover: KnownCover, state: contract.Claim | None) -> CoverageDocument:
        """Return the coverage terms that apply to a claim.

        If the claim was submitted before its card was replaced, the terms of the new card apply.
        """
        terms = cover.text.cover
        if not is_replaced(terms) or state is None:
            return terms
        state_key = contract.COVERAGES.key(cover.view.payer, cover.view.place(cover.version))
        (raw_coverage,) = await self.session.rpc.states([state_key])
        if raw_coverage is None or state.submitted_ms > contract.COVERAGES.decode(raw_coverage).since_ms:
            return terms
        other_terms = [other_cover.text.cover for other_cover in await self.book.cards_of(cover.view.look)]
        return next(
            (cover_terms for cover_terms in other_terms if not is_replaced(cover_terms)), unmarked(terms)
        )

    async def _card(self, claim: KnownClaim) -> Card:
        cover = await self.book.cover(claim.look)
        if cover is None or cover.card is None:
            raise UNKNOWN_CARD(f"the card for claim {claim.id.hex()}")
        return cover.card

    async def _verify_claim(
        self, claim_id: bytes, cover: KnownCover, state: contract.Claim, claim_content: BillText
    ) -> None:
        """Verify a claim's nullifiers against the ledger, the previous payers' responses that it includes, and its
        supporting attestation.

        Raises Refused `claims.forged_mark`, `claims.not_signed`.
        """
        if state.use != claim_content.bill.use or state.lines != claim_content.marks():
            raise FORGED_MARK("the ledger has different values")
        is_unmarked = await duplicates.is_validly_unmarked(self.session, claim_content, state)
        if claim_content.bill.use == "claim" and not is_unmarked:
            chain_id, patient_id = self.session.chain_id, cover.text.person
            provider_public_key = await client.point_of(self.session, state.provider, claim_id)
            if not await asyncio.to_thread(
                claim_content.is_proven, provider_public_key, chain_id, patient_id
            ):
                raise FORGED_MARK("the proofs were not made by this provider")
        earlier_claims = await self._require_earlier(claim_id, state, claim_content)
        if claim_content.evidence is not None or state.evidence is not None:
            _require_evidence(cover.card, state, claim_content, earlier_claims)

    async def _require_earlier(
        self, claim_id: bytes, state: contract.Claim, claim_content: BillText
    ) -> list[contract.Claim]:
        """Check that a claim includes the signed response of each payer that was billed earlier for the same lines.

        An attached approval must concern these lines. Returns the earlier claims that are still on the ledger. Raises
        Refused `claims.not_signed`.
        """
        earlier_ids = await client.billed_before(self.session, claim_id, state)
        replies_by_claim = {earlier_reply.claim: earlier_reply for earlier_reply in claim_content.earlier}
        claim_ids = list(dict.fromkeys([*earlier_ids, *replies_by_claim]))
        earlier_claims = []
        for earlier_id, earlier_state in zip(
            claim_ids, await client.look(self.session, claim_ids) if claim_ids else [], strict=True
        ):
            signed_reply, ledger_entry = (
                replies_by_claim.get(earlier_id),
                earlier_state or await client.settled(self.session, earlier_id),
            )
            if ledger_entry is None:
                raise NOT_SIGNED(earlier_id.hex())
            if signed_reply is not None:
                await client.require_signed(self.session, signed_reply, ledger_entry.payer)
            is_granted = signed_reply is not None and signed_reply.reply.outcome == "granted"
            if earlier_id in earlier_ids and ledger_entry.state in ("granted", "paid") and not is_granted:
                raise NOT_SIGNED(f"{earlier_id.hex()} was approved, but the claim omits that approval")
            if earlier_state is None:
                continue
            shares_lines = _may_share_services(earlier_state, state, is_granted=is_granted)
            if is_granted and state.lines and not shares_lines:
                raise NOT_SIGNED(f"{earlier_id.hex()} is about other services")
            earlier_claims += [earlier_state] if shares_lines else []
        return earlier_claims


def _may_share_services(earlier_state: contract.Claim, state: contract.Claim, *, is_granted: bool) -> bool:
    """Return whether a claim bills a service of an earlier one. Without nullifiers, the payer trusts the provider."""
    if earlier_state.provider != state.provider or {earlier_state.use, state.use} != {"claim"}:
        return False
    if earlier_state.lines and state.lines:
        return not {*earlier_state.lines}.isdisjoint(state.lines)
    return earlier_state.payer != state.payer and (is_granted or not state.lines)


def review_reason(text: str) -> str:
    """Return a reviewer's reason in the form that a response stores. Raises Refused `cli.bad_value`."""
    reason = " ".join(text.replace("|", "/").split())
    if not 0 < len(reason) < WORD_CHARS_MAX:
        raise Refused("cli.bad_value", f"give a reason of 1 to {WORD_CHARS_MAX - 1} characters")
    return reason


def _is_repeated(reply: ResponseDocument, stored_reply: ResponseDocument) -> bool:
    """Return whether a response equals the stored one, in which an earlier release recorded no cost shares."""
    lines = tuple(replace(line, details=billed_details(line)) for line in reply.lines)
    return stored_reply in (reply, replace(reply, lines=lines))


def _approval_upheld(approval: ResponseDocument, denial: ResponseDocument) -> ResponseDocument:
    """Return the response to a failed appeal against an approval: the same amounts, with the denial's reasons."""
    denial_reasons = (*denial.reasons, *(reason for line in denial.lines for reason in line.reasons))
    return replace(approval, reasons=bounded((*denial_reasons, *approval.reasons)))


def _name_of(claim: KnownClaim) -> Names:
    """Return the default identifier of a claim's ClaimResponse, so that the claim to the next payer can refer to that
    response.
    """
    return (f"ClaimResponse|{claim.id.hex()}",)


def _cover_content(
    card: Card, cover: CoverageDocument, patient_id: bytes, plan_digest: bytes | None
) -> CoverText:
    return CoverText(patient_id, cover, plan_digest, card.point)


def _require_evidence(
    card: Card | None,
    state: contract.Claim,
    claim_content: BillText,
    earlier_claims: Sequence[contract.Claim],
) -> None:
    """Check that the ledger records the attestation that the claim cites as evidence and, if it is a service
    confirmation, that this patient signed it.

    An attestation is single-use, so a claim to a subsequent payer cites the attestation of the first claim.
    """
    evidence = claim_content.evidence
    evidence_id = None if evidence is None else contract.evidence_of(evidence)
    if state.evidence is None and evidence_id in [earlier_claim.evidence for earlier_claim in earlier_claims]:
        return
    if evidence is None or evidence_id != state.evidence:
        raise FORGED_MARK("the claim cites different evidence from that on the ledger")
    if evidence.name != contract.CONFIRMED.name or card is None:
        return
    days = {
        day for line in claim_content.bill.lines for day in (line.first_day, line.last_day) if day is not None
    }
    keys = (card.slip_key(state.provider, day, number) for day in days for number in range(SLIPS_OF_A_DAY))
    if all(contract.confirmed_by(key.public) != evidence.subject for key in keys):
        raise FORGED_MARK("the confirmation is from another patient or for another day")


def _by_provider(claims: Sequence[KnownClaim]) -> list[tuple[bytes, list[int]]]:
    """Group the claims' indices by provider, in batches that fit in one payment."""
    indices_by_provider: defaultdict[bytes, list[int]] = defaultdict(list)
    for index, claim in enumerate(claims):
        indices_by_provider[claim.provider].append(index)
    return [
        (provider, indices[start : start + ENTRIES_MAX])
        for provider, indices in indices_by_provider.items()
        for start in range(0, len(indices), ENTRIES_MAX)
    ]


def _part_of(remittance: Remittance, indices: Sequence[int]) -> Remittance:
    """Return one provider's part of a remittance, without the original document, which may concern others."""
    parts = tuple(remittance.parts[index] for index in indices)
    return replace(
        remittance, document=b"", parts=parts, total=sum(part.amount for part in parts), noticed=None
    )


def _unpaid_indices(
    remittance: Remittance, claims: Sequence[KnownClaim], earlier_payments: Sequence[KnownPayment]
) -> list[int]:
    """Return the indices of the remittance lines that `earlier_payments` have not settled.

    If those payments do not match this remittance, it is a different document: return all indices, and the ledger
    rejects it.
    """
    settled_parts = Counter(
        (claim_id, part.amount)
        for payment in earlier_payments
        for claim_id, part in zip(payment.claims, payment.text.remittance.parts, strict=True)
    )
    unpaid_indices = []
    for index, (claim, part) in enumerate(zip(claims, remittance.parts, strict=True)):
        if settled_parts[claim.id, part.amount]:
            settled_parts[claim.id, part.amount] -= 1
        else:
            unpaid_indices.append(index)
    return [*range(len(claims))] if settled_parts.total() else unpaid_indices


def _recoupment_flags(
    remittance: Remittance, claims: Sequence[KnownClaim], states: Sequence[contract.Claim | None]
) -> list[bool]:
    """Return a flag for each remittance line that says whether it is a recoupment.

    Every negative line is one. So is the first zero line of a claim whose payment must be returned.
    """
    flags, zero_claim_ids = [], set[bytes]()
    for payment_line, claim, state in zip(remittance.parts, claims, states, strict=True):
        is_zero = (
            payment_line.amount == 0 and state is not None and state.owed and claim.id not in zero_claim_ids
        )
        zero_claim_ids |= {claim.id} if is_zero else set()
        flags.append(payment_line.amount < 0 or is_zero)
    return flags


def _require_due(
    payment_line: Paid,
    claim: KnownClaim,
    state: contract.Claim | None,
    paid_amount: int | None,
    *,
    is_recoupment: bool,
) -> None:
    """Check that a remittance line pays the approved amount, or recoups the amount `paid_amount` if that is known.

    Raises Refused `claims.*`.
    """
    if state is None:
        raise UNKNOWN(claim.id.hex())
    if is_recoupment:
        if not state.owed:
            raise NOTHING_OWED(state.state)
    elif state.state == "paid":
        raise PAID_BEFORE(", ".join(payment_line.claim))
    elif state.state != "granted":
        raise NOT_GRANTED(state.state)
    granted_amount = None if claim.reply is None else totals.payable(claim.reply.reply)
    expected_amount, verb = (
        (granted_amount if paid_amount is None else paid_amount, "paid")
        if is_recoupment
        else (granted_amount, "granted")
    )
    if expected_amount is not None and abs(payment_line.amount) != expected_amount:
        currency = claim.text.bill.currency
        stated_text, expected_text = (
            totals.in_words(amount, currency) for amount in (abs(payment_line.amount), expected_amount)
        )
        raise totals.SUMS_DIFFER(
            f"{', '.join(payment_line.claim)}: {stated_text}, but {expected_text} was {verb}"
        )
