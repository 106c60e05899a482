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
from consilium.applications.claims.formats.fhir_patients import is_same_patient
from consilium.applications.claims.formats.x12_names import reports_prior_payment
from consilium.applications.claims.model import cards, reasons, totals
from consilium.applications.claims.model.adjudication import day_of, decide
from consilium.applications.claims.model.authorisations import services
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import (
    WORD_CHARS_MAX,
    Cover,
    Names,
    Paid,
    Remittance,
    Reply,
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
from consilium.applications.claims.workflows.billing import resume, used_on
from consilium.applications.claims.workflows.payer_match import PayerCheck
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
"""The maximum number of confirmations from one patient to one provider on one day."""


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
    """The minor units that are due for a claim. For a recoupment (`back`), the amount is negative or zero."""

    claim: KnownClaim
    amount: int
    back: bool


class PayerService:
    """A payer's claims service, backed by its local database."""

    def __init__(self, session: Session, book: ClaimsDatabase) -> None:
        self.session = session
        self.book = book
        self.plans = Plans(session)
        self._payers = PayerCheck(session)

    # --- coverages ----------------------------------------------------------------------------------------------------

    async def cover(self, cover: Cover, person: bytes, plan: bytes | None = None) -> Card:
        """Create a coverage and return its member card. A new document for a known coverage becomes its next version.

        Args:
            person: The patient's 16-byte network id, which is the same for every payer.
            plan: The digest of the published benefit plan.
        """
        await require_not_erased(self.session, person)
        await self._payers.require(cover, self.session.identity)
        known = next((one for one in await self.book.covers(cover.names) if one.card is not None), None)
        card = cards.new(self.session.identity) if known is None or known.card is None else known.card
        text = _text(card, cover, person, plan)
        if known is None:
            known = KnownCover(card, card.at(self.session.wallet.point), -1, text)
            # Save the card first: an unpublished card is harmless, but a published card must not be lost.
            await self.book.keep_cover(known)
        await resume(self.session, self.book, card.look)
        async for _ in COVERAGE_CONFLICT.schedule():
            # An earlier submission with a lost response may have committed by now.
            newer = await client.coverage(self.session, card.shown, known.version + 1)
            if newer is not None:
                known = known._replace(version=newer[0], text=newer[1])
            if known.version < 0 or known.text != text:
                try:
                    await client.cover(
                        self.session, card, text, known.version + 1, DatabaseOutbox(self.book, card.look)
                    )
                except Refused as refusal:
                    if refusal.code != PLACE_TAKEN.code:
                        raise
                    continue
                known = known._replace(version=known.version + 1, text=text)
            await self.book.keep_cover(known)
            return card
        raise PLACE_TAKEN("another process is changing this coverage: use only one")

    # --- incoming claims ----------------------------------------------------------------------------------------------

    async def read(self, claim: bytes) -> KnownClaim:
        """Fetch, verify and store a claim to this payer. Raises RefusedByReader `claims.*` if verification fails."""
        known = await self.book.claim(claim)
        if known is not None:
            return known
        (state,) = await client.look(self.session, [claim])
        if state is None:
            raise UNKNOWN(claim.hex())
        if state.payer != self.session.identity:
            raise NOT_THE_PAYER(state.payer.hex())
        letter = await private_data.fetch(self.session, (), contract.CLAIM_LETTER, claim, digest=state.text)
        with reading():
            hint, sealed = hinted(self.session.wallet, letter)
            cover = await self.book.hinted_cover(hint)
            if cover is None or cover.card is None:
                raise UNKNOWN_CARD(f"the card for claim {claim.hex()}")
            view = await client.view_of(self.session, cover.card, state.provider, claim)
            text = unseal(view.claim_text_key(claim), sealed, BillText)
            await self._require_sound(claim, cover, state, text)
        known = KnownClaim(claim, cover.view.look, state.provider, state.payer, 0, text, None)
        await self.book.keep_claim(known)
        return known

    # --- adjudication -------------------------------------------------------------------------------------------------

    async def answer(self, reply: Reply, claim: KnownClaim | None = None, *, reason: str = "") -> KnownClaim:
        """Submit the response to a claim or an appeal. If `claim` is None, the response's reference identifies it.

        Approving a suspected duplicate needs the reviewer's `reason`, which becomes part of the signed response.
        """
        known = claim or await self.named(reply.claim, reply.patient)
        if reason:
            reply = replace(reply, reasons=bounded((f"|{review_reason(reason)}", *reply.reasons)))
        if reply.document:
            await self._payers.require(reply, self.session.identity)
        if differ(reply.patient, known.text.bill.patient):
            raise NOT_COVERED("the response is about another patient than its claim")
        await resume(self.session, self.book, known.id)
        (state,) = await client.look(self.session, [known.id])
        if state is None:
            raise UNKNOWN(known.id.hex())
        if state.payer != self.session.identity:
            raise NOT_THE_PAYER(state.payer.hex())
        is_waiting = state.appealed is not None or state.state in ("open", "pended")
        if not is_waiting and known.reply is not None and known.reply.reply == reply:
            return known  # the same response was already submitted
        reply = reply if reply.names else replace(reply, names=_name_of(known))
        bill = known.text.bill
        if reply.outcome not in ("failed", "pended"):
            totals.require_reply(bill, reply, [one.reply for one in known.text.earlier])
        if is_waiting and reply.outcome == "granted" and not reason:
            held = await duplicates.suspicion(self.session, self.book, known, state)
            if held is not None:
                raise SUSPECTED_DUPLICATE(held.says)
        is_upheld = state.appealed is not None and reply.outcome in ("denied", "failed")
        if is_upheld and state.state in ("granted", "paid") and known.reply is not None:
            reply = _approval_upheld(known.reply.reply, reply)
        units = [one.units for one in services(bill, reply)] if bill.use != "claim" and not is_upheld else []
        said = signed(self.session.wallet, self.session.chain_id, known.id, reply)
        await client.answer(
            self.session,
            await client.view_of(self.session, await self._card(known), known.provider, known.id),
            known.id,
            said,
            "upheld" if is_upheld else None,
            units,
            DatabaseOutbox(self.book, known.id),
        )
        answered = known._replace(reply=said)
        await self.book.keep_claim(answered)
        return answered

    async def decide(self, claim: KnownClaim, *, reviewed: bool = False, is_distinct: bool = False) -> Reply:
        """Adjudicate a claim under its plan without submitting the result. Raises Refused `claims.no_plan`.

        A service that needs authorisation is pended unless `reviewed` is set. A suspected duplicate is pended unless
        a person has found that it `is_distinct`.
        """
        bill, cover = claim.text.bill, await self.book.cover(claim.look)
        days = [day for line in bill.lines if (day := day_of(bill, line)) is not None]
        plan = None if cover is None else await self.plans.on(cover.text.plan, min(days, default=date.min))
        if cover is None or plan is None:
            raise NO_PLAN(claim.id.hex())
        (state,) = await client.look(self.session, [claim.id])
        sent = (
            None
            if state is None
            else datetime.fromtimestamp(state.submitted_ms / 1000, UTC) - LATEST_ZONE_LAG
        )
        held = (
            await duplicates.suspicion(self.session, self.book, claim, state)
            if state and not is_distinct
            else None
        )
        if held is None and not claim.text.earlier and reports_prior_payment(bill):
            held = reasons.OUTSIDE_PAYER
        return replace(
            decide(
                plan,
                await self._terms(cover, state),
                bill,
                await used_on(self.session, self.book, claim.look, but=claim.id),
                earlier=[one.reply for one in claim.text.earlier],
                evidence="" if claim.text.evidence is None else claim.text.evidence.name,
                handed_in=None if sent is None else sent.date(),
                reviewed=reviewed,
                held=held,
                is_other_patient=is_same_patient(bill, cover.text.cover) is False,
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
        before = [
            one
            for one in await self.book.payments_called(remittance.names)
            if one.payer == self.session.identity
        ]
        known = [one.text.remittance for one in before]
        is_whole = sum(len(one.parts) for one in known) == len(remittance.parts)
        if before and is_whole and sum(one.total for one in known) == remittance.total:
            return before
        claims = claims or [await self.paid_for(part) for part in remittance.parts]
        places = _left(remittance, claims, before)
        if len(places) == len(claims) <= TOGETHER_MAX:
            return await self._settle(remittance, claims, account)
        totals.require_remittance(remittance)
        for start in range(0, len(places), TOGETHER_MAX):
            some = places[start : start + TOGETHER_MAX]
            part = _part_of(remittance, some)
            before += await self._settle(part, [claims[place] for place in some], account)
        return before

    async def paid_for(self, part: Paid) -> KnownClaim:
        """Return the claim that a remittance line refers to. Raises Refused `claims.unknown_claim`."""
        if not part.claim and not part.answer:
            raise UNKNOWN_CLAIM("a line of the payment does not refer to a claim: pay it separately")
        answered = [] if part.claim else await self.book.claims(part.answer, "reply")
        return answered[0] if len(answered) == 1 else await self.named(part.claim, ())

    async def due(self) -> list[AmountDue]:
        """Return the outstanding payments for approved claims, and the recoupments that are owed."""
        ids = await self.book.open_ids("payer", self.session.identity)
        states = await client.look(self.session, ids)
        found = []
        for one, state in zip(ids, states, strict=True):
            claim = await self.book.claim(one) if state else None
            if state is None or claim is None or claim.reply is None:
                continue
            if state.owed:
                paid = await self.book.paid(one)
                found.append(
                    AmountDue(claim, -(totals.payable(claim.reply.reply) if paid is None else paid), True)
                )
            if state.state == "granted" and state.use == "claim" and state.appealed is None:
                found.append(AmountDue(claim, totals.payable(claim.reply.reply), False))
        return found

    async def pay_due(self, due: Sequence[AmountDue], account: Account | None = None) -> list[KnownPayment]:
        """Settle amounts due to one provider in one currency, in as few payments as possible.

        Each batch of `TOGETHER_MAX` claims is a separate transaction.
        """
        starts = range(0, len(due), TOGETHER_MAX)
        paid = [await self._pay_together(due[start : start + TOGETHER_MAX], account) for start in starts]
        return [one for some in paid for one in some]

    async def _pay_together(self, due: Sequence[AmountDue], account: Account | None) -> list[KnownPayment]:
        payment = random(ID_BYTES)
        parts = tuple(
            Paid(
                claim=one.claim.text.bill.names,
                amount=one.amount,
                answer=() if one.claim.reply is None else one.claim.reply.reply.names,
            )
            for one in due
        )
        remittance = Remittance(
            document=b"",
            names=(f"PaymentReconciliation|{payment.hex()}",),
            payer=due[0].claim.text.bill.payer,
            day=datetime.fromtimestamp(self.session.clock_ms / 1000, UTC).date(),
            currency=due[0].claim.text.bill.currency,
            total=sum(one.amount for one in parts),
            parts=parts,
        )
        backs = [one.back for one in due]
        return await self._settle(remittance, [one.claim for one in due], account, payment, backs)

    async def _settle(
        self,
        remittance: Remittance,
        claims: Sequence[KnownClaim],
        account: Account | None,
        first: bytes | None = None,
        backs: Sequence[bool] | None = None,
    ) -> list[KnownPayment]:
        """Settle a remittance in one transaction, with one payment for each provider.

        `first` is the id of the first payment. `backs` marks the recoupments, or is None to derive them from the
        document.
        """
        states = await client.look(self.session, [one.id for one in claims])
        backs = _backs(remittance, claims, states) if backs is None else backs
        for part, claim, state, back in zip(remittance.parts, claims, states, backs, strict=True):
            _require_due(part, claim, state, await self.book.paid(claim.id), back=back)
        totals.require_remittance(remittance)
        acts: list[Callable[[Session], Awaitable[Any]]] = []
        payments = []
        for provider, places in _by_provider(claims):
            text = PaymentText(_part_of(remittance, places))
            paid = tuple(claims[place].id for place in places)
            identifier, first = first or random(ID_BYTES), None
            payment = KnownPayment(identifier, self.session.identity, provider, text, paid)
            payments.append(payment)
            entries = [Entry(claims[place].id, backs[place]) for place in places]
            acts.append(
                partial(self._pay, payment, entries, [claims[place].look for place in places], account)
            )
        moved = [
            (one.provider, total, one.id) for one in payments if (total := one.text.remittance.total) > 0
        ]
        if account is not None and moved:
            # Transfer the money first, because each payment consumes its attestation.
            acts.insert(0, lambda session: account.transfer(session, moved))
        await as_one(self.session, *acts)
        return payments

    async def _pay(
        self,
        payment: KnownPayment,
        entries: Sequence[Entry],
        looks: Sequence[bytes],
        account: Account | None,
        session: Session,
    ) -> None:
        total = payment.text.remittance.total
        money = Money(account.currency, total) if account is not None and total > 0 else None
        keep = DatabaseOutbox(self.book, payment)
        await client.pay(
            session, payment.id, payment.provider, entries, payment.text, money, keep, looks=looks
        )

    async def named(self, names: Names, patient: Names) -> KnownClaim:
        """Look up the claim to this payer that a document refers to. Raises Refused `claims.unknown_claim`."""
        found = [one for one in await self.book.claims(names) if one.payer == self.session.identity]
        if len(found) > 1:
            found = [one for one in found if same(one.text.bill.patient, patient)]
        if len(found) != 1:
            raise UNKNOWN_CLAIM(f"{', '.join(names) or 'no name'}: {len(found) or 'none'}")
        return found[0]

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _terms(self, cover: KnownCover, state: contract.Claim | None) -> Cover:
        """Return the terms for a claim. If it preceded the replacement of its card, the new card's terms apply."""
        terms = cover.text.cover
        if not is_replaced(terms) or state is None:
            return terms
        place = contract.COVERAGES.key(cover.view.payer, cover.view.place(cover.version))
        (blocked,) = await self.session.rpc.states([place])
        if blocked is None or state.submitted_ms > contract.COVERAGES.decode(blocked).since_ms:
            return terms
        others = [one.text.cover for one in await self.book.cards_of(cover.view.look)]
        return next((one for one in others if not is_replaced(one)), unmarked(terms))

    async def _card(self, claim: KnownClaim) -> Card:
        cover = await self.book.cover(claim.look)
        if cover is None or cover.card is None:
            raise UNKNOWN_CARD(f"the card for claim {claim.id.hex()}")
        return cover.card

    async def _require_sound(
        self, claim: bytes, cover: KnownCover, state: contract.Claim, text: BillText
    ) -> None:
        """Verify a claim's nullifiers against the ledger, its previous payers' responses and its evidence.

        Raises Refused `claims.forged_mark`, `claims.not_signed`.
        """
        if state.use != text.bill.use or state.lines != text.marks():
            raise FORGED_MARK("the ledger has different values")
        if text.bill.use == "claim":
            chain, person = self.session.chain_id, cover.text.person
            point = await client.point_of(self.session, state.provider, claim)
            if not await asyncio.to_thread(text.is_proven, point, chain, person):
                raise FORGED_MARK("the proofs were not made by this provider")
        earlier = await self._require_earlier(claim, state, text)
        if text.evidence is not None or state.evidence is not None:
            _require_evidence(cover.card, state, text, earlier)

    async def _require_earlier(
        self, claim: bytes, state: contract.Claim, text: BillText
    ) -> list[contract.Claim]:
        """Check that a claim attaches the signed responses of the previous payers that the ledger lists for its lines.

        An attached approval must concern these lines. Returns the earlier claims that are still on the ledger.
        Raises Refused `claims.not_signed`.
        """
        before = await client.billed_before(self.session, claim, state)
        said = {one.claim: one for one in text.earlier}
        ids = list(dict.fromkeys([*before, *said]))
        found = []
        for one, known in zip(ids, await client.look(self.session, ids) if ids else [], strict=True):
            answer, entry = said.get(one), known or await client.settled(self.session, one)
            if entry is None:
                raise NOT_SIGNED(one.hex())
            if answer is not None:
                await client.require_signed(self.session, answer, entry.payer)
            is_granted = answer is not None and answer.reply.outcome == "granted"
            if one in before and entry.state in ("granted", "paid") and not is_granted:
                raise NOT_SIGNED(f"{one.hex()} was approved, but the claim omits that approval")
            if known is None:
                continue
            is_about = known.provider == state.provider and not {*known.lines}.isdisjoint(state.lines)
            if is_granted and state.lines and not is_about:
                raise NOT_SIGNED(f"{one.hex()} is about other services")
            found += [known] if is_about else []
        return found


def review_reason(text: str) -> str:
    """Return a reviewer's reason in the form that a response stores. Raises Refused `cli.bad_value`."""
    reason = " ".join(text.replace("|", "/").split())
    if not 0 < len(reason) < WORD_CHARS_MAX:
        raise Refused("cli.bad_value", f"give a reason of 1 to {WORD_CHARS_MAX - 1} characters")
    return reason


def _approval_upheld(approval: Reply, denial: Reply) -> Reply:
    """Return the response to a failed appeal against an approval: the same amounts, with the denial's reasons."""
    why = (*denial.reasons, *(reason for line in denial.lines for reason in line.reasons))
    return replace(approval, reasons=bounded((*why, *approval.reasons)))


def _name_of(claim: KnownClaim) -> Names:
    """Return the default name of a response, so that the claim to the next payer can refer to it."""
    return (f"ClaimResponse|{claim.id.hex()}",)


def _text(card: Card, cover: Cover, person: bytes, plan: bytes | None) -> CoverText:
    return CoverText(person, cover, plan, card.point)


def _require_evidence(
    card: Card | None, state: contract.Claim, text: BillText, earlier: Sequence[contract.Claim]
) -> None:
    """Check that the ledger records the evidence that the claim cites, and that a confirmation is from this patient.

    Evidence is single-use, so a claim to a subsequent payer cites the first claim's evidence.
    """
    evidence = text.evidence
    named = None if evidence is None else contract.evidence_of(evidence)
    if state.evidence is None and named in [one.evidence for one in earlier]:
        return
    if evidence is None or named != state.evidence:
        raise FORGED_MARK("the claim cites different evidence from that on the ledger")
    if evidence.name != contract.CONFIRMED.name or card is None:
        return
    days = {day for line in text.bill.lines for day in (line.first_day, line.last_day) if day is not None}
    keys = (card.slip_key(state.provider, day, number) for day in days for number in range(SLIPS_OF_A_DAY))
    if all(contract.confirmed_by(key.public) != evidence.subject for key in keys):
        raise FORGED_MARK("the confirmation is from another patient or for another day")


def _by_provider(claims: Sequence[KnownClaim]) -> list[tuple[bytes, list[int]]]:
    """Group the claims' indices by provider, in batches that fit in one payment."""
    found: defaultdict[bytes, list[int]] = defaultdict(list)
    for place, claim in enumerate(claims):
        found[claim.provider].append(place)
    return [
        (provider, places[start : start + ENTRIES_MAX])
        for provider, places in found.items()
        for start in range(0, len(places), ENTRIES_MAX)
    ]


def _part_of(remittance: Remittance, places: Sequence[int]) -> Remittance:
    """Return one provider's part of a remittance, without the original document, which may concern others."""
    parts = tuple(remittance.parts[place] for place in places)
    return replace(
        remittance, document=b"", parts=parts, total=sum(one.amount for one in parts), noticed=None
    )


def _left(remittance: Remittance, claims: Sequence[KnownClaim], before: Sequence[KnownPayment]) -> list[int]:
    """Return the indices of the remittance lines that the payments in `before` have not settled.

    If those payments do not match this remittance, it is a different document: return all indices, and the ledger
    rejects it.
    """
    done = Counter(
        (claim, part.amount)
        for one in before
        for claim, part in zip(one.claims, one.text.remittance.parts, strict=True)
    )
    left = []
    for place, (claim, part) in enumerate(zip(claims, remittance.parts, strict=True)):
        if done[claim.id, part.amount]:
            done[claim.id, part.amount] -= 1
        else:
            left.append(place)
    return [*range(len(claims))] if done.total() else left


def _backs(
    remittance: Remittance, claims: Sequence[KnownClaim], states: Sequence[contract.Claim | None]
) -> list[bool]:
    """Mark the recoupments in a remittance: negative lines, and one zero line for each claim that is owed back."""
    found, zeros = [], set[bytes]()
    for part, claim, state in zip(remittance.parts, claims, states, strict=True):
        is_zero = part.amount == 0 and state is not None and state.owed and claim.id not in zeros
        zeros |= {claim.id} if is_zero else set()
        found.append(part.amount < 0 or is_zero)
    return found


def _require_due(
    part: Paid, claim: KnownClaim, state: contract.Claim | None, paid: int | None, *, back: bool
) -> None:
    """Check that a remittance line pays the approved amount, or recoups the amount `paid` if that is known.

    Raises Refused `claims.*`.
    """
    if state is None:
        raise UNKNOWN(claim.id.hex())
    if back:
        if not state.owed:
            raise NOTHING_OWED(state.state)
    elif state.state == "paid":
        raise PAID_BEFORE(", ".join(part.claim))
    elif state.state != "granted":
        raise NOT_GRANTED(state.state)
    granted = None if claim.reply is None else totals.payable(claim.reply.reply)
    wanted, what = (granted if paid is None else paid, "paid") if back else (granted, "granted")
    if wanted is not None and abs(part.amount) != wanted:
        currency = claim.text.bill.currency
        said, known = (totals.in_words(one, currency) for one in (abs(part.amount), wanted))
        raise totals.SUMS_DIFFER(f"{', '.join(part.claim)}: {said}, but {known} was {what}")
