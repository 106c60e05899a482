"""Look up claims for a caller, and describe them as JSON."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from consilium.appkit import Context, Response, RouteError, sensitivity
from consilium.applications.claims.cli import tables
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.errors import NOT_PERMITTED, UNKNOWN_CLAIM
from consilium.applications.claims.routes.service import patients_of
from consilium.applications.claims.workflows.payer_match import institution_names
from consilium.ledger.api import Refused


class ClaimSummary(msgspec.Struct, frozen=True):
    """A claim or prior authorisation with its status. Amounts are decimal strings in `currency`."""

    claim: str
    number: str
    patient: str
    provider: str
    provider_name: str
    payer: str
    payer_name: str
    use: str
    state: str
    appealed: bool
    owed: bool
    is_overdue: bool
    answer_by_ms: int | None
    currency: str
    billed: str | None
    accepted: str | None
    granted: str | None
    patient_pays: str | None
    authorisation: str
    units_left: list[int]


async def summaries(claims_context: ClaimsContext, statuses: Sequence[ClaimStatus]) -> list[ClaimSummary]:
    """Return a summary of each claim, including the names of its provider and payer."""
    time_ms, names = await claims_context.session.tip_ms(), await institution_names(claims_context.session)
    return [
        ClaimSummary(
            **tables.claim_json(status, time_ms),
            provider_name=names.get(status.claim.provider, ""),
            payer_name=names.get(status.claim.payer, ""),
        )
        for status in statuses
    ]


async def summary_response(claims_context: ClaimsContext, claim: KnownClaim) -> Response:
    """Respond with a claim's current status."""
    (summary,) = await summaries(claims_context, [await claims_context.load_status(claim)])
    return Response(summary, patients=list((await patients_of(claims_context, [claim])).values()))


async def response_after_write(claims_context: ClaimsContext, claim: KnownClaim) -> Response:
    """Respond with a changed claim's status, or without a body if an erasure has deleted the claim since."""
    try:
        response = await summary_response(claims_context, claim)
    except Refused as refusal:
        if refusal.code != UNKNOWN_CLAIM.code:
            raise
        return Response()
    return response if response.patients else Response()


async def require_visible(context: Context, patient: bytes) -> None:
    """Raise Refused `claims.not_permitted` if the patient is erased or has denied the caller."""
    if patient not in await context.visible([patient]):
        raise _not_permitted()


def categories_of(claim: KnownClaim) -> frozenset[int]:
    """Return the sensitivity categories of a claim and of the payers' responses to it. This blocks."""
    replies = [*claim.text.earlier, *filter(None, [claim.reply])]
    return sensitivity.categories_of(claim.text.bill.document, *(signed.reply.document for signed in replies))


async def readable_claims(
    context: Context, claims_context: ClaimsContext, claims: Sequence[KnownClaim]
) -> dict[bytes, bytes]:
    """Return the patient of each claim that the caller may see, by the claim's id."""
    patients_by_claim = await patients_of(claims_context, claims)
    covered_claims = [claim for claim in claims if claim.id in patients_by_claim]
    permitted_claims = await sensitivity.readable(
        context, covered_claims, lambda claim: patients_by_claim[claim.id], categories_of, "Claim"
    )
    return {claim.id: patients_by_claim[claim.id] for claim in permitted_claims}


async def claim_for(context: Context, claims_context: ClaimsContext, claim_reference: str) -> KnownClaim:
    """Look up a claim that the caller may see. Raises Refused `claims.unknown_claim`, `claims.not_permitted`."""
    claim = await claims_context.claim(claim_reference)
    patient = (await patients_of(claims_context, [claim])).get(claim.id)
    if not await sensitivity.readable(context, [claim], lambda _: patient, categories_of, "Claim"):
        raise _not_permitted()
    return claim


async def only_visible(
    context: Context, claims_context: ClaimsContext, statuses: Sequence[ClaimStatus]
) -> tuple[list[ClaimStatus], list[bytes]]:
    """Return the claims that the caller may see, and their patients."""
    patients_by_claim = await readable_claims(context, claims_context, [status.claim for status in statuses])
    visible_statuses = [status for status in statuses if status.claim.id in patients_by_claim]
    return visible_statuses, sorted(set(patients_by_claim.values()))


def _not_permitted() -> RouteError:
    return RouteError(NOT_PERMITTED("the patient is erased, or has denied you access"), 403)
