"""The worklists of claims, and the details of one claim."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from consilium.appkit import Context, Request, Response
from consilium.applications.claims import client
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.contract import Claim
from consilium.applications.claims.database.store import KnownClaim, Side
from consilium.applications.claims.errors import UNKNOWN_CLAIM
from consilium.applications.claims.model.reasons import Reason
from consilium.applications.claims.routes.desk.claim_form import diagnoses_of
from consilium.applications.claims.routes.desk.presenter import (
    Presenter,
    lines_of,
    objections,
    share_of,
    status_of,
)
from consilium.applications.claims.routes.desk.views import (
    DeskClaimDetail,
    DeskDecision,
    DeskFailure,
    DeskSimilarClaim,
    DeskWorklist,
)
from consilium.applications.claims.workflows import duplicates
from consilium.client import in_parts
from consilium.ledger.api import Refused, refused_by_others

ROWS_MAX: Final = 500
"""The length of a worklist."""
SCANNED_CLAIMS_MAX: Final = 20_000
"""How many claims' ledger states are read to choose a worklist's rows."""

_WAITING: Final = frozenset(("appealed", "open", "pended"))


class WorklistQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Selects a worklist. `submitted` and `denials` are the provider's, and the others are the payer's."""

    view: Literal["authorisations", "denials", "duplicates", "submitted", "undecided"] = "submitted"


async def worklist(context: Context, request: Request) -> Response:
    """Return a provider's newest claims, or the claims that a payer must decide soonest."""
    presenter, view = await Presenter.of(context), request.parameters.view
    is_provider = view in ("denials", "submitted")
    return presenter.response(await (_provider_list if is_provider else _payer_list)(presenter, view))


async def _provider_list(presenter: Presenter, view: str) -> DeskWorklist:
    office = presenter.office
    ids = (await office.book.ids("provider", office.session.identity))[::-1]
    states = await _states(office, ids)
    if view == "denials":
        denied = [one for one, state in states.items() if status_of(state) in ("denied", "failed")]
        approved = [one for one, state in states.items() if status_of(state) in ("granted", "paid")]
        chosen = denied + await _partly_denied(office, approved[:ROWS_MAX])
    else:
        chosen = list(states)
    counts = await office.book.queue_counts()
    return DeskWorklist(
        rows=await presenter.claims(await _loaded(office, chosen[:ROWS_MAX], states)),
        is_truncated=len(chosen) > ROWS_MAX or len(ids) > len(states),
        counts=dict(Counter(status_of(one) for one in states.values() if one and one.use == "claim")),
        failures=await _rejected(presenter),
        queued=counts.waiting,
    )


async def _partly_denied(office: ClaimsContext, ids: Sequence[bytes]) -> list[bytes]:
    claims = await office.book.query(lambda tables: [tables.claim(one) for one in ids])
    return [one.id for one in claims if one and one.reply and objections(one.reply.reply)]


async def _rejected(presenter: Presenter) -> list[DeskFailure]:
    """Return the claims that were accepted in a file, but that the ledger then rejected."""
    book = presenter.office.book
    rejected = await book.queued(rejected=True, limit=ROWS_MAX)
    covers = await book.query(lambda tables: [tables.cover(look) for look in {one.look for one in rejected}])
    members = await presenter.members([one for one in covers if one is not None])
    return [
        DeskFailure(one.control, one.number, one.patient, _explained(refused_by_others(*one.error)))
        for one in rejected
        if one.error and one.look in members
    ]


async def _payer_list(presenter: Presenter, view: str) -> DeskWorklist:
    office = presenter.office
    ids = await office.book.open_ids("payer", office.session.identity)
    states = await _states(office, ids)
    waiting = {one: state for one, state in states.items() if state and status_of(state) in _WAITING}
    chosen = [one for one, state in waiting.items() if (state.use != "claim") == (view == "authorisations")]
    chosen.sort(key=lambda one: waiting[one].appealed or waiting[one].answer_by)
    if view == "duplicates":  # Adjudication has already pended some of them, and those must not be cut off.
        chosen.sort(key=lambda one: waiting[one].state != "pended")
    found = await _loaded(office, chosen[:ROWS_MAX], states)
    suspicions = await in_parts(found, lambda one: _suspicion(office, one))
    held = {one.claim.id.hex(): reason.name for one, reason in zip(found, suspicions, strict=True) if reason}
    found = [one for one in found if (one.claim.id.hex() in held) == (view == "duplicates")]
    rows = [
        replace(one, reasons=[held[one.id]]) if one.id in held else one
        for one in await presenter.claims(found)
    ]
    unread = list((await office.book.unread()).items())[:ROWS_MAX]
    claims = [one for one in waiting.values() if one.use == "claim"]
    return DeskWorklist(
        rows=rows,
        is_truncated=len(chosen) > ROWS_MAX or len(ids) > len(states),
        counts={
            "claims": len(claims) - len(held),
            "duplicates": len(held),
            "authorisations": len(waiting) - len(claims),
        },
        failures=[DeskFailure(one.hex(), one.hex(), "", _explained(error)) for one, error in unread],
    )


def _explained(error: Refused) -> str:
    return f"{error.entry.cause} ({error.detail})" if error.detail else error.entry.cause


async def _states(office: ClaimsContext, ids: Sequence[bytes]) -> dict[bytes, Claim | None]:
    scanned = ids[:SCANNED_CLAIMS_MAX]
    return dict(zip(scanned, await client.look(office.session, scanned) if scanned else [], strict=True))


async def _loaded(
    office: ClaimsContext, ids: Sequence[bytes], states: Mapping[bytes, Claim | None]
) -> list[ClaimStatus]:
    claims = await office.book.query(lambda tables: [tables.claim(one) for one in ids])
    return [ClaimStatus(one, states[one.id]) for one in claims if one is not None]


async def _suspicion(office: ClaimsContext, seen: ClaimStatus) -> Reason | None:
    if seen.state is None:
        return None
    return await duplicates.suspicion(office.session, office.book, seen.claim, seen.state)


class SideQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The institution's part in a claim, a coverage or a payment."""

    side: Side = "provider"


async def claim_detail(context: Context, request: Request) -> Response:
    """Return one claim by its id or number. Its payer also gets the plan's decision and any similar claims."""
    presenter = await Presenter.of(context)
    office, is_payer = presenter.office, request.parameters.side == "payer"
    claim = await office.claim(request.path["id"])
    (seen,) = await office.seen([claim.id])
    rows = await presenter.claims([seen])
    if not rows or office.session.identity != (claim.payer if is_payer else claim.provider):
        raise UNKNOWN_CLAIM(repr(request.path["id"]))
    is_deciding = is_payer and seen.waits
    bill, reply = claim.text.bill, None if claim.reply is None else claim.reply.reply
    cited = [number for one in bill.insurance if one.is_this for number in one.authorisations]
    detail = DeskClaimDetail(
        claim=rows[0],
        lines=await asyncio.to_thread(lines_of, claim),
        diagnoses=await asyncio.to_thread(diagnoses_of, bill),
        notes=[] if reply is None else list(reply.reasons),
        authorisation=reply.number
        if reply is not None and reply.outcome == "granted" and reply.number
        else ", ".join(cited),
        appeal=await office.appeal(seen) or "",
        is_suspected_duplicate=is_deciding and await _suspicion(office, seen) is not None,
        proposal=await _proposal(office, claim) if is_deciding else None,
        similar=await _similar(presenter, seen) if is_deciding else [],
    )
    return presenter.response(detail)


async def _proposal(office: ClaimsContext, claim: KnownClaim) -> DeskDecision | None:
    """Return the plan's decision, or None if the coverage has no published plan."""
    try:
        reply = await office.paying.decide(claim, reviewed=True, is_distinct=True)
    except Refused as error:
        if error.code != "claims.no_plan":
            raise
        return None
    reasons = dict.fromkeys([*reply.reasons, *(reason for line in reply.lines for reason in line.reasons)])
    return DeskDecision(reply.outcome, reply.paid, share_of(claim.text.bill, reply), list(reasons))


async def _similar(presenter: Presenter, seen: ClaimStatus) -> list[DeskSimilarClaim]:
    claims = {one.id.hex(): one for one in await presenter.office.similar(seen)}
    rows = await presenter.claims(await presenter.office.seen([one.id for one in claims.values()]))
    return await asyncio.to_thread(lambda: [DeskSimilarClaim(one, lines_of(claims[one.id])) for one in rows])
