"""The JSON routes with which a provider registers member cards, and follows, voids and appeals its claims."""

from __future__ import annotations

from datetime import date
from typing import Annotated, Final

import msgspec

from consilium.appkit import Context, Request, Response, Route
from consilium.applications.claims import client
from consilium.applications.claims.formats.fhir_builders import reference
from consilium.applications.claims.formats.fhir_coverages import written_member_ids
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.model import cards
from consilium.applications.claims.model.adjudication import covers
from consilium.applications.claims.model.documents import NAMES_MAX, Word
from consilium.applications.claims.model.private_data import REASON_CHARS_MAX
from consilium.applications.claims.routes.access import BILL, READ
from consilium.applications.claims.routes.claim_views import (
    ClaimSummary,
    claim_for,
    only_visible,
    response_after_write,
    summaries,
    summary_response,
)
from consilium.applications.claims.routes.service import office_of
from consilium.applications.claims.workflows.payer_match import institution_names
from consilium.formats import Json

LISTED_MAX: Final = 500


class CardRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to register a member card by its code or link.

    `called` lists your own system's references to the coverage, such as `Coverage/9`.
    """

    code: Word
    called: Annotated[tuple[Word, ...], msgspec.Meta(max_length=NAMES_MAX)] = ()


class RegisteredCard(msgspec.Struct, frozen=True):
    """A registered card. `patient` and `coverage` are the FHIR references to use in a Claim."""

    id: str
    name: str
    payer: str
    payer_name: str
    in_force: bool
    first_day: date | None
    last_day: date | None
    member_ids: list[str]
    patient: Json
    coverage: Json


class ClaimFilter(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Selects a page of open claims, or of all claims, oldest first.

    A page omits the claims that the caller may not see, so it may be shorter than `limit`.
    """

    all: bool = False
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=LISTED_MAX)] = 100


class ClaimPage(msgspec.Struct, frozen=True):
    """A page of claims. `next_offset` is None on the last page."""

    claims: list[ClaimSummary]
    next_offset: int | None


class AppealRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The grounds for an appeal, which the payer reads."""

    reason: Annotated[str, msgspec.Meta(min_length=1, max_length=REASON_CHARS_MAX)]


async def register_card(context: Context, request: Request) -> Response:
    """Register a card. If the patient presents their private code, only the provider's part is stored."""
    office, secret = await office_of(context), cards.read(request.value.code)
    card_code = cards.Card(b"", secret).look if cards.is_private_code(secret) else secret
    stored_cover = await office.book.cover(card_code)
    presented_card = (
        await client.payer_of(office.session, card_code) if stored_cover is None else stored_cover.view
    )
    coverage_names = tuple(
        name if "|" in name else f"Coverage|{name.removeprefix('Coverage/')}" for name in request.value.called
    )
    known_cover = await office.billing.register_card(presented_card, coverage_names)
    if stored_cover is None:
        await office.book.change(lambda tables: tables.drafts.reopen_all(known_cover.text.person))
    cover = known_cover.text.cover
    card = RegisteredCard(
        id=known_cover.view.reference.hex(),
        name=patient_of(cover),
        payer=known_cover.view.payer.hex(),
        payer_name=(await institution_names(office.session)).get(known_cover.view.payer, ""),
        in_force=covers(cover, office.today),
        first_day=cover.first_day,
        last_day=cover.last_day,
        member_ids=written_member_ids(cover),
        patient={**reference(cover.patient), "display": patient_of(cover)},
        coverage=reference(cover.names),
    )
    return Response(card, patients=[known_cover.text.person])


async def list_claims(context: Context, request: Request) -> Response:
    """List the institution's claims, as payer and as provider."""
    office, page = await office_of(context), request.parameters
    query_ids, institution_id = office.book.ids if page.all else office.book.open_ids, office.session.identity
    end = page.offset + page.limit
    payer_ids = await query_ids("payer", institution_id, end + 1)
    claim_ids = list(dict.fromkeys([*payer_ids, *await query_ids("provider", institution_id, end + 1)]))
    statuses, patients = await only_visible(
        context, office, await office.load_statuses(claim_ids[page.offset : end])
    )
    claim_page = ClaimPage(await summaries(office, statuses), end if end < len(claim_ids) else None)
    return Response(claim_page, patients=patients)


async def read_claim(context: Context, request: Request) -> Response:
    """Return one claim's status."""
    office = await office_of(context)
    return await summary_response(office, await claim_for(context, office, request.path["id"]))


async def void_claim(context: Context, request: Request) -> Response:
    """Void a claim unless it is already voided."""
    office = await office_of(context)
    claim = await claim_for(context, office, request.path["id"])
    await office.billing.void_once(claim)
    return await response_after_write(office, claim)


async def appeal_claim(context: Context, request: Request) -> Response:
    """Appeal against the payer's decision."""
    office = await office_of(context)
    claim = await claim_for(context, office, request.path["id"])
    await office.billing.appeal(claim, request.value.reason)
    return await response_after_write(office, claim)


ROUTES: Final = (
    Route(
        "POST",
        "cards",
        register_card,
        BILL,
        "Register a patient's member card. Do this once before billing.",
        body=CardRequest,
        returns=RegisteredCard,
    ),
    Route("GET", "claims", list_claims, READ, "List claims.", query=ClaimFilter, returns=ClaimPage),
    Route(
        "GET",
        "claims/{id}",
        read_claim,
        (READ, BILL),
        "Read a claim's status, by its ledger id or its number.",
        returns=ClaimSummary,
    ),
    Route("POST", "claims/{id}/void", void_claim, BILL, "Void a claim.", returns=ClaimSummary),
    Route(
        "POST",
        "claims/{id}/appeal",
        appeal_claim,
        BILL,
        "Appeal against the payer's decision.",
        body=AppealRequest,
        returns=ClaimSummary,
    ),
)
