"""Convert stored claims and coverages to the staff portal's JSON views, filtered by the caller's access."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date

from msgspec.structs import replace

from consilium.appkit import Context, Response
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.contract import Claim
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.formats.fhir_coverages import written_member_ids
from consilium.applications.claims.formats.fhir_details import details_of
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.model import explanations
from consilium.applications.claims.model.adjudication import covers, day_of, patient_pays
from consilium.applications.claims.model.documents import ClaimDocument, ResponseDocument, is_replaced
from consilium.applications.claims.model.patient_payments import total_paid
from consilium.applications.claims.routes.claim_views import readable_claims
from consilium.applications.claims.routes.desk.claim_form import is_correctable
from consilium.applications.claims.routes.desk.views import DeskClaim, DeskLine, DeskMember, Status
from consilium.applications.claims.routes.service import office_of
from consilium.applications.claims.workflows.billing import called
from consilium.applications.claims.workflows.payer_match import institution_names


@dataclass(slots=True)
class Presenter:
    """Builds the views of one response.

    It omits patients whom the caller may not see, and records the included patients for the audit log.
    """

    context: Context
    office: ClaimsContext
    institutions: Mapping[bytes, str]
    patients: set[bytes] = field(default_factory=set)

    @classmethod
    async def of(cls, context: Context) -> Presenter:
        """Synchronise the institution's claims, and return a presenter for the request."""
        claims_context = await office_of(context)
        return cls(context, claims_context, await institution_names(claims_context.session))

    def response(self, view: object) -> Response:
        """Return the HTTP response for a JSON view, listing its patients for the authorisation check and the
        audit log.
        """
        return Response(view, patients=sorted(self.patients))

    def name(self, institution: bytes) -> str:
        """Return an institution's name, or its id if the network knows no name."""
        return self.institutions.get(institution) or institution.hex()

    async def members(
        self, known_covers: Sequence[KnownCover], day: date | None = None
    ) -> dict[bytes, DeskMember]:
        """Describe the coverages that the caller may see, as of `day` (by default today), keyed by provider card
        code.
        """
        visible_patients = await self.context.visible(
            {known_cover.text.person for known_cover in known_covers}
        )
        self.patients |= visible_patients
        visible_covers, status_day = (
            [known_cover for known_cover in known_covers if known_cover.text.person in visible_patients],
            day or self.office.today,
        )
        return await asyncio.to_thread(
            lambda: {
                known_cover.view.look: self.member(known_cover, status_day) for known_cover in visible_covers
            }
        )

    async def members_of(self, claims: Iterable[KnownClaim]) -> dict[bytes, DeskMember]:
        """Describe the coverage of each claim that the caller may see, keyed by the claim's id."""
        all_claims = list(claims)
        readable_ids = await readable_claims(self.context, self.office, all_claims)
        card_codes = {claim.id: claim.look for claim in all_claims if claim.id in readable_ids}
        known_covers = await self.office.book.query(
            lambda tables: [tables.cover(card_code) for card_code in set(card_codes.values())]
        )
        members = await self.members([known_cover for known_cover in known_covers if known_cover is not None])
        return {
            claim_id: members[card_code] for claim_id, card_code in card_codes.items() if card_code in members
        }

    async def claims(self, statuses: Sequence[ClaimStatus]) -> list[DeskClaim]:
        """Describe claims in order, omitting those that the caller may not see."""
        members = await self.members_of(status.claim for status in statuses)
        visible_statuses = [status for status in statuses if status.claim.id in members]
        views = await asyncio.to_thread(
            lambda: [self.claim(status, members[status.claim.id]) for status in visible_statuses]
        )
        provider = self.office.session.identity
        own_claims = [status.claim for status in visible_statuses if status.claim.provider == provider]
        payments = await self.office.book.query(lambda tables: tables.patient_payments.of_claims(own_claims))
        return [
            replace(view, is_superseded=True)
            if (claim_payments := payments.get(view.id, [])) is None
            else replace(view, patient_paid=total_paid(claim_payments, view.currency))
            for view in views
        ]

    def member(self, known_cover: KnownCover, day: date) -> DeskMember:
        """Describe a coverage that `members` has shown. The gateway checks its patient again before it responds."""
        cover = known_cover.text.cover
        return DeskMember(
            id=known_cover.view.reference.hex(),
            name=patient_of(cover),
            number=next(iter(written_member_ids(cover) or map(value_of, cover.names)), ""),
            payer=self.name(known_cover.view.payer),
            first_day=cover.first_day,
            last_day=cover.last_day,
            status="replaced" if is_replaced(cover) else "active" if covers(cover, day) else "inactive",
        )

    def claim(self, claim_status: ClaimStatus, member: DeskMember) -> DeskClaim:
        """Describe one claim, without checking whether the caller may see it."""
        claim, state = claim_status
        bill, status = claim.text.bill, status_of(state)
        reply = None if claim.reply is None else claim.reply.reply
        final_reply = reply if status in ("archived", "denied", "granted", "paid") else None
        if final_reply is not None and status in ("granted", "paid") and final_reply.outcome != "granted":
            final_reply = (
                None  # The response rejects an appeal, so its amounts are not those of the approval.
            )
        return DeskClaim(
            id=claim.id.hex(),
            number=called(claim),
            member=member.id,
            patient=member.name,
            provider=self.name(claim.provider),
            payer=self.name(claim.payer),
            use=bill.use,
            status=status,
            services=list(dict.fromkeys(explanations.called(line) for line in bill.lines)),
            service_day=min(filter(None, (day_of(bill, line) for line in bill.lines)), default=None),
            submitted_ms=None if state is None else state.submitted_ms,
            due_ms=state.appealed or state.answer_by if state is not None and claim_status.waits else None,
            currency=bill.currency,
            charged=bill.total,
            paid=None if final_reply is None else final_reply.paid,
            patient_share=None if final_reply is None else share_of(bill, final_reply),
            reasons=[] if reply is None else objections(reply),
            is_correctable=is_correctable(bill),
        )


def status_of(state: Claim | None) -> Status:
    """Return a claim's status. A claim that was cleared from the ledger is archived."""
    return "archived" if state is None else "appealed" if state.appealed is not None else state.state


def value_of(name: str) -> str:
    """Return the value of a `system|value` name."""
    return name.rpartition("|")[2]


def share_of(bill: ClaimDocument, reply: ResponseDocument) -> int | None:
    """Return the patient's total share, or None if the response does not determine it."""
    shares = [patient_pays(bill, line) for line in reply.lines]
    return sum(share or 0 for share in shares) if shares and None not in shares else None


def objections(reply: ResponseDocument) -> list[str]:
    """Return why a claim or some of its lines were denied, or why it was pended."""
    claim_reasons = () if reply.outcome == "granted" else reply.reasons
    denied_lines = [line for line in reply.lines if line.denied]
    return list(
        dict.fromkeys([*claim_reasons, *(reason for line in denied_lines for reason in line.reasons)])
    )


def lines_of(claim: KnownClaim) -> list[DeskLine]:
    """Describe a claim's lines with the payer's latest decision on each."""
    bill = claim.text.bill
    decisions_by_number = (
        {}
        if claim.reply is None
        else {line_decision.number: line_decision for line_decision in claim.reply.reply.lines}
    )
    return [
        DeskLine(
            number=line.number,
            code=value_of(line.service[0]) if line.service else "",
            description=line.called,
            modifiers=[value_of(modifier) for modifier in line.modifiers],
            details=[
                value_of(detail_name)
                for detail_name in (*detail.sites, *detail.performers, detail.start)
                if detail_name
            ],
            day=day_of(bill, line),
            units=f"{line.units.normalize():f}",
            charged=line.net,
            paid=None if (decision := decisions_by_number.get(line.number)) is None else decision.paid,
            patient_share=None if decision is None else patient_pays(bill, decision),
            reasons=[] if decision is None else list(decision.reasons),
        )
        for line, detail in zip(bill.lines, details_of(bill), strict=True)
    ]
