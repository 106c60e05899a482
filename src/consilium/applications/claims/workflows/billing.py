"""The provider's workflows: submit FHIR documents as claims, and read the payers' responses.

    billing = Billing(session, book)
    await billing.take(await client.payer_of(session, look))  # register the member card once
    known = await billing.submit(bill)                        # a FHIR Claim, for payment or authorisation

Most errors that the ledger or the payer would report are detected before anything is sent. Submission is
idempotent: the same document does not create a second claim, and a different document needs a new number. `finish`
resumes interrupted submissions.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, date, datetime
from typing import Final
from weakref import WeakValueDictionary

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
    is_active,
)
from consilium.applications.claims.database.store import (
    ClaimsDatabase,
    DatabaseOutbox,
    KnownClaim,
    KnownCover,
    RelatedRecords,
)
from consilium.applications.claims.errors import (
    AUTHORISATION_OVER,
    CARD_REPLACED,
    FOR_THE_FUTURE,
    NO_SERVICE_DATE,
    NOT_COVERED,
    NUMBER_TAKEN,
    TOO_LATE,
    TOO_MANY_LINES,
    UNKNOWN_CARD,
    UNKNOWN_CLAIM,
)
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.formats.fhir_patients import is_same_patient, patient_of
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.adjudication import Used as Spent, last_day_to_bill, used
from consilium.applications.claims.model.authorisations import services
from consilium.applications.claims.model.cards import PresentedCard, ProviderView
from consilium.applications.claims.model.documents import (
    Bill,
    Insurance,
    Line,
    Names,
    is_replaced,
    same,
    spellings,
)
from consilium.applications.claims.model.nullifiers import mark_of
from consilium.applications.claims.model.private_data import BillText, SignedReply
from consilium.applications.claims.model.services import EARLIEST_ZONE_LEAD, LATEST_ZONE_LAG
from consilium.applications.claims.workflows import coverage_match, duplicates
from consilium.applications.claims.workflows.payer_match import PayerCheck
from consilium.applications.claims.workflows.published_plans import Plans
from consilium.client import Session, Wallet, require_not_erased
from consilium.ledger.api import Refused

DIGITS: Final = 8
"""How many digits of each id an error shows if a name matches several claims."""

_ID: Final = re.compile(r"[0-9a-f]{4,32}")


class Billing:
    """A provider's claims service, backed by its local database."""

    def __init__(self, session: Session, book: ClaimsDatabase) -> None:
        self.session = session
        self.book = book
        self.plans = Plans(session)
        self._payers = PayerCheck(session)
        self._turns: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()

    async def take(self, shown: PresentedCard, called: Names = ()) -> KnownCover:
        """Fetch and store the coverage of a presented card. `called` gives its identifiers in the provider's system.

        Raises Refused `claims.unknown_card`, `claims.card_replaced`, `letters.*`.
        """
        found = await client.coverage(self.session, shown)
        if found is None:
            raise UNKNOWN_CARD("the payer has not issued it, or it belongs to another network")
        known = KnownCover(None, shown.to(self.session.wallet, found[1].point), *found)
        if is_replaced(known.text.cover):
            if await self.book.cover(shown.look) is not None:
                await self.book.keep_cover(known)
            raise CARD_REPLACED()
        await self.book.keep_cover(known, called)
        return known

    async def current(self, known: KnownCover) -> KnownCover:
        """Return the latest version of a registered coverage, under the new card if its card was replaced.

        Raises Refused `claims.card_replaced` if the new card is not registered.
        """
        known = await self._refreshed(known)
        if not is_replaced(known.text.cover):
            return known
        for other in await self.book.cards_of(known.view.look):
            if not is_replaced((latest := await self._refreshed(other)).text.cover):
                return latest
        raise CARD_REPLACED()

    async def _refreshed(self, known: KnownCover) -> KnownCover:
        newer = await client.coverage(self.session, known.view, known.version + 1)
        if newer is not None:
            known = known._replace(version=newer[0], text=newer[1])
            await self.book.keep_cover(known)
        return known

    async def submit(
        self,
        bill: Bill,
        *,
        evidence: Evidence | None = None,
        handed: Slip | None = None,
        is_seen: bool = True,
        card: KnownCover | None = None,
    ) -> KnownClaim:
        """Submit a claim or prior authorisation request. If it was already submitted, return the stored claim.

        Pass `is_seen=False` if an earlier operation in the same transaction makes the evidence
        (`client.transactions.atomic`). Pass `card` if the caller has already matched the coverage, such as by its
        member id. Raises Refused `claims.*`.
        """
        about = await self.book.about(bill, self.session.identity)
        if about.before:
            return _sent_before(about.before[0], bill)
        if card is not None:
            about = about._replace(covers=[card], linked=frozenset({card.view.look}))
        totals.require_bill(bill)
        if bill.use != "claim" and len(bill.lines) > SERVICES_MAX:
            raise TOO_MANY_LINES(f"it has {len(bill.lines)}; an authorisation covers at most {SERVICES_MAX}")
        insurance = next((one for one in bill.insurance if one.is_this), None)
        if insurance is None:
            raise NOT_COVERED("the claim has no focal coverage")
        cover = await self._cover(about, bill)
        bill = coverage_match.as_payer_names(bill, cover)
        await self.require_time(bill, cover)
        after, earlier, shown = await self._earlier(bill)
        corrects, inherited = await self._corrects(bill)
        uses = await self._uses(bill, insurance, cover)
        if handed is not None:
            evidence = client.evidence_of(handed, self.session.identity)
            handed = None if await client.is_confirmed(self.session, evidence) else handed
        person = cover.text.person
        text = BillText(bill, (), earlier, evidence or inherited or shown)
        text = await duplicates.with_marks(self.session, person, text)
        async with self._turns.setdefault(cover.view.look, asyncio.Lock()):
            try:
                return await self._send(cover, text, after, corrects, uses, evidence, handed, is_seen)
            except Refused as refusal:
                if refusal.code not in (BILLED.code, BILLED_TO_ANOTHER.code):
                    raise
                related = {one for one in (after, corrects and corrects.claim) if one}
                moved = await duplicates.past_similar_claims(self.session, self.book, person, text, related)
                if moved is None:
                    raise
            return await self._send(cover, moved, after, corrects, uses, evidence, handed, is_seen)

    async def void(self, claim: KnownClaim) -> None:
        """Void a claim that was submitted in error."""
        await client.void(self.session, claim.id)

    async def void_once(self, claim: KnownClaim) -> None:
        """Void a claim unless it is already voided."""
        (state,) = await client.look(self.session, [claim.id])
        if state is None or state.state != "voided":
            await self.void(claim)

    async def appeal(self, claim: KnownClaim, reason: str) -> None:
        """Appeal against the payer's decision. Repeating the same appeal has no effect."""
        await resume(self.session, self.book, claim.id)
        view = await self.view(claim)
        (state,) = await client.look(self.session, [claim.id])
        if state is not None and state.appealed is not None:
            said = await client.appeal_of(self.session, view, claim.id)
            if said.reason == reason:
                return
        await client.appeal(self.session, view, claim.id, reason, DatabaseOutbox(self.book, claim.id))

    async def read_reply(self, claim: KnownClaim) -> KnownClaim:
        """Fetch and store a claim's latest response, if any. Raises Refused `claims.not_signed`, `letters.*`."""
        (state,) = await client.look(self.session, [claim.id])
        if state is None or state.reply is None:
            return claim
        reply = await client.reply_of(self.session, await self.view(claim), claim.id)
        await client.require_signed(self.session, reply, claim.payer)
        answered = claim._replace(reply=reply)
        if answered != claim:
            await self.book.keep_claim(answered)
        return answered

    # --- a claim's prerequisites --------------------------------------------------------------------------------------

    async def _cover(self, about: RelatedRecords, bill: Bill) -> KnownCover:
        """Return the latest version of the claim's coverage, after checking that it covers the patient and dates."""
        known = await self.current(coverage_match.match_coverage(about.covers, about.linked, bill))
        await require_not_erased(self.session, known.text.person)
        await self.require_patient(known, bill)
        await self._payers.require(bill, known.view.payer)
        coverage_match.require_covered(known, bill)
        return known

    async def require_patient(self, known: KnownCover, bill: Bill) -> None:
        """Check that the claim is about the covered person. Raises Refused `claims.not_covered`.

        If the documents have nothing to compare, the claim must refer to the same patient as the earlier claims.
        """
        cover = known.text.cover
        is_same = is_same_patient(bill, cover)
        if is_same is None and bill.patient and not same(bill.patient, cover.patient):
            earlier = await self.book.on_cover(known.view.look)
            references = {name for one in earlier for name in one.text.bill.patient} - {*cover.patient}
            is_same = not references or not references.isdisjoint(bill.patient)
        if is_same is False:
            raise NOT_COVERED(
                f"the claim's patient, {patient_of(bill)}, is not the covered person, {patient_of(cover)}"
            )

    async def require_time(self, bill: Bill, cover: KnownCover) -> None:
        """Check that every billed service has a date that is neither in the future nor past its filing deadline."""
        if bill.use != "claim":
            return
        now = datetime.fromtimestamp(self.session.clock_ms / 1000, UTC)
        for line in bill.lines:
            last = line.last_day or line.first_day
            if last is None:
                raise NO_SERVICE_DATE(f"item {line.number} has no date of service")
            if last > (now + EARLIEST_ZONE_LEAD).date():
                raise FOR_THE_FUTURE(str(last))
            plan = await self.plans.on(cover.text.plan, last)
            end = year_after(last) if plan is None else last_day_to_bill(plan, last)
            if end < (now - LATEST_ZONE_LAG).date():
                raise TOO_LATE(f"the deadline for {last} was {end}")

    async def _earlier(self, bill: Bill) -> tuple[bytes | None, tuple[SignedReply, ...], Evidence | None]:
        """Return the claim to the previous payer, all previous payers' responses, and the first claim's evidence."""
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
        """Return the claim that this one corrects, and the evidence that it inherits."""
        if bill.related is None:
            return None, None
        found = await self.book.claims(bill.related.claim)
        mine = [one for one in found if one.provider == self.session.identity]
        if not mine:
            raise UNKNOWN(", ".join(bill.related.claim))
        (state,) = await client.look(self.session, [mine[-1].id])
        is_refused = state is not None and state.state in ("denied", "failed")
        how = bill.related.how or ("resends" if is_refused else "replaces")
        # Evidence that a claim to a previous payer consumed is not inherited.
        is_own = state is not None and state.evidence is not None
        return Corrects(mine[-1].id, how), mine[-1].text.evidence if is_own else None

    async def _uses(self, bill: Bill, insurance: Insurance, cover: KnownCover) -> list[Used]:
        """Return the units that the claim takes from the authorisations that it cites."""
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
        looks = {one.view.look for one in await self.book.cards_of(cover.view.look)}
        if any(one.look not in looks for one in found if one.id in {used.authorisation for used in uses}):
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
        who, view = self.session.identity, cover.view.to(self.session.wallet, cover.text.point)
        number = await self.book.next_number(view.look, who)
        # Another process at this institution may submit claims on the same card.
        async for _ in CONFLICT.schedule():
            claim = KnownClaim(view.claim(number), view.look, who, view.payer, number, text, None)
            try:
                with self.book.submitting(claim.id):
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
                        patient=cover.text.person,
                        keep=DatabaseOutbox(self.book, claim),
                    )
            except Refused as refusal:
                if refusal.code in (BILLED.code, BILLED_TO_ANOTHER.code):
                    refusal.detail = await self._billed_in(text) or refusal.detail
                if refusal.code != CLAIM_TAKEN.code:
                    raise
                number += 1
                continue
            return claim
        raise CLAIM_TAKEN("another process is submitting claims on this card: use only one")

    async def _billed_in(self, text: BillText) -> str:
        """Describe the active local claims that already bill a service of this claim."""
        found = await self.book.claims(tuple(mark_of(one).hex() for one in text.proofs), "line")
        states = await client.look(self.session, [one.id for one in found])
        told = [
            f"{called(one)}, sent to {one.payer.hex()}"
            for one, state in zip(found, states, strict=True)
            if state is not None and is_active(state)
        ]
        return f"it is billed in {'; '.join(told)}" if told else ""

    async def view(self, claim: KnownClaim) -> ProviderView:
        """Return the provider's view that unlocks a claim. A payer uses it to recover its own lost responses."""
        cover = await self.book.cover(claim.look)
        if cover is None:
            raise UNKNOWN_CARD(f"the card for claim {claim.id.hex()}")
        if cover.card is None or claim.provider == self.session.identity:
            return own_view(self.session.wallet, cover, claim)
        return await client.view_of(self.session, cover.card, claim.provider, claim.id)


def own_view(wallet: Wallet, cover: KnownCover, claim: KnownClaim) -> ProviderView:
    """Return a provider's view for one of its own claims, from the generation of its keys that made the claim."""
    views = (cover.view.to(one, cover.text.point) for one in wallet.each_generation)
    return next((view for view in views if view.claim(claim.number) == claim.id), cover.view)


def _sent_before(known: KnownClaim, bill: Bill) -> KnownClaim:
    """Return the stored claim with the same name or number if its Claim resource is identical to this one.

    Other resources in the file may differ. Raises Refused `claims.sent_before`.
    """
    said = original(bill)
    if known.text.bill.document != bill.document and (not said or said != original(known.text.bill)):
        raise NUMBER_TAKEN((bill.numbers or bill.names)[0])
    return known


def called(claim: KnownClaim) -> str:
    """Return a claim's display name: its number, or else its id."""
    bill = claim.text.bill
    return (bill.numbers or bill.names or (claim.id.hex(),))[0].rpartition("|")[2]


async def used_on(
    session: Session, book: ClaimsDatabase, look: bytes, *, but: bytes | None = None
) -> list[Spent]:
    """Return the services that adjudicated claims have used on a coverage. A provider knows only its own claims."""
    found = [one for one in await book.on_cover(look) if one.id != but and one.reply is not None]
    states = await client.look(session, [one.id for one in found])
    return [
        use
        for one, state in zip(found, states, strict=True)
        if one.reply is not None and state is not None and is_active(state)
        for use in used(one.text.bill, one.reply.reply)
    ]


async def resume(session: Session, book: ClaimsDatabase, thing: bytes) -> None:
    """Resume an object's pending outbox entry, which the next operation on that object would otherwise overwrite.

    Raises Refused if the entry is still pending.
    """
    for waiting in await book.waiting(thing):
        try:
            await client.finish(session, waiting.act, DatabaseOutbox(book, thing))
        except Refused:
            if await book.waiting(thing):
                raise


async def finish(session: Session, book: ClaimsDatabase) -> list[bytes]:
    """Resume all pending outbox entries, and return the ids of those objects whose transactions have committed."""
    taken = []
    for waiting in await book.waiting():
        if waiting.thing in book.in_flight:
            continue
        with suppress(Refused):  # An entry whose outcome is still unknown stays in the database.
            await client.finish(session, waiting.act, DatabaseOutbox(book, waiting.thing))
            taken.append(waiting.thing)
    return taken


async def named(book: ClaimsDatabase, text: str, institution: bytes) -> KnownClaim:
    """Look up a claim by its name, its number, or its id or a prefix of it. Raises Refused `claims.unknown_claim`."""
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
            raise UNKNOWN_CLAIM(
                f"{text!r} matches {len(mine)} claims: {', '.join(one.hex()[:DIGITS] for one in mine)}"
            )
    raise UNKNOWN_CLAIM(repr(text))


def _used(authorisation: KnownClaim, line: Line, bill: Bill) -> Used | None:
    """Return the units that a line takes from an authorisation, or None if that is for another service or patient."""
    asked, reply = authorisation.text.bill, authorisation.reply
    if reply is None or not same(asked.patient, bill.patient):
        return None
    for place, one in enumerate(services(asked, reply.reply)):
        if not same(spellings(one.names), spellings(line.service)):
            continue
        for day in (line.first_day, line.last_day):
            is_early = day is not None and one.first_day is not None and day < one.first_day
            if is_early or (day is not None and one.last_day is not None and day > one.last_day):
                raise AUTHORISATION_OVER(
                    f"the service was on {day}, but it is authorised from {one.first_day} to {one.last_day}"
                )
        return Used(authorisation.id, place, math.ceil(line.units))
    return None


def year_after(day: date) -> date:
    """Return the same date one year later. 29 February becomes 1 March."""
    try:
        return day.replace(year=day.year + 1)
    except ValueError:
        return date(day.year + 1, 3, 1)
