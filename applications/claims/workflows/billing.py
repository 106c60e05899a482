"""A provider's desk: documents that its system wrote become claims, and answers come back.

    desk = Billing(session, book)
    await desk.take(await client.payer_of(session, look))     # what the patient shows of a card, once
    known = await desk.submit(bill)                           # of a FHIR Claim, for money or an authorisation

Most of what ledger or payer would refuse is said here, before anything leaves. A document that was sent before is known
again: the same one is no second claim, and another one needs a number of its own. `finish` brings to its end what broke
off.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from typing import Final

from consilium.appkit import CONFLICT
from consilium.applications.claims import client
from consilium.applications.claims.client import Slip
from consilium.applications.claims.contract import (
    BILLED,
    BILLED_TO_ANOTHER,
    CLAIM_TAKEN,
    EARLIER_SILENT,
    SERVICES_MAX,
    UNKNOWN,
    USES_MAX,
    WITHOUT_AUTHORISATION,
    Corrects,
    Evidence,
    Used,
    stands,
)
from consilium.applications.claims.errors import (
    AUTHORISATION_OVER,
    FOR_THE_FUTURE,
    NOT_COVERED,
    NUMBER_TAKEN,
    TOO_LATE,
    TOO_MANY_LINES,
    UNKNOWN_CARD,
    UNKNOWN_CLAIM,
)
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.adjudication import Used as Spent, last_day_to_bill, used
from consilium.applications.claims.model.authorisations import services
from consilium.applications.claims.model.cards import Shown, View
from consilium.applications.claims.model.documents import Bill, Insurance, Line, Names, same
from consilium.applications.claims.model.nullifiers import mark_of, marked
from consilium.applications.claims.model.private_data import BillText, SignedReply
from consilium.applications.claims.store import About, Book, BookOutbox, KnownClaim, KnownCover
from consilium.applications.claims.workflows import coverage_match
from consilium.applications.claims.workflows.published_plans import Plans
from consilium.client import Session
from consilium.ledger.api import Refused

FIRST_TO_WAKE: Final = timedelta(hours=14)
LAST_TO_SLEEP: Final = timedelta(hours=12)
"""A day begins 14 hours before it does in Greenwich, and ends 12 hours after: somewhere it is that day."""
DIGITS: Final = 8
"""Of an id, where several claims are called alike."""

_ID: Final = re.compile(r"[0-9a-f]{4,32}")


class Billing:
    """See the module."""

    def __init__(self, session: Session, book: Book) -> None:
        self.session = session
        self.book = book
        self.plans = Plans(session)
        self._turns: defaultdict[bytes, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def take(self, shown: Shown, called: Names = ()) -> KnownCover:
        """Keep what a patient's card says; `called` is what the provider's own system calls the coverage. Raises
        Refused `claims.unknown_card`, `letters.*`."""
        found = await client.coverage(self.session, shown)
        if found is None:
            raise UNKNOWN_CARD("the payer has not opened it, or it is of another network")
        known = KnownCover(None, shown.to(self.session.wallet, found[1].point), *found)
        await self.book.keep_cover(known, called)
        return known

    async def submit(
        self,
        bill: Bill,
        *,
        evidence: Evidence | None = None,
        handed: Slip | None = None,
        is_seen: bool = True,
    ) -> KnownClaim:
        """Send a claim, or an authorisation that is asked for. One that was sent before is returned as it is known.
        `is_seen` is False where an act before it makes the evidence, in the same transaction
        (`client.transactions.atomic`). Raises Refused `claims.*`."""
        about = await self.book.about(bill, self.session.identity)
        if about.before:
            return _sent_before(about.before[0], bill)
        totals.require_bill(bill)
        if bill.use != "claim" and len(bill.lines) > SERVICES_MAX:
            raise TOO_MANY_LINES(
                f"it has {len(bill.lines)}; an authorisation is about {SERVICES_MAX} at most"
            )
        insurance = next((one for one in bill.insurance if one.is_this), None)
        if insurance is None:
            raise NOT_COVERED("the claim names no coverage that it is for")
        cover = await self._cover(about, bill)
        bill = coverage_match.as_payer_names(bill, cover)
        await self._require_time(bill, cover)
        after, earlier, shown = await self._earlier(bill)
        corrects, inherited = await self._corrects(bill)
        uses = await self._uses(bill, insurance, cover)
        chain, person = self.session.chain_id, cover.text.person
        is_for_money = bill.use == "claim"
        proofs = (
            await asyncio.to_thread(marked, self.session.wallet, chain, person, bill) if is_for_money else ()
        )
        if handed is not None:
            evidence = client.evidence_of(handed, self.session.identity)
            handed = None if await client.is_confirmed(self.session, evidence) else handed
        text = BillText(bill, proofs, earlier, evidence or inherited or shown)
        async with self._turns[cover.view.look]:
            return await self._send(cover, text, after, corrects, uses, evidence, handed, is_seen)

    async def void(self, claim: KnownClaim) -> None:
        """Take back a claim that should not have been sent."""
        await client.void(self.session, claim.id)

    async def appeal(self, claim: KnownClaim, reason: str) -> None:
        """Disagree with an answer. Said twice it is done once."""
        await resume(self.session, self.book, claim.id)
        view = await self.view(claim)
        (state,) = await client.look(self.session, [claim.id])
        if state is not None and state.appealed is not None:
            said = await client.appeal_of(self.session, view, claim.id)
            if said.reason == reason:
                return
        await client.appeal(self.session, view, claim.id, reason, BookOutbox(self.book, claim.id))

    async def read_reply(self, claim: KnownClaim) -> KnownClaim:
        """The claim with its newest answer, if there is one. Raises Refused `claims.not_signed`, `letters.*`."""
        (state,) = await client.look(self.session, [claim.id])
        if state is None or state.reply is None:
            return claim
        reply = await client.reply_of(self.session, await self.view(claim), claim.id)
        await client.require_signed(self.session, reply, claim.payer)
        answered = claim._replace(reply=reply)
        if answered != claim:
            await self.book.keep_claim(answered)
        return answered

    # --- what a claim rests on ----------------------------------------------------------------------------------------

    async def _cover(self, about: About, bill: Bill) -> KnownCover:
        """The coverage that a claim names, in its newest version, if it covers patient and days."""
        known = coverage_match.meant(about.covers, about.linked, bill)
        newer = await client.coverage(self.session, known.view, known.version + 1)
        if newer is not None:
            known = known._replace(version=newer[0], text=newer[1])
            await self.book.keep_cover(known)
        coverage_match.require_covered(known, bill)
        return known

    async def _require_time(self, bill: Bill, cover: KnownCover) -> None:
        """That what is billed was given, and not too long ago."""
        if bill.use != "claim":
            return
        now = datetime.fromtimestamp(self.session.clock_ms / 1000, UTC)
        for line in bill.lines:
            last = line.last_day or line.first_day
            if last is None:
                continue
            if last > (now + FIRST_TO_WAKE).date():
                raise FOR_THE_FUTURE(str(last))
            plan = await self.plans.on(cover.text.plan, last)
            end = year_after(last) if plan is None else last_day_to_bill(plan, last)
            if end < (now - LAST_TO_SLEEP).date():
                raise TOO_LATE(f"{last}, which could be billed until {end}")

    async def _earlier(self, bill: Bill) -> tuple[bytes | None, tuple[SignedReply, ...], Evidence | None]:
        """The claim that the payer before this one answered, what all payers before this one said, and on what evidence
        the first one's claim rests."""
        claim, answers, evidence = None, list[SignedReply](), None
        for insurance in bill.insurance:
            if insurance.is_this:
                break
            found = [
                one for one in await self.book.claims(insurance.answer, "reply") if one.reply is not None
            ]
            mine = [one for one in found if one.provider == self.session.identity]
            if not mine or mine[-1].reply is None:
                raise EARLIER_SILENT(", ".join(insurance.coverage))
            claim = mine[-1].id
            answers.append(mine[-1].reply)
            evidence = evidence or mine[-1].text.evidence
        return claim, tuple(answers), evidence

    async def _corrects(self, bill: Bill) -> tuple[Corrects | None, Evidence | None]:
        """Which claim it takes the place of, and on what evidence that rests."""
        if bill.related is None:
            return None, None
        found = await self.book.claims(bill.related.claim)
        mine = [one for one in found if one.provider == self.session.identity]
        if not mine:
            raise UNKNOWN(", ".join(bill.related.claim))
        (state,) = await client.look(self.session, [mine[-1].id])
        is_refused = state is not None and state.state in ("denied", "failed")
        how = bill.related.how or ("resends" if is_refused else "replaces")
        # What a claim to an earlier payer rests on is that one's.
        is_own = state is not None and state.evidence is not None
        return Corrects(mine[-1].id, how), mine[-1].text.evidence if is_own else None

    async def _uses(self, bill: Bill, insurance: Insurance, cover: KnownCover) -> list[Used]:
        """The units of the named authorisations that the claim uses up."""
        if bill.use != "claim" or not insurance.authorisations:
            return []
        found = [
            one
            for one in await self.book.claims(insurance.authorisations, "reply")
            if one.provider == self.session.identity
            and one.reply is not None
            and one.text.bill.use != "claim"
        ]
        uses = [used for line in bill.lines for one in found if (used := _used(one, line, bill))]
        if not uses:
            raise WITHOUT_AUTHORISATION(", ".join(insurance.authorisations))
        if any(
            one.look != cover.view.look for one in found if one.id in {used.authorisation for used in uses}
        ):
            raise WITHOUT_AUTHORISATION("it is for another coverage")
        units = Counter[tuple[bytes, int]]()
        for used in uses:
            units[used.authorisation, used.service] += used.units
        if len(units) > USES_MAX:
            raise TOO_MANY_LINES(f"it uses {len(units)} authorised services; the limit is {USES_MAX}")
        return [Used(*service, some) for service, some in units.items()]

    # --- sending ------------------------------------------------------------------------------------------------------

    async def _send(
        self,
        cover: KnownCover,
        text: BillText,
        after: bytes | None,
        corrects: Corrects | None,
        uses: Sequence[Used],
        evidence: Evidence | None,
        handed: Slip | None,
        is_seen: bool,
    ) -> KnownClaim:
        who, view = self.session.identity, cover.view
        number = await self.book.next_number(view.look, who)
        # Another program of this institution may send claims on the same card.
        async for _ in CONFLICT.schedule():
            claim = KnownClaim(view.claim(number), view.look, who, view.payer, number, text, None)
            try:
                await client.submit(
                    self.session,
                    view,
                    text,
                    number=number,
                    after=after,
                    corrects=corrects,
                    uses=uses,
                    evidence=evidence,
                    handed=handed,
                    is_seen=is_seen,
                    keep=BookOutbox(self.book, claim),
                )
            except Refused as refusal:
                if refusal.code in (BILLED.code, BILLED_TO_ANOTHER.code):
                    refusal.detail = await self._billed_in(text) or refusal.detail
                if refusal.code != CLAIM_TAKEN.code:
                    raise
                number += 1
                continue
            return claim
        raise CLAIM_TAKEN("another program sends claims on this card: let one of them do it")

    async def _billed_in(self, text: BillText) -> str:
        """In which claims of this book a service of this one is billed."""
        found = await self.book.claims(tuple(mark_of(one).hex() for one in text.proofs), "line")
        states = await client.look(self.session, [one.id for one in found])
        told = [
            f"{called(one)}, sent to {one.payer.hex()}"
            for one, state in zip(found, states, strict=True)
            if state is not None and stands(state)
        ]
        return f"it is billed in {'; '.join(told)}" if told else ""

    async def view(self, claim: KnownClaim) -> View:
        """What leads to a claim; a payer reads its own answers too, where it lost them."""
        cover = await self.book.cover(claim.look)
        if cover is None:
            raise UNKNOWN_CARD(f"that of claim {claim.id.hex()}")
        if cover.card is None or claim.provider == self.session.identity:
            return cover.view
        return await client.view_of(self.session, cover.card, claim.provider)


def _sent_before(known: KnownClaim, bill: Bill) -> KnownClaim:
    """The claim that was sent with the same name or number, if it is this one: then it says the same, whatever stands
    beside it in the file. Raises Refused `claims.sent_before`."""
    said = original(bill)
    if known.text.bill.document != bill.document and (not said or said != original(known.text.bill)):
        raise NUMBER_TAKEN((bill.numbers or bill.names)[0])
    return known


def called(claim: KnownClaim) -> str:
    """What people call a claim: its number, or its id."""
    bill = claim.text.bill
    return (bill.numbers or bill.names or (claim.id.hex(),))[0].rpartition("|")[2]


async def used_on(session: Session, book: Book, look: bytes, *, but: bytes | None = None) -> list[Spent]:
    """What the answered claims of a book have used up of a coverage: all of them at its payer, and at a provider its
    own."""
    found = [one for one in await book.on_cover(look) if one.id != but and one.reply is not None]
    states = await client.look(session, [one.id for one in found])
    return [
        use
        for one, state in zip(found, states, strict=True)
        if one.reply is not None and state is not None and stands(state)
        for use in used(one.text.bill, one.reply.reply)
    ]


async def resume(session: Session, book: Book, thing: bytes) -> None:
    """Resume an object's pending outbox entry, which the next operation on that object would otherwise overwrite.

    Raises Refused if the entry is still pending.
    """
    for waiting in await book.waiting(thing):
        try:
            await client.finish(session, waiting.act, BookOutbox(book, thing))
        except Refused:
            if await book.waiting(thing):
                raise


async def finish(session: Session, book: Book) -> list[bytes]:
    """Resume all pending outbox entries, and return the ids of those objects whose transactions have committed."""
    taken = []
    for waiting in await book.waiting():
        with suppress(Refused):  # An entry whose outcome is still unknown stays in the database.
            await client.finish(session, waiting.act, BookOutbox(book, waiting.thing))
            taken.append(waiting.thing)
    return taken


async def named(book: Book, text: str, institution: bytes) -> KnownClaim:
    """The claim that somebody means: by its id or how that begins, by its number, or by what a document calls it.
    Raises Refused `claims.unknown_claim`."""
    typed = text.strip().rstrip("\N{HORIZONTAL ELLIPSIS}")
    names = (typed, typed.replace("/", "|"), f"Claim|{typed}")
    is_id = _ID.fullmatch(typed.lower()) is not None
    for found in (
        [*await book.claims(names), *await book.claims(names, "number"), *await book.claims(names, "reply")],
        await book.numbered(typed),
        await book.beginning(typed.lower()) if is_id else [],
    ):
        mine = {one.id: one for one in found if institution in (one.provider, one.payer)}
        if len(mine) == 1:
            return next(iter(mine.values()))
        if mine:
            raise UNKNOWN_CLAIM(f"{text!r} are {len(mine)}: {', '.join(one.hex()[:DIGITS] for one in mine)}")
    raise UNKNOWN_CLAIM(repr(text))


def _used(authorisation: KnownClaim, line: Line, bill: Bill) -> Used | None:
    """What a line uses of an authorisation; None where that is about another service or person."""
    asked, reply = authorisation.text.bill, authorisation.reply
    if reply is None or not same(asked.patient, bill.patient):
        return None
    for place, one in enumerate(services(asked, reply.reply)):
        if not same(one.names, line.service):
            continue
        for day in (line.first_day, line.last_day):
            is_early = day is not None and one.first_day is not None and day < one.first_day
            if is_early or (day is not None and one.last_day is not None and day > one.last_day):
                raise AUTHORISATION_OVER(f"{day}, and it is for {one.first_day} to {one.last_day}")
        return Used(authorisation.id, place, math.ceil(line.units))
    return None


def year_after(day: date) -> date:
    """The same day a year later; of 29 February, the first of March."""
    try:
        return day.replace(year=day.year + 1)
    except ValueError:
        return date(day.year + 1, 3, 1)
