"""The routes with which a clerk lists, completes, discards and submits the draft claims of finished visits."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from typing import Annotated, Final, Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from consilium.appkit import Context, Request, Response, Route, RouteError, sensitivity
from consilium.applications.claims.contract import LINES_MAX
from consilium.applications.claims.errors import (
    DRAFT_CHANGED,
    DRAFT_INCOMPLETE,
    NOT_COVERED,
    NOT_PERMITTED,
    UNKNOWN_CLAIM,
)
from consilium.applications.claims.model.adjudication import covers
from consilium.applications.claims.model.documents import Word
from consilium.applications.claims.model.drafts import Code, Draft, DraftLine
from consilium.applications.claims.routes.access import BILL
from consilium.applications.claims.routes.desk import claim_form
from consilium.applications.claims.routes.desk.draft_review import (
    Action,
    Problem,
    Review,
    carry_out,
    form_lines,
    review_of,
)
from consilium.applications.claims.routes.desk.presenter import Presenter
from consilium.applications.claims.routes.desk.views import DeskClaim, DeskMember
from consilium.applications.claims.routes.service import service_of
from consilium.applications.claims.workflows import draft_content
from consilium.client import in_parts
from consilium.ledger.api import Refused

PAGE_DRAFTS_MAX: Final = 200
SEQUENCE_MAX: Final = 2**62

DraftStatus: TypeAlias = Literal["billed", "cancelled", "discarded", "incomplete", "ready", "self-paid"]


class DraftClaim(msgspec.Struct, frozen=True, kw_only=True):
    """A draft claim. Submitting it performs `action`, which is null unless the status is `ready` or `incomplete`.

    `charged` is in minor units. `coverages` are those that the clerk can choose, and `claims` are the visit's claims.
    """

    id: str
    version: str
    status: DraftStatus
    action: Action | None
    problems: list[Problem]
    patient: str
    birth_date: str
    clinician: str
    day: date
    recorded_diagnoses: list[Code]
    diagnoses: list[str]
    lines: list[DraftLine]
    authorisation: str
    currency: str
    charged: int | None
    coverage: DeskMember | None
    coverages: list[DeskMember]
    claims: list[DeskClaim]


class DraftPage(msgspec.Struct, frozen=True):
    """The drafts that need a clerk, most recently changed first. Pass `next_before` as `before` for the next page."""

    drafts: list[DraftClaim]
    next_before: int | None


class DraftQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Selects a page of drafts."""

    before: Annotated[int, msgspec.Meta(ge=0, le=SEQUENCE_MAX)] | None = None


class DraftApproval(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The `version` of the draft as the clerk has seen it."""

    version: Word


class DraftChanges(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Changes to a draft. An omitted field stays as it is, and any change restores a discarded draft.

    `coverage` is the id of a registered card. `patient_agreed` records that the patient has agreed to send a
    confidential visit to the insurer.
    """

    version: Word
    coverage: Word | None = None
    diagnoses: Annotated[tuple[Word, ...], msgspec.Meta(max_length=claim_form.DIAGNOSES_MAX)] | None = None
    lines: Annotated[tuple[DraftLine, ...], msgspec.Meta(min_length=1, max_length=LINES_MAX)] | None = None
    authorisation: Word | None = None
    is_self_paid: bool | None = None
    patient_agreed: bool = False


async def list_drafts(context: Context, request: Request) -> Response:
    """List the drafts that need a clerk, and close those that no longer do."""
    presenter = await Presenter.of(context)
    office, before = presenter.office, request.parameters.before
    entries = await office.book.query(lambda tables: tables.drafts.open_drafts(before, PAGE_DRAFTS_MAX))
    sequences = {draft.number: sequence for sequence, draft in entries}
    drafts = await _readable(context, [draft for _, draft in entries])
    reviews = await in_parts(drafts, lambda draft: review_of(office, draft))
    if finished := {
        review.draft.number: sequences[review.draft.number] for review in reviews if not review.action
    }:
        await office.book.change(lambda tables: tables.drafts.close(finished))
    views = await in_parts(
        [review for review in reviews if review.action], lambda review: _view(presenter, review)
    )
    next_before = entries[-1][0] if len(entries) == PAGE_DRAFTS_MAX else None
    return presenter.response(DraftPage([view for view in views if view is not None], next_before))


async def read_draft(context: Context, request: Request) -> Response:
    """Return one draft."""
    return await _respond(await Presenter.of(context), request.path["id"])


async def change_draft(context: Context, request: Request) -> Response:
    """Complete or correct a draft. Nothing is sent to the payer."""
    presenter, changes = await Presenter.of(context), request.value
    review, _ = await _open(presenter, request.path["id"])
    _require_version(review, changes.version)
    draft = replace(review.draft, discarded=())
    if changes.coverage is not None:
        draft = replace(draft, coverage=changes.coverage, coverage_claim_count=len(review.claims))
    restored_review = await review_of(presenter.office, draft)
    if changes.coverage is not None:
        await _require_coverage(presenter, restored_review)
    draft = _with_content(restored_review, changes)
    if changes.is_self_paid is not None and changes.is_self_paid != draft.is_self_paid:
        if draft.is_self_paid and draft.self_pay_by != "clerk":
            raise NOT_PERMITTED("the patient has chosen to pay for this visit")
        self_pay_by = "clerk" if changes.is_self_paid else ""
        draft = replace(draft, self_pay_by=self_pay_by, payment_version=draft.payment_version + 1)
    if changes.patient_agreed:
        draft = replace(draft, agreed_revision=draft.revision)
    await _store(presenter, review.draft, draft)
    return await _respond(presenter, draft.number, is_checked=True)


async def discard_draft(context: Context, request: Request) -> Response:
    """Remove a draft from the worklist without billing it. It returns if the clinician corrects the visit."""
    presenter = await Presenter.of(context)
    review, _ = await _open(presenter, request.path["id"])
    if review.action == "void":
        raise DRAFT_INCOMPLETE("the visit must not stay billed, so submit the draft to void its claims")
    if review.action is not None:
        _require_version(review, request.value.version)
        discarded = (*review.draft.discarded, review.task(review.action))
        await _store(presenter, review.draft, replace(review.draft, discarded=discarded))
    return await _respond(presenter, review.draft.number)


async def submit_draft(context: Context, request: Request) -> Response:
    """Perform a draft's action. If the visit is already billed, nothing is sent."""
    number = request.path["id"]
    async with (await service_of(context)).lock(number):
        presenter = await Presenter.of(
            context
        )  # Another gateway may have submitted it while this one waited.
        review, view = await _open(presenter, number)
        if review.claims and review.action is None and view.status != "discarded":
            return presenter.response(view)
        _require_version(review, request.value.version)
        if view.status != "ready":
            raise DRAFT_INCOMPLETE(", ".join(review.problems) or f"the draft's status is {view.status}")
        await carry_out(presenter.office, review, context.desk.log_read)
    try:
        return await _respond(presenter, number)
    except Refused as refusal:
        if refusal.code not in (UNKNOWN_CLAIM.code, NOT_PERMITTED.code):
            raise
        return presenter.response(None)  # The patient has blocked the caller, or was erased, meanwhile.


def _with_content(review: Review, changes: DraftChanges) -> Draft:
    """Apply the changed diagnoses and services. The patient's agreement does not extend to new content."""
    changed_draft = draft = review.draft
    if changes.diagnoses is not None:
        changed_draft = replace(changed_draft, diagnoses=claim_form.normalised_diagnoses(changes.diagnoses))
    if changes.lines is not None:
        claim_form.require_lines(form_lines(draft.visit, changes.lines), review.plan)
        changed_draft = replace(changed_draft, lines=changes.lines)
    if changes.authorisation is not None:
        changed_draft = replace(changed_draft, authorisation=changes.authorisation)
    if changed_draft != draft and review.primary_claim is not None and review.action != "correct":
        raise RouteError(
            Refused("cli.bad_value", "the visit is already billed, so correct its claim instead"), 422
        )
    if not _codes_of(changed_draft) <= _codes_of(draft):
        changed_draft = replace(changed_draft, agreed_revision="")
    return changed_draft


def _codes_of(draft: Draft) -> set[str]:
    return {
        *draft_content.diagnosis_codes(draft),
        *(line.code for line in draft_content.service_lines(draft)),
    }


async def _require_coverage(presenter: Presenter, review: Review) -> None:
    draft = review.draft
    chosen_covers = [cover for cover in review.coverages if cover.view.reference.hex() == draft.coverage]
    if not await presenter.members(chosen_covers):
        detail = "the card is unknown, withdrawn or another person's"
    elif not covers(chosen_covers[0].text.cover, draft.visit.day):
        detail = f"the coverage was not in force on {draft.visit.day}"
    else:
        return
    raise RouteError(NOT_COVERED(detail), 422, field="coverage")


def _require_version(review: Review, version: str) -> None:
    if version != review.version:
        raise DRAFT_CHANGED(review.draft.number)


async def _store(presenter: Presenter, draft: Draft, changed_draft: Draft) -> None:
    """Store a changed draft, unless another request has changed or erased it in the meantime."""
    if not await presenter.office.book.change(lambda tables: tables.drafts.update(draft, changed_draft)):
        raise DRAFT_CHANGED(draft.number)


async def _readable(context: Context, drafts: Sequence[Draft], *, is_checked: bool = False) -> list[Draft]:
    return await sensitivity.readable(
        context,
        drafts,
        lambda draft: draft.visit.patient,
        lambda draft: () if is_checked else draft_content.categories_of(draft),
        "Claim",
    )


async def _open(presenter: Presenter, number: str, *, is_checked: bool = False) -> tuple[Review, DraftClaim]:
    """Return a draft that the caller may see. Pass `is_checked` if the caller has just entered its content."""
    draft = await presenter.office.book.query(lambda tables: tables.drafts.get(number))
    if draft is None:
        raise UNKNOWN_CLAIM(f"there is no draft {number[:40]!r}")
    if await _readable(presenter.context, [draft], is_checked=is_checked):
        review = await review_of(presenter.office, draft)
        if (view := await _view(presenter, review)) is not None:
            return review, view
    raise NOT_PERMITTED("the patient is erased, or has denied you access")


async def _respond(presenter: Presenter, number: str, *, is_checked: bool = False) -> Response:
    _, view = await _open(presenter, number, is_checked=is_checked)
    return presenter.response(view)


async def _view(presenter: Presenter, review: Review) -> DraftClaim | None:
    """Describe a draft, or return None if its coverage names an account that the caller may not see."""
    draft, visit = review.draft, review.draft.visit
    members = await presenter.members(review.coverages, visit.day)
    if review.coverage is not None and review.coverage.view.look not in members:
        return None
    presenter.patients.add(visit.patient)
    currency = visit.currency or ("" if review.plan is None else review.plan.currency)
    return DraftClaim(
        id=draft.number,
        version=review.version,
        status=_status(review),
        action=review.action,
        problems=review.problems,
        patient=visit.patient_name,
        birth_date=visit.birth_date,
        clinician=visit.clinician_name,
        day=visit.day,
        recorded_diagnoses=list(visit.diagnoses),
        diagnoses=list(draft_content.diagnosis_codes(draft)),
        lines=list(draft_content.service_lines(draft)),
        authorisation=draft.authorisation,
        currency=currency if review.bill is None else review.bill.currency,
        charged=review.bill.total if review.bill else visit.price if draft.lines is None else None,
        coverage=None if review.coverage is None else members[review.coverage.view.look],
        coverages=list(members.values()),
        claims=await presenter.claims(review.claims),
    )


def _status(review: Review) -> DraftStatus:
    if review.action is not None:
        return "incomplete" if review.problems else "ready"
    if review.standing_claims:
        return "billed"
    if review.draft.visit.is_cancelled:
        return "cancelled"
    return "self-paid" if review.draft.is_self_paid else "discarded"


ROUTES: Final = (
    Route(
        "GET",
        "drafts",
        list_drafts,
        BILL,
        "List the draft claims of finished visits.",
        query=DraftQuery,
        returns=DraftPage,
    ),
    Route("GET", "drafts/{id}", read_draft, BILL, "Read a draft claim.", returns=DraftClaim),
    Route(
        "POST",
        "drafts/{id}/changes",
        change_draft,
        BILL,
        "Complete or correct a draft claim.",
        body=DraftChanges,
        returns=DraftClaim,
    ),
    Route(
        "POST",
        "drafts/{id}/discard",
        discard_draft,
        BILL,
        "Discard a draft claim.",
        body=DraftApproval,
        returns=DraftClaim,
    ),
    Route(
        "POST",
        "drafts/{id}/submit",
        submit_draft,
        BILL,
        "Submit, correct or void a visit's claim, as its draft proposes.",
        body=DraftApproval,
        returns=DraftClaim,
    ),
)
