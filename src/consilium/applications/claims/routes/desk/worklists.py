"""The worklists of claims, and the details of one claim."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from consilium.appkit import Context, Request, Response, sensitivity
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
    DeskPreviousPayer,
    DeskSimilarClaim,
    DeskWorklist,
)
from consilium.applications.claims.workflows import duplicates
from consilium.applications.claims.workflows.previous_payers import previous_payers
from consilium.client import in_parts
from consilium.ledger.api import Refused, refused_by_others

ROWS_MAX: Final = 500
"""The maximum number of rows in a worklist."""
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


async def _provider_list(presenter: Presenter, worklist_name: str) -> DeskWorklist:
    claims_context = presenter.office
    claim_ids = await claims_context.book.ids(
        "provider", claims_context.session.identity, SCANNED_CLAIMS_MAX + 1, newest_first=True
    )
    states = await _states(claims_context, claim_ids)
    if worklist_name == "denials":
        denied_ids = [
            claim_id for claim_id, state in states.items() if status_of(state) in ("denied", "failed")
        ]
        approved_ids = [
            claim_id for claim_id, state in states.items() if status_of(state) in ("granted", "paid")
        ]
        selected_ids = denied_ids + await _partly_denied(claims_context, approved_ids[:ROWS_MAX])
    else:
        selected_ids = list(states)
    queue_counts = await claims_context.book.queue_counts()
    return DeskWorklist(
        rows=await presenter.claims(await _load_statuses(claims_context, selected_ids[:ROWS_MAX], states)),
        is_truncated=len(selected_ids) > ROWS_MAX or len(claim_ids) > len(states),
        counts=dict(
            Counter(
                status_of(claim_state)
                for claim_state in states.values()
                if claim_state and claim_state.use == "claim"
            )
        ),
        failures=await _rejected(presenter),
        queued=queue_counts.waiting,
    )


async def _partly_denied(claims_context: ClaimsContext, ids: Sequence[bytes]) -> list[bytes]:
    claims = await claims_context.book.query(lambda tables: [tables.claim(claim_id) for claim_id in ids])
    return [claim.id for claim in claims if claim and claim.reply and objections(claim.reply.reply)]


async def _rejected(presenter: Presenter) -> list[DeskFailure]:
    """Return the claims that were accepted in a file, but that the ledger then rejected."""
    database = presenter.office.book
    rejected_claims = await database.queued(rejected=True, limit=ROWS_MAX)
    covers = await database.query(
        lambda tables: [
            tables.cover(card_code) for card_code in {queued_claim.look for queued_claim in rejected_claims}
        ]
    )
    members = await presenter.members([known_cover for known_cover in covers if known_cover is not None])
    patients_by_card = {cover.view.look: cover.text.person for cover in covers if cover is not None}
    rejected_claims = await sensitivity.readable(
        presenter.context,
        rejected_claims,
        lambda claim: patients_by_card.get(claim.look),
        lambda claim: sensitivity.categories_of(claim.document),
        "Claim",
    )
    return [
        DeskFailure(
            queued_claim.control,
            queued_claim.number,
            queued_claim.patient,
            _error_text(refused_by_others(*queued_claim.error)),
        )
        for queued_claim in rejected_claims
        if queued_claim.error and queued_claim.look in members
    ]


async def _payer_list(presenter: Presenter, worklist_name: str) -> DeskWorklist:
    claims_context = presenter.office
    claim_ids = await claims_context.book.open_ids(
        "payer", claims_context.session.identity, SCANNED_CLAIMS_MAX + 1
    )
    states = await _states(claims_context, claim_ids)
    undecided_states = {
        claim_id: state for claim_id, state in states.items() if state and status_of(state) in _WAITING
    }
    selected_ids = [
        claim_id
        for claim_id, state in undecided_states.items()
        if (state.use != "claim") == (worklist_name == "authorisations")
    ]
    selected_ids.sort(
        key=lambda claim_id: undecided_states[claim_id].appealed or undecided_states[claim_id].answer_by
    )
    if (
        worklist_name == "duplicates"
    ):  # Adjudication has already pended some of them, and those must not be cut off.
        selected_ids.sort(key=lambda claim_id: undecided_states[claim_id].state != "pended")
    statuses = await _load_statuses(claims_context, selected_ids[:ROWS_MAX], states)
    suspicions = await in_parts(statuses, lambda status: _suspicion(claims_context, status))
    hold_reasons_by_id = {
        status.claim.id.hex(): reason.name
        for status, reason in zip(statuses, suspicions, strict=True)
        if reason
    }
    statuses = [
        status
        for status in statuses
        if (status.claim.id.hex() in hold_reasons_by_id) == (worklist_name == "duplicates")
    ]
    rows = [
        replace(row, reasons=[hold_reasons_by_id[row.id]]) if row.id in hold_reasons_by_id else row
        for row in await presenter.claims(statuses)
    ]
    read_errors = list((await claims_context.book.unread()).items())[:ROWS_MAX]
    payment_claims = [claim_state for claim_state in undecided_states.values() if claim_state.use == "claim"]
    return DeskWorklist(
        rows=rows,
        is_truncated=len(selected_ids) > ROWS_MAX or len(claim_ids) > len(states),
        counts={
            "claims": len(payment_claims) - len(hold_reasons_by_id),
            "duplicates": len(hold_reasons_by_id),
            "authorisations": len(undecided_states) - len(payment_claims),
        },
        failures=[
            DeskFailure(claim_id.hex(), claim_id.hex(), "", _error_text(error))
            for claim_id, error in read_errors
        ],
    )


def _error_text(error: Refused) -> str:
    return f"{error.entry.cause} ({error.detail})" if error.detail else error.entry.cause


async def _states(claims_context: ClaimsContext, claim_ids: Sequence[bytes]) -> dict[bytes, Claim | None]:
    scanned_ids = claim_ids[:SCANNED_CLAIMS_MAX]
    return dict(
        zip(
            scanned_ids,
            await client.look(claims_context.session, scanned_ids) if scanned_ids else [],
            strict=True,
        )
    )


async def _load_statuses(
    claims_context: ClaimsContext, ids: Sequence[bytes], states: Mapping[bytes, Claim | None]
) -> list[ClaimStatus]:
    claims = await claims_context.book.query(lambda tables: [tables.claim(claim_id) for claim_id in ids])
    return [ClaimStatus(claim, states[claim.id]) for claim in claims if claim is not None]


async def _suspicion(claims_context: ClaimsContext, status: ClaimStatus) -> Reason | None:
    if status.state is None:
        return None
    return await duplicates.suspicion(claims_context.session, claims_context.book, status.claim, status.state)


class SideQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Selects whether the institution acts as the provider or the payer of a claim, a coverage or a payment."""

    side: Side = "provider"


async def claim_detail(context: Context, request: Request) -> Response:
    """Return one claim by its id or number. Its payer also gets the plan's decision and any similar claims."""
    presenter = await Presenter.of(context)
    claims_context, is_payer = presenter.office, request.parameters.side == "payer"
    claim = await claims_context.claim(request.path["id"])
    status = await claims_context.load_status(claim)
    rows = await presenter.claims([status])
    if not rows or claims_context.session.identity != (claim.payer if is_payer else claim.provider):
        raise UNKNOWN_CLAIM(repr(request.path["id"]))
    is_deciding = is_payer and status.waits
    bill, reply = claim.text.bill, None if claim.reply is None else claim.reply.reply
    authorisation_numbers = [
        number for insurance in bill.insurance if insurance.is_this for number in insurance.authorisations
    ]
    detail = DeskClaimDetail(
        claim=rows[0],
        lines=await asyncio.to_thread(lines_of, claim),
        diagnoses=await asyncio.to_thread(diagnoses_of, bill),
        notes=[] if reply is None else list(reply.reasons),
        authorisation=reply.number
        if reply is not None and reply.outcome == "granted" and reply.number
        else ", ".join(authorisation_numbers),
        appeal=await claims_context.appeal(status) or "",
        is_suspected_duplicate=is_deciding and await _suspicion(claims_context, status) is not None,
        proposal=await _proposal(claims_context, claim) if is_deciding else None,
        similar=await _similar(presenter, status) if is_deciding else [],
        previous_payers=[
            DeskPreviousPayer(*payer) for payer in await asyncio.to_thread(previous_payers, claim.text)
        ],
        patient_payments=[]
        if is_payer
        else await claims_context.book.query(lambda tables: tables.patient_payments.of_claim(claim)),
    )
    return presenter.response(detail)


async def _proposal(claims_context: ClaimsContext, claim: KnownClaim) -> DeskDecision | None:
    """Return the plan's decision, or None if the coverage has no published plan."""
    try:
        reply = await claims_context.paying.decide(claim, reviewed=True, is_distinct=True)
    except Refused as error:
        if error.code != "claims.no_plan":
            raise
        return None
    reasons = dict.fromkeys([*reply.reasons, *(reason for line in reply.lines for reason in line.reasons)])
    return DeskDecision(reply.outcome, reply.paid, share_of(claim.text.bill, reply), list(reasons))


async def _similar(presenter: Presenter, status: ClaimStatus) -> list[DeskSimilarClaim]:
    claims_by_id = {claim.id.hex(): claim for claim in await presenter.office.similar(status)}
    rows = await presenter.claims(
        await presenter.office.load_statuses([claim.id for claim in claims_by_id.values()])
    )
    return await asyncio.to_thread(
        lambda: [DeskSimilarClaim(row, lines_of(claims_by_id[row.id])) for row in rows]
    )
