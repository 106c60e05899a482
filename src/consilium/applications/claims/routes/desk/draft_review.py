"""Work out what a draft still needs from a clerk, and carry that out.

The result follows from the visit, the patient's coverages and the visit's earlier claims, and is never stored.
"""

from __future__ import annotations

import asyncio
import hashlib
from dataclasses import dataclass, field
from itertools import count
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeAlias

import msgspec

from consilium.appkit import RouteError, sensitivity
from consilium.applications.claims import client
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.contract import is_active
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.errors import CARD_REPLACED, FOR_THE_FUTURE, TOO_LATE
from consilium.applications.claims.formats.fhir_coverages import is_dependant
from consilium.applications.claims.formats.fhir_patients import NamedPatient, is_covered_person
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.adjudication import Plan, covers
from consilium.applications.claims.model.documents import ClaimDocument, Line, same
from consilium.applications.claims.model.drafts import (
    ADOLESCENT_AGE,
    ADULT_AGE,
    VISIT_SYSTEM,
    Draft,
    DraftLine,
    SharedCard,
    Visit,
    draft_number_in,
)
from consilium.applications.claims.routes import submission
from consilium.applications.claims.routes.desk import claim_form
from consilium.applications.claims.routes.desk.claim_form import ClaimForm, FormLine, Header
from consilium.applications.claims.routes.desk.presenter import share_of, status_of, value_of
from consilium.applications.claims.workflows import draft_content, shared_cards
from consilium.applications.claims.workflows.billing import called
from consilium.applications.claims.workflows.coverage_match import focal_coverage_names
from consilium.applications.claims.workflows.members import is_server_failure
from consilium.formats import coded
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.applications.claims.database.tables import ClaimsTables

Action: TypeAlias = Literal["correct", "secondary", "submit", "void"]
Problem: TypeAlias = Literal[
    "card_replaced",
    "charge",
    "choose_coverage",
    "confidential",
    "coverage",
    "date",
    "diagnosis",
    "duplicate",
    "invalid",
    "not_in_force",
    "service",
]

PLACE_OF_SERVICE: Final = (
    "https://www.cms.gov/Medicare/Coding/place-of-service-codes/Place_of_Service_Code_Set"
)
OFFICE: Final = "11"
TELEHEALTH: Final = "02"


@dataclass(slots=True)
class Review:
    """A draft's state. `action` is None if nothing is left to do.

    Attributes:
        claims: The visit's claims, oldest first.
        coverages: The coverages from which the clerk can choose.
        bill: The claim that the action would submit, if the draft is complete enough to build it.
    """

    draft: Draft
    claims: list[ClaimStatus]
    action: Action | None = None
    coverages: list[KnownCover] = field(default_factory=list)
    coverage: KnownCover | None = None
    plan: Plan | None = None
    bill: ClaimDocument | None = None
    problems: list[Problem] = field(default_factory=list)

    @property
    def standing_claims(self) -> list[ClaimStatus]:
        """The visit's claims that were neither voided nor corrected."""
        return [
            status
            for status in self.claims
            if status_of(status.state) not in ("replaced", "resent", "voided")
        ]

    @property
    def primary_claim(self) -> KnownClaim | None:
        """The standing claim to the first payer."""
        return next((claim for claim, _ in reversed(self.standing_claims) if not claim.text.earlier), None)

    @property
    def version(self) -> str:
        """A digest of everything that the clerk approves by submitting the draft."""
        coverage = self.coverage and self.coverage.view.reference
        content = (self.draft, self.action, coverage, [status.claim.id for status in self.claims])
        return hashlib.sha256(msgspec.json.encode(content)).hexdigest()[:16]

    def task(self, action: Action) -> str:
        """Return the name under which a discarded action is remembered. A correction of the visit changes it."""
        return f"{action} {self.draft.revision} {len(self.claims)}"


class _StoredData(NamedTuple):
    """What the store has for a draft. `claims` include those for the patient's other visits."""

    covers: list[KnownCover]
    claims: list[KnownClaim]
    unregistered_cards: list[SharedCard]


async def review_of(office: ClaimsContext, draft: Draft) -> Review:
    """Return a draft's next action, and the problems that prevent it. Raises Refused `rpc.*`, `database.*`."""
    stored = await office.book.query(lambda tables: _load(tables, draft))
    if stored.unregistered_cards:
        await shared_cards.register(office.billing, stored.unregistered_cards)
        stored = await office.book.query(lambda tables: _load(tables, draft))
    own_claims = [claim for claim in stored.claims if claim.provider == office.session.identity]
    visit_claims = [claim for claim in own_claims if draft_number_in(claim.text.bill) == draft.number]
    statuses = await office.load_statuses([claim.id for claim in visit_claims])
    review = Review(
        draft, sorted(statuses, key=lambda status: status.state.submitted_ms if status.state else 0)
    )
    if any(
        status.state is None for status in statuses
    ):  # The ledger clears a claim only after it is settled.
        return review
    if draft.visit.is_cancelled or draft.is_self_paid:
        review.action = "void" if review.standing_claims else None
        return review
    review.coverages, has_replaced_card = await _current_coverages(office, draft.visit, stored.covers)
    review.action = _next_action(review)
    if review.action == "secondary":
        review.coverages = _remaining_coverages(review)
    if review.action is not None:
        _choose_coverage(review, has_replaced_card)
        try:
            await _check_content(office, review, [claim for claim in own_claims if claim not in visit_claims])
        except Refused as refusal:  # One faulty draft or plan must not break the worklist.
            if is_server_failure(refusal):
                raise
            review.problems.append("invalid")
    return review


async def carry_out(office: ClaimsContext, review: Review, log_read: submission.LogRead) -> None:
    """Perform the action of a draft that has no problems. After an interruption, a new review shows what is left."""
    if review.action != "secondary":
        for claim, _ in reversed(review.standing_claims):
            if review.bill is None or review.bill.related is None or claim != review.primary_claim:
                await office.billing.void_once(claim)
    if review.bill is not None and review.coverage is not None:
        await submission.submit(
            office, log_read, review.bill, review.coverage.view.look, card=review.coverage
        )


def is_patients_coverage(visit: Visit, known_cover: KnownCover) -> bool:
    """Return whether a coverage names the patient's account, or another account with their name and birth date."""
    patient = NamedPatient((), (visit.patient_name,) if visit.patient_name else (), visit.birth_date)
    return known_cover.text.person == visit.patient or bool(
        is_covered_person(patient, known_cover.text.cover)
    )


def form_lines(visit: Visit, lines: tuple[DraftLine, ...]) -> tuple[FormLine, ...]:
    """Convert a draft's lines to those of the claim form. The visit's own service keeps its code system."""
    service = visit.service
    full_codes = {service.code: f"{service.system}|{service.code}"} if service.system and service.code else {}
    return tuple(
        FormLine(
            code=full_codes.get(line.code, line.code),
            day=visit.day,
            description=line.description,
            units=line.units,
            charge=line.charge,
            modifiers=line.modifiers,
        )
        for line in lines
    )


def _load(tables: ClaimsTables, draft: Draft) -> _StoredData:
    accounts = tables.person(draft.visit.patient).merged
    cards = [card for account in accounts for card in tables.drafts.cards_of(account)]
    numbered_claims: list[KnownClaim] = []
    for index in count():
        if not (claims := tables.claims((draft.claim_number(index),), "value")):
            break
        numbered_claims += claims
    # A card that this institution issued as the payer counts only if the patient has shared it.
    known_covers = [
        cover for account in accounts for cover in tables.covers_of(account) if cover.card is None
    ]
    known_covers += tables.covers([draft.coverage], "reference") if draft.coverage else []
    card_codes = [*(card.look for card in cards), *(claim.look for claim in numbered_claims)]
    known_covers += filter(None, map(tables.cover, card_codes))
    covers_by_code = {cover.view.look: cover for cover in known_covers}
    code_by_account = {cover.text.person: cover.view.look for cover in known_covers}
    withdrawn_codes = {card.look for card in cards if not card.is_shared}
    return _StoredData(
        [cover for card_code, cover in covers_by_code.items() if card_code not in withdrawn_codes],
        [claim for card_code in code_by_account.values() for claim in tables.of_same_patient(card_code)],
        [card for card in cards if card.is_shared and card.look not in covers_by_code],
    )


async def _current_coverages(
    office: ClaimsContext, visit: Visit, known_covers: list[KnownCover]
) -> tuple[list[KnownCover], bool]:
    """Return the latest version of each of the patient's coverages, and whether one lacks its new card."""
    covers_by_code, has_replaced_card = {}, False
    for known_cover in known_covers:
        try:
            latest_cover = await office.billing.latest_cover(known_cover)
        except Refused as refusal:
            if is_server_failure(refusal):
                raise
            has_replaced_card |= refusal.code == CARD_REPLACED.code
        else:
            covers_by_code[latest_cover.view.look] = latest_cover
    cards = await office.book.query(lambda tables: tables.drafts.cards_of(visit.patient))
    withdrawn_codes = {card.look for card in cards if not card.is_shared}
    coverages = [
        cover
        for card_code, cover in covers_by_code.items()
        if card_code not in withdrawn_codes and is_patients_coverage(visit, cover)
    ]
    return coverages, has_replaced_card


def _next_action(review: Review) -> Action | None:
    draft, primary_claim = review.draft, review.primary_claim
    actions: list[Action] = []
    if primary_claim is None:
        actions.append("submit")
    else:
        if draft.reference.encode() not in primary_claim.text.bill.document:
            actions.append("correct")
        if _has_remainder(review.standing_claims[-1]) and _remaining_coverages(review):
            actions.append("secondary")
    return next((action for action in actions if review.task(action) not in draft.discarded), None)


def _has_remainder(status: ClaimStatus) -> bool:
    """Return whether a payer has decided a claim and left something for another payer."""
    claim, state = status
    if claim.reply is None or status_of(state) not in ("denied", "granted", "paid"):
        return False
    return status_of(state) == "denied" or share_of(claim.text.bill, claim.reply.reply) != 0


def _remaining_coverages(review: Review) -> list[KnownCover]:
    billed_payers = {claim.payer for claim, _ in review.standing_claims}
    return [
        cover
        for cover in review.coverages
        if cover.view.payer not in billed_payers and covers(cover.text.cover, review.draft.visit.day)
    ]


def _choose_coverage(review: Review, has_replaced_card: bool) -> None:
    """Choose the coverage of the next claim if only one can be meant, and otherwise record the problem."""
    draft = review.draft
    in_force = [cover for cover in review.coverages if covers(cover.text.cover, draft.visit.day)]
    chosen_reference = draft.coverage if draft.coverage_claim_count == len(review.claims) else ""
    chosen_covers = [cover for cover in in_force if cover.view.reference.hex() == chosen_reference]
    billed_covers = [cover for cover in in_force if _is_billed_on(review.primary_claim, cover)]
    orders = sorted(cover.text.cover.order for cover in in_force)
    if chosen_covers or billed_covers:
        review.coverage = (chosen_covers or billed_covers)[0]
    elif has_replaced_card and review.action != "secondary":  # The replaced card may be the primary one.
        review.problems.append("card_replaced")
    elif not in_force:
        review.problems.append("not_in_force" if review.coverages else "coverage")
    else:
        first_cover = min(in_force, key=lambda cover: cover.text.cover.order)
        is_order_known = len(orders) == 1 or 0 < orders[0] < orders[1]
        # A namesake's card looks like that of a linked account, so a clerk must confirm it.
        if is_order_known and first_cover.text.person == draft.visit.patient:
            review.coverage = first_cover
        else:
            review.problems.append("choose_coverage")


def _is_billed_on(claim: KnownClaim | None, known_cover: KnownCover) -> bool:
    return (
        claim is not None
        and claim.payer == known_cover.view.payer
        and same(focal_coverage_names(claim.text.bill), known_cover.text.cover.names)
    )


async def _check_content(office: ClaimsContext, review: Review, other_claims: list[KnownClaim]) -> None:
    """Build the draft's claim if possible, and record each problem of its content."""
    draft, coverage = review.draft, review.coverage
    if coverage is not None:
        review.plan = await office.billing.plans.on(coverage.text.plan, draft.visit.day)
    if review.action != "secondary":
        review.problems += _content_problems(draft, review.plan)
    if coverage is not None and not review.problems:
        review.bill = await asyncio.to_thread(_build_bill, office, review, coverage)
        totals.require_bill(review.bill)
        try:
            await office.billing.require_time(review.bill, coverage)
        except Refused as refusal:
            if refusal.code not in (TOO_LATE.code, FOR_THE_FUTURE.code):
                raise
            review.problems.append("date")
        if await _is_billed_elsewhere(office, review.bill, other_claims):
            review.problems.append("duplicate")
    if await asyncio.to_thread(_is_confidential, review):
        review.problems.append("confidential")


def _content_problems(draft: Draft, plan: Plan | None) -> list[Problem]:
    problems: list[Problem] = []
    try:
        has_diagnosis = bool(claim_form.normalised_diagnoses(draft_content.diagnosis_codes(draft)))
    except RouteError:
        has_diagnosis = False
    if not has_diagnosis or draft_content.has_uncoded_diagnosis(draft):
        problems.append("diagnosis")
    lines = draft_content.service_lines(draft)
    lacks_charge = not all(line.charge for line in lines)
    try:
        claim_form.require_lines(form_lines(draft.visit, lines), plan)
    except RouteError as error:
        if error.field.endswith(".charge"):
            lacks_charge = True
        else:
            problems.append("service")
    return [*problems, "charge"] if lacks_charge else problems


def _build_bill(office: ClaimsContext, review: Review, coverage: KnownCover) -> ClaimDocument:
    draft, used_numbers = review.draft, {called(status.claim) for status in review.claims}
    number = next(number for number in map(draft.claim_number, count()) if number not in used_numbers)
    if review.action == "secondary":
        return parsers.next_payer_claim(review.standing_claims[-1].claim, coverage, office.today, number)
    form = ClaimForm(
        lines=form_lines(draft.visit, draft_content.service_lines(draft)),
        diagnoses=draft_content.diagnosis_codes(draft),
        authorisation=draft.authorisation,
    )
    item_elements = {
        "encounter": [{"identifier": {"system": VISIT_SYSTEM, "value": draft.reference}}],
        "locationCodeableConcept": coded(PLACE_OF_SERVICE, TELEHEALTH if draft.visit.is_video else OFFICE),
    }
    header = Header(office.session.identity, number, office.today, item_elements)
    corrected_claim = review.primary_claim if _is_billed_on(review.primary_claim, coverage) else None
    return claim_form.bill_of(form, header, coverage, review.plan, corrected_claim)


async def _is_billed_elsewhere(
    office: ClaimsContext, bill: ClaimDocument, other_claims: list[KnownClaim]
) -> bool:
    """Return whether another active claim has one of the services.

    The ledger refuses such a claim too, but it cannot compare the claims of two linked accounts.
    """
    services = set(map(_service_key, bill.lines))
    claim_ids = [
        claim.id
        for claim in other_claims
        if claim.text.bill.use == "claim"
        and not services.isdisjoint(map(_service_key, claim.text.bill.lines))
    ]
    states = await client.look(office.session, claim_ids) if claim_ids else []
    return any(state is not None and is_active(state) for state in states)


def _service_key(line: Line) -> tuple[object, ...]:
    return line.first_day, frozenset(map(value_of, line.service)), frozenset(map(value_of, line.modifiers))


def _is_confidential(review: Review) -> bool:
    """Return whether the claim could reveal sensitive care to a policyholder, and the patient has not agreed."""
    draft, visit = review.draft, review.draft.visit
    if draft.agreed_revision == draft.revision or visit.is_under(ADOLESCENT_AGE):
        return False
    has_other_policyholder = review.coverage is not None and is_dependant(review.coverage.text.cover)
    if not (has_other_policyholder or visit.may_be_under(ADULT_AGE)):
        return False
    # A secondary claim repeats the previous claim, which a clerk may have corrected without the draft.
    documents = [] if review.bill is None else [review.bill.document]
    return bool(draft_content.billed_categories(draft) or sensitivity.categories_of(*documents))
