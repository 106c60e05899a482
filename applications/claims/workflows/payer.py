"""A payer's desk: it covers patients, reads what providers claim, answers, and pays.

    desk = Paying(session, book)
    card = await desk.cover(cover, person)               # of a FHIR Coverage; the patient is given the card
    for claim in (await catch_up(session, book)).came:   # `following`: what came since the last look
        await desk.answer(reply)                         # of a FHIR ClaimResponse, or by the plan
    await desk.pay(remittance)                           # of a FHIR PaymentReconciliation

What comes in is checked before it is believed: its lines' marks, what other payers are said to have answered, and the
patient's word where the claim rests on that.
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
from consilium.applications.claims.errors import FORGED_MARK, NO_PLAN, NOT_SIGNED, UNKNOWN_CARD, UNKNOWN_CLAIM
from consilium.applications.claims.model import cards, totals
from consilium.applications.claims.model.adjudication import day_of, decide
from consilium.applications.claims.model.authorisations import services
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import Cover, Names, Paid, Remittance, Reply, same
from consilium.applications.claims.model.nullifiers import are_sound, mark_of
from consilium.applications.claims.model.private_data import (
    BillText,
    CoverText,
    PaymentText,
    hinted,
    signed,
    unseal,
)
from consilium.applications.claims.store import Book, BookOutbox, KnownClaim, KnownCover, KnownPayment
from consilium.applications.claims.workflows.billing import LAST_TO_SLEEP, resume, used_on
from consilium.applications.claims.workflows.published_plans import Plans
from consilium.client import Session, as_one, private_data, reading_private_data as reading
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused

SLIPS_OF_A_DAY: Final = 16
"""That a patient gives one provider."""


NUMBER_CHARS: Final = 10
"""Of an authorisation by the plan: how its id on the ledger begins."""
TOGETHER_MAX: Final = 4 * ENTRIES_MAX
"""Parts of a transfer that one transaction has room for."""
COVERAGE_CONFLICT: Final = Retry(attempts=4)
"""Another program of this institution may change the same coverage."""


class Account(NamedTuple):
    """Money on the ledger in which payments are made: its currency, and what moves it, all parts or none. A part is
    `(receiver, minor units, name of the payment)`."""

    currency: bytes
    transfer: Callable[[Session, Sequence[tuple[bytes, int, bytes]]], Coroutine[Any, Any, None]]


class Due(NamedTuple):
    """What is to be paid for a claim (minor units), or taken `back`: then it is less than nothing, or nothing where
    nothing was granted."""

    claim: KnownClaim
    amount: int
    back: bool


class Paying:
    """See the module."""

    def __init__(self, session: Session, book: Book) -> None:
        self.session = session
        self.book = book
        self.plans = Plans(session)

    # --- coverages ----------------------------------------------------------------------------------------------------

    async def cover(self, cover: Cover, person: bytes, plan: bytes | None = None) -> Card:
        """Cover a patient. Another document for a coverage that is known is its next version: so it is changed, and
        ended. `person` (16 bytes) is the patient's id on the network, the same for every payer; `plan` the digest of
        the published document that says what is paid."""
        known = next((one for one in await self.book.covers(cover.names) if one.card is not None), None)
        card = cards.new(self.session.identity) if known is None or known.card is None else known.card
        text = _text(card, cover, person, plan)
        if known is None:
            known = KnownCover(card, card.at(self.session.wallet.point), -1, text)
            # A card that stands nowhere harms nobody; one that is lost would.
            await self.book.keep_cover(known)
        await resume(self.session, self.book, card.look)
        async for _ in COVERAGE_CONFLICT.schedule():
            # What was sent before, and never answered, may stand by now.
            newer = await client.coverage(self.session, card.shown, known.version + 1)
            if newer is not None:
                known = known._replace(version=newer[0], text=newer[1])
            if known.version < 0 or known.text != text:
                try:
                    await client.cover(
                        self.session, card, text, known.version + 1, BookOutbox(self.book, card.look)
                    )
                except Refused as refusal:
                    if refusal.code != PLACE_TAKEN.code:
                        raise
                    continue
                known = known._replace(version=known.version + 1, text=text)
            await self.book.keep_cover(known)
            return card
        raise PLACE_TAKEN("another program changes this coverage: let one of them do it")

    # --- what comes in ------------------------------------------------------------------------------------------------

    async def read(self, claim: bytes) -> KnownClaim:
        """A claim for this payer, by its id. Raises Refused `claims.*` (by its reader) where it cannot be believed."""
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
            look, sealed = hinted(self.session.wallet, letter)
            cover = await self.book.cover(look)
            if cover is None or cover.card is None:
                raise UNKNOWN_CARD(f"that of claim {claim.hex()}")
            view = await client.view_of(self.session, cover.card, state.provider)
            text = unseal(view.claim_text_key(claim), sealed, BillText)
            await self._require_sound(claim, cover, state, text)
        known = KnownClaim(claim, look, state.provider, state.payer, 0, text, None)
        await self.book.keep_claim(known)
        return known

    # --- answers ------------------------------------------------------------------------------------------------------

    async def answer(self, reply: Reply, claim: KnownClaim | None = None) -> KnownClaim:
        """Answer a claim, or an appeal against the last answer. `claim` is looked for by what the document calls it."""
        known = claim or await self._named(reply.claim, reply.patient)
        await resume(self.session, self.book, known.id)
        (state,) = await client.look(self.session, [known.id])
        if state is None:
            raise UNKNOWN(known.id.hex())
        if state.payer != self.session.identity:
            raise NOT_THE_PAYER(state.payer.hex())
        is_waiting = state.appealed is not None or state.state in ("open", "pended")
        if not is_waiting and known.reply is not None and known.reply.reply == reply:
            return known  # said again
        reply = reply if reply.names else replace(reply, names=_name_of(known))
        bill = known.text.bill
        if reply.outcome not in ("failed", "pended"):
            totals.require_reply(bill, reply, [one.reply for one in known.text.earlier])
        is_upheld = state.appealed is not None and reply.outcome in ("denied", "failed")
        units = [one.units for one in services(bill, reply)] if bill.use != "claim" else []
        said = signed(self.session.wallet, self.session.chain_id, known.id, reply)
        await client.answer(
            self.session,
            await client.view_of(self.session, await self._card(known), known.provider),
            known.id,
            said,
            "upheld" if is_upheld else None,
            units,
            BookOutbox(self.book, known.id),
        )
        answered = known._replace(reply=said)
        await self.book.keep_claim(answered)
        return answered

    async def decide(self, claim: KnownClaim, *, reviewed: bool = False) -> Reply:
        """What the plan says to a claim, to be answered as it is or changed. An authorisation waits until somebody has
        `reviewed` it. Raises Refused `claims.no_plan`."""
        bill, cover = claim.text.bill, await self.book.cover(claim.look)
        days = [day for line in bill.lines if (day := day_of(bill, line)) is not None]
        plan = None if cover is None else await self.plans.on(cover.text.plan, min(days, default=date.min))
        if cover is None or plan is None:
            raise NO_PLAN(claim.id.hex())
        (state,) = await client.look(self.session, [claim.id])
        sent = (
            None if state is None else datetime.fromtimestamp(state.submitted_ms / 1000, UTC) - LAST_TO_SLEEP
        )
        return replace(
            decide(
                plan,
                cover.text.cover,
                bill,
                await used_on(self.session, self.book, claim.look, but=claim.id),
                earlier=[one.reply for one in claim.text.earlier],
                evidence="" if claim.text.evidence is None else claim.text.evidence.name,
                handed_in=None if sent is None else sent.date(),
                reviewed=reviewed,
            ),
            number="" if bill.use == "claim" else claim.id.hex()[:NUMBER_CHARS].upper(),
            names=_name_of(claim),
            written=datetime.fromtimestamp(self.session.clock_ms / 1000, UTC).date(),
        )

    # --- payments -----------------------------------------------------------------------------------------------------

    async def pay(self, remittance: Remittance, account: Account | None = None) -> list[KnownPayment]:
        """Pay claims, all of them or none, and take back what is owed. With an `account` the money moves on the ledger
        in the same transaction; without one, it is paid outside. The same document again pays nothing.

        Of more than `TOGETHER_MAX` claims so many are paid at a time: where that broke off, the same document again
        pays the others."""
        before = [
            one
            for one in await self.book.payments_called(remittance.names)
            if one.payer == self.session.identity
        ]
        known = [one.text.remittance for one in before]
        is_whole = sum(len(one.parts) for one in known) == len(remittance.parts)
        if before and is_whole and sum(one.total for one in known) == remittance.total:
            return before
        claims = [await self.paid_for(part) for part in remittance.parts]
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
        """The claim that a part of a payment is for. Raises Refused `claims.unknown_claim`."""
        if not part.claim and not part.answer:
            raise UNKNOWN_CLAIM("a part of the payment is for no claim: pay it by itself")
        answered = [] if part.claim else await self.book.claims(part.answer, "reply")
        return answered[0] if len(answered) == 1 else await self._named(part.claim, ())

    async def due(self) -> list[Due]:
        """What is to be paid, and taken back: of each claim what was granted, less what it had before."""
        ids = await self.book.open_ids("payer", self.session.identity)
        states = await client.look(self.session, ids)
        found = []
        for one, state in zip(ids, states, strict=True):
            claim = await self.book.claim(one) if state else None
            if state is None or claim is None or claim.reply is None:
                continue
            if state.owed:
                paid = await self.book.paid(one)
                found.append(Due(claim, -(totals.payable(claim.reply.reply) if paid is None else paid), True))
            if state.state == "granted" and state.use == "claim" and state.appealed is None:
                found.append(Due(claim, totals.payable(claim.reply.reply), False))
        return found

    async def pay_due(self, due: Sequence[Due], account: Account | None = None) -> list[KnownPayment]:
        """Pay one provider for some claims of one currency, and take back: one payment, or more where it has no room
        for all. Beyond `TOGETHER_MAX` claims each so many count by themselves."""
        starts = range(0, len(due), TOGETHER_MAX)
        paid = [await self._pay_together(due[start : start + TOGETHER_MAX], account) for start in starts]
        return [one for some in paid for one in some]

    async def _pay_together(self, due: Sequence[Due], account: Account | None) -> list[KnownPayment]:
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
        """A transfer, in one transaction with a payment for each provider; `first` is the id of the first one. `backs`
        are the parts that are taken back; None where the document alone says it."""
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
            acts.append(partial(self._pay, payment, entries, account))
        moved = [
            (one.provider, total, one.id) for one in payments if (total := one.text.remittance.total) > 0
        ]
        if account is not None and moved:
            # The money first: each payment relies on it.
            acts.insert(0, lambda session: account.transfer(session, moved))
        await as_one(self.session, *acts)
        return payments

    async def _pay(
        self, payment: KnownPayment, entries: Sequence[Entry], account: Account | None, session: Session
    ) -> None:
        total = payment.text.remittance.total
        money = Money(account.currency, total) if account is not None and total > 0 else None
        keep = BookOutbox(self.book, payment)
        await client.pay(session, payment.id, payment.provider, entries, payment.text, money, keep)

    # --- inside -------------------------------------------------------------------------------------------------------

    async def _named(self, names: Names, patient: Names) -> KnownClaim:
        """The claim for this payer that a document means. Raises Refused `claims.unknown_claim`."""
        found = [one for one in await self.book.claims(names) if one.payer == self.session.identity]
        if len(found) > 1:
            found = [one for one in found if same(one.text.bill.patient, patient)]
        if len(found) != 1:
            raise UNKNOWN_CLAIM(f"{', '.join(names) or 'no name'}: {len(found) or 'none'}")
        return found[0]

    async def _card(self, claim: KnownClaim) -> Card:
        cover = await self.book.cover(claim.look)
        if cover is None or cover.card is None:
            raise UNKNOWN_CARD(f"that of claim {claim.id.hex()}")
        return cover.card

    async def _require_sound(
        self, claim: bytes, cover: KnownCover, state: contract.Claim, text: BillText
    ) -> None:
        """That a claim's text is the one for which the ledger has marks, and that earlier payers said what it says they
        did. Raises Refused `claims.forged_mark`, `claims.not_signed`."""
        if state.use != text.bill.use or state.lines != [mark_of(proof) for proof in text.proofs]:
            raise FORGED_MARK("the ledger has others")
        provider = await client.identity_of(self.session, state.provider)
        if text.bill.use == "claim":
            chain, person, point = self.session.chain_id, cover.text.person, provider.author_point
            is_sound = point is not None and await asyncio.to_thread(
                are_sound, text.proofs, point, chain, person, text.bill
            )
            if not is_sound:
                raise FORGED_MARK("their proofs are not this provider's")
        earlier = await self._require_earlier(claim, state, text)
        if text.evidence is not None or state.evidence is not None:
            _require_evidence(cover.card, state, text, earlier)

    async def _require_earlier(
        self, claim: bytes, state: contract.Claim, text: BillText
    ) -> list[contract.Claim]:
        """That a claim brings what each payer before this one answered: those whom the ledger names for its lines. What
        they are said to have granted is about these lines. Returns the earlier claims, as far as the ledger has them.
        Raises Refused `claims.not_signed`."""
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
                raise NOT_SIGNED(f"{one.hex()} was granted, and the claim does not say so")
            if known is None:
                continue
            is_about = known.provider == state.provider and not {*known.lines}.isdisjoint(state.lines)
            if is_granted and state.lines and not is_about:
                raise NOT_SIGNED(f"{one.hex()} is about other services")
            found += [known] if is_about else []
        return found


def _name_of(claim: KnownClaim) -> Names:
    """What an answer is called that has no name of its own: the next payer's claim refers to it."""
    return (f"ClaimResponse|{claim.id.hex()}",)


def _text(card: Card, cover: Cover, person: bytes, plan: bytes | None) -> CoverText:
    return CoverText(person, cover, plan, card.point)


def _require_evidence(
    card: Card | None, state: contract.Claim, text: BillText, earlier: Sequence[contract.Claim]
) -> None:
    """That a claim rests on the evidence that it names; where that is the patient's slip, on this patient's. Evidence
    serves once: a later payer's claim names what the first one's rests on."""
    evidence = text.evidence
    named = None if evidence is None else contract.evidence_of(evidence)
    if state.evidence is None and named in [one.evidence for one in earlier]:
        return
    if evidence is None or named != state.evidence:
        raise FORGED_MARK("it rests on other evidence than it says")
    if evidence.name != contract.CONFIRMED.name or card is None:
        return
    days = {day for line in text.bill.lines for day in (line.first_day, line.last_day) if day is not None}
    keys = (card.slip_key(state.provider, day, number) for day in days for number in range(SLIPS_OF_A_DAY))
    if all(contract.confirmed_by(key.public) != evidence.subject for key in keys):
        raise FORGED_MARK("the slip is not this patient's, or of another day")


def _by_provider(claims: Sequence[KnownClaim]) -> list[tuple[bytes, list[int]]]:
    """The places of each provider's claims, as many together as one payment takes."""
    found: defaultdict[bytes, list[int]] = defaultdict(list)
    for place, claim in enumerate(claims):
        found[claim.provider].append(place)
    return [
        (provider, places[start : start + ENTRIES_MAX])
        for provider, places in found.items()
        for start in range(0, len(places), ENTRIES_MAX)
    ]


def _part_of(remittance: Remittance, places: Sequence[int]) -> Remittance:
    """What one provider is told of a transfer. The document may have what concerns others: it stays here."""
    parts = tuple(remittance.parts[place] for place in places)
    return replace(
        remittance, document=b"", parts=parts, total=sum(one.amount for one in parts), noticed=None
    )


def _left(remittance: Remittance, claims: Sequence[KnownClaim], before: Sequence[KnownPayment]) -> list[int]:
    """The places of the parts that are not paid yet, where payments of the same transfer went `before`. All of them,
    where these were for something else: then it is another document, and the ledger refuses it."""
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
    """Which parts of a document are taken back: what is less than nothing; and nothing, once, where that is owed."""
    found, zeros = [], set[bytes]()
    for part, claim, state in zip(remittance.parts, claims, states, strict=True):
        is_zero = part.amount == 0 and state is not None and state.owed and claim.id not in zeros
        zeros |= {claim.id} if is_zero else set()
        found.append(part.amount < 0 or is_zero)
    return found


def _require_due(
    part: Paid, claim: KnownClaim, state: contract.Claim | None, paid: int | None, *, back: bool
) -> None:
    """That a part of a payment is for what was granted, or takes back what was `paid`, as far as that is known. Raises
    Refused `claims.*`."""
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
        raise totals.SUMS_DIFFER(f"{', '.join(part.claim)}: {said}, and {known} were {what}")
