"""Convert stored claims and coverages to the views of the work pages, for one caller."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date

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
from consilium.applications.claims.model.documents import Bill, Reply, is_replaced
from consilium.applications.claims.routes.desk.claim_form import is_correctable
from consilium.applications.claims.routes.desk.views import DeskClaim, DeskLine, DeskMember, Status
from consilium.applications.claims.routes.service import office_of
from consilium.applications.claims.workflows.billing import called
from consilium.applications.claims.workflows.payer_match import institution_names


@dataclass(slots=True)
class Presenter:
    """Builds the views of one response. It omits the patients whom the caller may not see, and records the others."""

    context: Context
    office: ClaimsContext
    institutions: Mapping[bytes, str]
    patients: set[bytes] = field(default_factory=set)

    @classmethod
    async def of(cls, context: Context) -> Presenter:
        """Synchronise the institution's claims, and return a presenter for the request."""
        office = await office_of(context)
        return cls(context, office, await institution_names(office.session))

    def response(self, view: object) -> Response:
        """Wrap a view, naming its patients for the authorization gate and the audit log."""
        return Response(view, patients=sorted(self.patients))

    def name(self, institution: bytes) -> str:
        """Return an institution's name, or its id if the network knows no name."""
        return self.institutions.get(institution) or institution.hex()

    async def members(self, found: Sequence[KnownCover], day: date | None = None) -> dict[bytes, DeskMember]:
        """Describe the visible coverages on a day (by default today), by their cards' `look`."""
        visible = await self.context.visible({one.text.person for one in found})
        self.patients |= visible
        shown, on = [one for one in found if one.text.person in visible], day or self.office.today
        return await asyncio.to_thread(lambda: {one.view.look: self._member(one, on) for one in shown})

    async def members_of(self, claims: Iterable[KnownClaim]) -> dict[bytes, DeskMember]:
        """Describe the visible coverages of some claims."""
        looks = {one.look for one in claims}
        found = await self.office.book.query(lambda tables: [tables.cover(look) for look in looks])
        return await self.members([one for one in found if one is not None])

    async def claims(self, found: Sequence[ClaimStatus]) -> list[DeskClaim]:
        """Describe the claims of the visible patients, in order."""
        members = await self.members_of(one.claim for one in found)
        shown = [one for one in found if one.claim.look in members]
        return await asyncio.to_thread(lambda: [self._claim(one, members[one.claim.look]) for one in shown])

    def _member(self, known: KnownCover, day: date) -> DeskMember:
        cover = known.text.cover
        return DeskMember(
            id=known.view.reference.hex(),
            name=patient_of(cover),
            number=next(iter(written_member_ids(cover) or map(value_of, cover.names)), ""),
            payer=self.name(known.view.payer),
            first_day=cover.first_day,
            last_day=cover.last_day,
            status="replaced" if is_replaced(cover) else "active" if covers(cover, day) else "inactive",
        )

    def _claim(self, seen: ClaimStatus, member: DeskMember) -> DeskClaim:
        claim, state = seen
        bill, status = claim.text.bill, status_of(state)
        reply = None if claim.reply is None else claim.reply.reply
        decided = reply if status in ("archived", "denied", "granted", "paid") else None
        if decided is not None and status in ("granted", "paid") and decided.outcome != "granted":
            decided = None  # The response rejects an appeal, so its amounts are not those of the approval.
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
            due_ms=state.appealed or state.answer_by if state is not None and seen.waits else None,
            currency=bill.currency,
            charged=bill.total,
            paid=None if decided is None else decided.paid,
            patient_share=None if decided is None else share_of(bill, decided),
            reasons=[] if reply is None else objections(reply),
            is_correctable=is_correctable(bill),
        )


def status_of(state: Claim | None) -> Status:
    """Return a claim's status. A claim that was cleared from the ledger is archived."""
    return "archived" if state is None else "appealed" if state.appealed is not None else state.state


def value_of(name: str) -> str:
    """Return the value of a `system|value` name."""
    return name.rpartition("|")[2]


def share_of(bill: Bill, reply: Reply) -> int | None:
    """Return the patient's total share, or None if the response does not determine it."""
    shares = [patient_pays(bill, line) for line in reply.lines]
    return sum(one or 0 for one in shares) if shares and None not in shares else None


def objections(reply: Reply) -> list[str]:
    """Return why a claim or some of its lines were denied, or why it was pended."""
    general = () if reply.outcome == "granted" else reply.reasons
    lines = [line for line in reply.lines if line.denied]
    return list(dict.fromkeys([*general, *(reason for line in lines for reason in line.reasons)]))


def lines_of(claim: KnownClaim) -> list[DeskLine]:
    """Describe a claim's lines with the payer's latest decision on each."""
    bill = claim.text.bill
    decided = {} if claim.reply is None else {one.number: one for one in claim.reply.reply.lines}
    return [
        DeskLine(
            number=line.number,
            code=value_of(line.service[0]) if line.service else "",
            description=line.called,
            modifiers=[value_of(one) for one in line.modifiers],
            details=[value_of(one) for one in (*detail.sites, *detail.performers, detail.start) if one],
            day=day_of(bill, line),
            units=f"{line.units.normalize():f}",
            charged=line.net,
            paid=None if (answer := decided.get(line.number)) is None else answer.paid,
            patient_share=None if answer is None else patient_pays(bill, answer),
            reasons=[] if answer is None else list(answer.reasons),
        )
        for line, detail in zip(bill.lines, details_of(bill), strict=True)
    ]
