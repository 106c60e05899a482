"""The provider's workflows: submit FHIR documents as claims, and read the payers' responses.

    billing = Billing(session, book)
    await billing.register_card(await client.payer_of(session, look))  # register the member card once
    claim = await billing.submit(bill)                        # a FHIR Claim, for payment or authorisation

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
    LATER_STANDS,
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
from consilium.applications.claims.formats.fhir_details import with_places
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.formats.fhir_patients import is_same_patient, patient_of
from consilium.applications.claims.formats.fhir_prior_payments import attached_reply
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.adjudication import (
    Plan,
    UsedService as Spent,
    last_day_to_bill,
    used,
)
from consilium.applications.claims.model.authorisations import services
from consilium.applications.claims.model.cards import PresentedCard, ProviderView
from consilium.applications.claims.model.documents import (
    ClaimDocument,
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
from consilium.applications.claims.workflows import coverage_match, duplicates, lost_claims
from consilium.applications.claims.workflows.payer_match import PayerCheck
from consilium.applications.claims.workflows.published_plans import Plans
from consilium.client import Session, Wallet, require_not_erased
from consilium.ledger.api import Refused

DUPLICATE_CODES: Final = (BILLED.code, BILLED_TO_ANOTHER.code)

DIGITS: Final = 8
"""How many digits of each id an error shows if a name matches several claims."""

_ID: Final = re.compile(r"[0-9a-f]{4,32}")


class Billing:
    """A provider's claims service, backed by its local database."""

    def __init__(self, session: Session, database: ClaimsDatabase) -> None:
        self.session = session
        self.book = database
        self.plans = Plans(session)
        self._payers = PayerCheck(session)
        self._card_locks: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()

    async def register_card(self, presented_card: PresentedCard, provider_names: Names = ()) -> KnownCover:
        """Fetch and store the coverage of a member card that a patient has presented.

        `provider_names` are the identifiers of the coverage in the provider's own system. Raises Refused
        `claims.unknown_card`, `claims.card_replaced`, `letters.*`.
        """
        coverage = await client.coverage(self.session, presented_card)
        if coverage is None:
            raise UNKNOWN_CARD("the payer has not issued the card, or it belongs to another network")
        known_cover = KnownCover(None, presented_card.to(self.session.wallet, coverage[1].point), *coverage)
        if is_replaced(known_cover.text.cover):
            if await self.book.cover(presented_card.look) is not None:
                await self.book.keep_cover(known_cover)
            raise CARD_REPLACED()
        await self.book.keep_cover(known_cover, provider_names)
        await self.recover_claims(known_cover)
        return known_cover

    async def recover_claims(self, known_cover: KnownCover | None = None) -> None:
        """Bring back the claims that a restore has lost, with their responses, on one coverage or on all."""
        for claim in await lost_claims.recover(self.session, self.book, known_cover):
            with suppress(Refused):  # A response that is unreadable now must not hide the claim.
                await self.read_reply(claim)

    async def latest_cover(self, known_cover: KnownCover) -> KnownCover:
        """Return the latest version of a registered coverage, under the new card if its card was replaced.

        Raises Refused `claims.card_replaced` if the new card is not registered.
        """
        known_cover = await self._refresh_cover(known_cover)
        if not is_replaced(known_cover.text.cover):
            return known_cover
        for other_card in await self.book.cards_of(known_cover.view.look):
            if not is_replaced((latest_cover := await self._refresh_cover(other_card)).text.cover):
                return latest_cover
        raise CARD_REPLACED()

    async def _refresh_cover(self, known_cover: KnownCover) -> KnownCover:
        newer_version = await client.coverage(self.session, known_cover.view, known_cover.version + 1)
        if newer_version is not None:
            known_cover = known_cover._replace(version=newer_version[0], text=newer_version[1])
            await self.book.keep_cover(known_cover)
        return known_cover

    async def submit(
        self,
        bill: ClaimDocument,
        *,
        evidence: Evidence | None = None,
        handed: Slip | None = None,
        is_seen: bool = True,
        card: KnownCover | None = None,
    ) -> KnownClaim:
        """Submit a claim or prior authorisation request. If it was already submitted, return the stored claim.

        Pass `is_seen=False` if an earlier operation in the same transaction creates the claim's supporting attestation
        (`client.transactions.atomic`). Pass `card` if the caller has already matched the coverage, such as by its
        member id. Raises Refused `claims.*`.
        """
        related_records = await self.book.related_records(bill, self.session.identity)
        if related_records.before:
            return _sent_before(related_records.before[0], bill)
        if card is not None:
            related_records = related_records._replace(covers=[card], linked=frozenset({card.view.look}))
        totals.require_bill(bill)
        if bill.use != "claim" and len(bill.lines) > SERVICES_MAX:
            raise TOO_MANY_LINES(
                f"the request has {len(bill.lines)}; an authorisation covers at most {SERVICES_MAX}"
            )
        insurance = next((policy for policy in bill.insurance if policy.is_this), None)
        if insurance is None:
            raise NOT_COVERED("the claim has no focal coverage")
        cover = await self._checked_cover(related_records, bill)
        bill = coverage_match.as_payer_names(bill, cover)
        await self.require_time(bill, cover)
        previous_claim_id, earlier_replies, earlier_evidence = await self._previous_payers(bill)
        correction, inherited_evidence = await self._corrected_claim(bill)
        authorised_units = await self._authorised_units(bill, insurance, cover)
        if handed is not None:
            evidence = client.evidence_of(handed, self.session.identity)
            handed = None if await client.is_confirmed(self.session, evidence) else handed
        patient_id = cover.text.person
        claim_content = BillText(
            bill, (), earlier_replies, evidence or inherited_evidence or earlier_evidence
        )
        claim_content = await duplicates.with_marks(self.session, patient_id, claim_content)
        async with self._card_locks.setdefault(cover.view.look, asyncio.Lock()):
            await self._require_unbilled(cover, claim_content, correction)
            try:
                return await self._send(
                    cover,
                    claim_content,
                    previous_claim_id,
                    correction,
                    authorised_units,
                    evidence,
                    handed,
                    is_seen,
                )
            except Refused as refusal:
                if refusal.code not in DUPLICATE_CODES:
                    raise
                related_ids = {
                    claim_id for claim_id in (previous_claim_id, correction and correction.claim) if claim_id
                }
                adjusted_content = await duplicates.past_similar_claims(
                    self.session, self.book, patient_id, claim_content, related_ids
                )
                if adjusted_content is None:
                    raise
            return await self._send(
                cover,
                adjusted_content,
                previous_claim_id,
                correction,
                authorised_units,
                evidence,
                handed,
                is_seen,
            )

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
            previous_appeal = await client.appeal_of(self.session, view, claim.id)
            if previous_appeal.reason == reason:
                return
        await client.appeal(self.session, view, claim.id, reason, DatabaseOutbox(self.book, claim.id))

    async def read_reply(self, claim: KnownClaim) -> KnownClaim:
        """Fetch and store a claim's latest response, if any. Raises Refused `claims.not_signed`, `letters.*`."""
        (state,) = await client.look(self.session, [claim.id])
        if state is None or state.reply is None:
            return claim
        reply = await client.reply_of(self.session, await self.view(claim), claim.id)
        await client.require_signed(self.session, reply, claim.payer)
        answered_claim = claim._replace(reply=reply)
        if answered_claim != claim:
            await self.book.keep_unless_erased(answered_claim)
        return answered_claim

    # --- a claim's prerequisites --------------------------------------------------------------------------------------

    async def _checked_cover(self, related_records: RelatedRecords, bill: ClaimDocument) -> KnownCover:
        """Return the latest version of the claim's coverage, after checking that it covers the patient and dates."""
        known_cover = await self.latest_cover(
            coverage_match.match_coverage(related_records.covers, related_records.linked, bill)
        )
        await require_not_erased(self.session, known_cover.text.person)
        await self.require_patient(known_cover, bill)
        await self._payers.require(bill, known_cover.view.payer)
        coverage_match.require_covered(known_cover, bill)
        return known_cover

    async def require_patient(self, known_cover: KnownCover, bill: ClaimDocument) -> None:
        """Check that the claim is about the covered person. Raises Refused `claims.not_covered`.

        If the documents have nothing to compare, the claim must refer to the same patient as the earlier claims.
        """
        cover = known_cover.text.cover
        is_same = is_same_patient(bill, cover)
        if is_same is None and bill.patient and not same(bill.patient, cover.patient):
            earlier_claims = await self.book.on_cover(known_cover.view.look)
            references = {name for claim in earlier_claims for name in claim.text.bill.patient} - {
                *cover.patient
            }
            is_same = not references or not references.isdisjoint(bill.patient)
        if is_same is False:
            raise NOT_COVERED(
                f"the claim's patient, {patient_of(bill)}, is not the covered person, {patient_of(cover)}"
            )

    async def require_time(self, bill: ClaimDocument, cover: KnownCover) -> None:
        """Check that every billed service has a date that is neither in the future nor past its filing deadline."""
        if bill.use != "claim":
            return
        now = datetime.fromtimestamp(self.session.clock_ms / 1000, UTC)
        for line in bill.lines:
            service_date = line.last_day or line.first_day
            if service_date is None:
                raise NO_SERVICE_DATE(f"item {line.number} has no date of service")
            if service_date > (now + EARLIEST_ZONE_LEAD).date():
                raise FOR_THE_FUTURE(str(service_date))
            plan = await self.plans.on(cover.text.plan, service_date)
            deadline = year_after(service_date) if plan is None else last_day_to_bill(plan, service_date)
            if deadline < (now - LATEST_ZONE_LAG).date():
                raise TOO_LATE(f"the deadline for {service_date} was {deadline}")

    async def _require_unbilled(
        self, cover: KnownCover, claim_content: BillText, correction: Corrects | None
    ) -> None:
        """Refuse an exact duplicate of a stored claim, as the ledger does if both claims have nullifiers."""
        corrected_id = None if correction is None else correction.claim
        for claim in await duplicates.unmarked_duplicates(
            self.session, self.book, cover.view.look, claim_content
        ):
            if claim.id == corrected_id:
                continue
            detail = f"it is billed in {called(claim)}, sent to {claim.payer.hex()}"
            if claim.payer == cover.view.payer:
                raise BILLED(detail)
            if any(reply.claim == corrected_id for reply in claim.text.earlier):
                raise LATER_STANDS(detail)
            if all(reply.claim != claim.id for reply in claim_content.earlier):
                raise BILLED_TO_ANOTHER(detail)

    async def _previous_payers(
        self, bill: ClaimDocument
    ) -> tuple[bytes | None, tuple[SignedReply, ...], Evidence | None]:
        """For a secondary claim, return the id of the claim to the previous payer, all previous payers' responses, and
        the attestation that supported the first claim.
        """
        claim_id, replies, evidence = None, list[SignedReply](), None
        for insurance in bill.insurance:
            if insurance.is_this:
                break
            answered_claims = [
                known_claim
                for known_claim in await self.book.claims(insurance.answer, "reply")
                if known_claim.reply is not None
            ]
            own_claims = [
                known_claim
                for known_claim in answered_claims
                if known_claim.provider == self.session.identity
            ]
            if not own_claims or own_claims[-1].reply is None:
                if attached_reply(bill, insurance) is not None:
                    continue
                raise EARLIER_SILENT(
                    f"{', '.join(insurance.coverage)}; if that payer is outside the network, include its final "
                    "ClaimResponse with the amount paid"
                )
            claim_id = own_claims[-1].id
            replies.append(own_claims[-1].reply)
            evidence = evidence or own_claims[-1].text.evidence
        return claim_id, tuple(replies), evidence

    async def _corrected_claim(self, bill: ClaimDocument) -> tuple[Corrects | None, Evidence | None]:
        """Return a reference to the claim that `bill` corrects, and the supporting attestation that `bill` inherits
        from that claim.
        """
        if bill.related is None:
            return None, None
        related_claims = await self.book.claims(bill.related.claim)
        own_claims = [claim for claim in related_claims if claim.provider == self.session.identity]
        if not own_claims:
            raise UNKNOWN(", ".join(bill.related.claim))
        (state,) = await client.look(self.session, [own_claims[-1].id])
        is_refused = state is not None and state.state in ("denied", "failed")
        relation = bill.related.how or ("resends" if is_refused else "replaces")
        # The correction does not inherit evidence that a claim to a previous payer has consumed.
        has_own_evidence = state is not None and state.evidence is not None
        return Corrects(own_claims[-1].id, relation), own_claims[
            -1
        ].text.evidence if has_own_evidence else None

    async def _authorised_units(
        self, bill: ClaimDocument, insurance: Insurance, cover: KnownCover
    ) -> list[Used]:
        """Return the service units that the claim uses up from the prior authorisations that it cites."""
        if bill.use != "claim" or not insurance.authorisations:
            return []
        authorisations = [
            claim
            for claim in await self.book.claims(insurance.authorisations, "reply")
            if claim.provider == self.session.identity
            and claim.reply is not None
            and claim.text.bill.use != "claim"
        ]
        uses = [
            use
            for line in bill.lines
            for authorisation in authorisations
            if (use := units_used(authorisation, line, bill))
        ]
        if not uses:
            raise WITHOUT_AUTHORISATION(", ".join(insurance.authorisations))
        card_codes = {card.view.look for card in await self.book.cards_of(cover.view.look)}
        if any(
            authorisation.look not in card_codes
            for authorisation in authorisations
            if authorisation.id in {use.authorisation for use in uses}
        ):
            raise WITHOUT_AUTHORISATION("the authorisation is for another coverage")
        units_by_service = Counter[tuple[bytes, int]]()
        for use in uses:
            units_by_service[use.authorisation, use.service] += use.units
        if len(units_by_service) > USES_MAX:
            raise TOO_MANY_LINES(
                f"the claim uses {len(units_by_service)} authorised services; the limit is {USES_MAX}"
            )
        return [Used(*service, unit_count) for service, unit_count in units_by_service.items()]

    # --- sending ------------------------------------------------------------------------------------------------------

    async def _send(
        self,
        cover: KnownCover,
        claim_content: BillText,
        previous_claim_id: bytes | None,
        correction: Corrects | None,
        authorised_units: Sequence[Used],
        evidence: Evidence | None,
        confirmation: Slip | None,
        is_seen: bool,
    ) -> KnownClaim:
        provider_id, view = self.session.identity, cover.view.to(self.session.wallet, cover.text.point)
        claim_number = await self.book.next_number(view.look, provider_id)
        # Another process at this institution may submit claims on the same card.
        async for _ in CONFLICT.schedule():
            claim = KnownClaim(
                view.claim(claim_number),
                view.look,
                provider_id,
                view.payer,
                claim_number,
                claim_content,
                None,
            )
            try:
                with self.book.submitting(claim.id):
                    await client.submit(
                        self.session,
                        view,
                        claim_content,
                        number=claim_number,
                        after=previous_claim_id,
                        corrects=correction,
                        uses=authorised_units,
                        evidence=evidence,
                        handed=confirmation,
                        is_seen=is_seen,
                        patient=cover.text.person,
                        keep=DatabaseOutbox(self.book, claim),
                    )
            except Refused as refusal:
                if refusal.code in DUPLICATE_CODES:
                    refusal.detail = await self._describe_duplicates(claim_content) or refusal.detail
                if refusal.code != CLAIM_TAKEN.code:
                    raise
                claim_number += 1
                continue
            return claim
        raise CLAIM_TAKEN("another process is submitting claims on this card: use only one")

    async def _describe_duplicates(self, claim_content: BillText) -> str:
        """Return an error detail that names the active claims in this database that already bill one of these
        services.
        """
        claims = await self.book.claims(tuple(mark_of(proof).hex() for proof in claim_content.proofs), "line")
        states = await client.look(self.session, [claim.id for claim in claims])
        descriptions = [
            f"{called(claim)}, sent to {claim.payer.hex()}"
            for claim, state in zip(claims, states, strict=True)
            if state is not None and is_active(state)
        ]
        return f"it is billed in {'; '.join(descriptions)}" if descriptions else ""

    async def view(self, claim: KnownClaim) -> ProviderView:
        """Return the keys that decrypt a claim, which are derived from the member card for the claim's provider.

        A payer uses these keys to recover responses that it has lost.
        """
        cover = await self.book.cover(claim.look)
        if cover is None:
            raise UNKNOWN_CARD(f"the card for claim {claim.id.hex()}")
        if cover.card is None or claim.provider == self.session.identity:
            return own_view(self.session.wallet, cover, claim)
        return await client.view_of(self.session, cover.card, claim.provider, claim.id)


def own_view(wallet: Wallet, cover: KnownCover, claim: KnownClaim) -> ProviderView:
    """Return the keys that decrypt a provider's own claim. They are derived from the member card and from the
    generation of the provider's wallet keys that submitted the claim.
    """
    views = (cover.view.to(generation, cover.text.point) for generation in wallet.each_generation)
    return next((view for view in views if view.claim(claim.number) == claim.id), cover.view)


def _sent_before(stored_claim: KnownClaim, bill: ClaimDocument) -> KnownClaim:
    """Return the stored claim that has the same identifier or number as `bill`, if their Claim resources are identical.

    Other resources in the file may differ. Raises Refused `claims.sent_before`.
    """
    claim_resource = original(bill)
    if stored_claim.text.bill.document != bill.document and (
        not claim_resource or claim_resource != original(stored_claim.text.bill)
    ):
        raise NUMBER_TAKEN((bill.numbers or bill.names)[0])
    return stored_claim


def called(claim: KnownClaim) -> str:
    """Return a claim's display name: its number, or else its id."""
    bill = claim.text.bill
    return (bill.numbers or bill.names or (claim.id.hex(),))[0].rpartition("|")[2]


async def used_on(
    session: Session,
    database: ClaimsDatabase,
    card_code: bytes,
    *,
    excluded_id: bytes | None = None,
    plan: Plan | None = None,
) -> list[Spent]:
    """Return the services that adjudicated claims have used on a coverage. A provider knows only its own claims.

    The claims' documents are parsed for their places of service only if `plan` depends on them.
    """
    answered_claims = [
        claim
        for claim in await database.on_cover(card_code)
        if claim.id != excluded_id and claim.reply is not None
    ]
    states = await client.look(session, [claim.id for claim in answered_claims])
    return [
        use
        for claim, state in zip(answered_claims, states, strict=True)
        if claim.reply is not None and state is not None and is_active(state)
        for use in used(as_priced(claim.text.bill, plan), claim.reply.reply)
    ]


def as_priced(bill: ClaimDocument, plan: Plan | None) -> ClaimDocument:
    """Return a claim with its places of service if the plan depends on them, and otherwise unchanged."""
    return with_places(bill) if plan is not None and plan.has_places else bill


async def resume(session: Session, database: ClaimsDatabase, object_id: bytes) -> None:
    """Finish the pending outbox entry of a claim, coverage or payment, so that a new operation cannot overwrite it.

    Raises Refused if the entry is still pending.
    """
    for outbox_entry in await database.waiting(object_id):
        try:
            await client.finish(session, outbox_entry.entry, DatabaseOutbox(database, object_id))
        except Refused:
            if await database.waiting(object_id):
                raise


async def finish(session: Session, database: ClaimsDatabase) -> list[bytes]:
    """Resume all pending outbox entries, and return the ids of those objects whose transactions have committed."""
    committed_ids = []
    for outbox_entry in await database.waiting():
        if outbox_entry.object_id in database.in_flight:
            continue
        with suppress(Refused):  # An entry whose outcome is still unknown stays in the database.
            await client.finish(session, outbox_entry.entry, DatabaseOutbox(database, outbox_entry.object_id))
            committed_ids.append(outbox_entry.object_id)
    return committed_ids


async def find_claim(database: ClaimsDatabase, search_text: str, institution: bytes) -> KnownClaim:
    """Look up a claim by its name, its number, or its id or a prefix of it. Raises Refused `claims.unknown_claim`."""
    query = search_text.strip().rstrip("\N{HORIZONTAL ELLIPSIS}")
    names = (query, query.replace("/", "|"), f"Claim|{query}")
    is_id = _ID.fullmatch(query.lower()) is not None
    for matches in (
        [
            *await database.claims(names),
            *await database.claims(names, "number"),
            *await database.claims(names, "reply"),
        ],
        await database.numbered(query),
        await database.claims_by_prefix(query.lower()) if is_id else [],
    ):
        own_claims = {claim.id: claim for claim in matches if institution in (claim.provider, claim.payer)}
        if len(own_claims) == 1:
            return next(iter(own_claims.values()))
        if own_claims:
            raise UNKNOWN_CLAIM(
                f"{search_text!r} matches {len(own_claims)} claims: "
                f"{', '.join(claim_id.hex()[:DIGITS] for claim_id in own_claims)}"
            )
    raise UNKNOWN_CLAIM(repr(search_text))


def units_used(authorisation: KnownClaim, line: Line, bill: ClaimDocument) -> Used | None:
    """Return the service units that a claim line uses up from a prior authorisation, or None if the authorisation is
    for another service or patient.
    """
    request, reply = authorisation.text.bill, authorisation.reply
    if reply is None or not same(request.patient, bill.patient):
        return None
    for service_index, service in enumerate(services(request, reply.reply)):
        if not same(spellings(service.names), spellings(line.service)):
            continue
        for day in (line.first_day, line.last_day):
            is_early = day is not None and service.first_day is not None and day < service.first_day
            if is_early or (day is not None and service.last_day is not None and day > service.last_day):
                raise AUTHORISATION_OVER(
                    f"the service was on {day}, but it is authorised from {service.first_day} to {service.last_day}"
                )
        return Used(authorisation.id, service_index, math.ceil(line.units))
    return None


def year_after(day: date) -> date:
    """Return the same date one year later. 29 February becomes 1 March."""
    try:
        return day.replace(year=day.year + 1)
    except ValueError:
        return date(day.year + 1, 3, 1)
