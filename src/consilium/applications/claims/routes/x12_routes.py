"""The X12 routes: one endpoint that answers interchanges, the 837 and 835 downloads, and the queue of large files."""

from __future__ import annotations

import asyncio
import hashlib
from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from consilium.appkit import (
    Context,
    ItemId,
    Job,
    JobContext,
    JobItems,
    Request,
    Response,
    Route,
    RouteError,
    sensitivity,
)
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.queries import find_payment
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.errors import (
    NO_ANSWER,
    NOT_BILLABLE,
    NOT_PERMITTED,
    UNKNOWN_CARD,
    UNKNOWN_CLAIM,
)
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.x12_names import control_number
from consilium.applications.claims.routes.access import ADJUDICATE, BILL, PAY, READ
from consilium.applications.claims.routes.claim_views import claim_for, only_visible
from consilium.applications.claims.routes.edi import claims_out, interchanges, values
from consilium.applications.claims.routes.edi.claim_documents import TYPES, KeptClaim
from consilium.applications.claims.routes.edi.claims_out import ReceivedClaim
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.routes.edi.parties import Directory
from consilium.applications.claims.routes.edi.remittances_out import SettledClaim, Transfer, remittance_advice
from consilium.applications.claims.routes.fhir_answers import reporting_notes
from consilium.applications.claims.routes.service import office_of, patients_of, service_of
from consilium.applications.claims.workflows.billing import called
from consilium.applications.claims.workflows.members import is_final
from consilium.applications.claims.workflows.payer_match import institution_names
from consilium.formats import strict
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.applications.claims.database.tables import ClaimsTables
    from consilium.database import DatabaseTransaction

X12: Final = "application/edi-x12"
ID_CHARS_MAX: Final = 15
"""The length of a sender's or a receiver's id in an interchange."""
QUEUE_INTERVAL_S: Final = 2.0
_NEEDS: Final = {
    **dict.fromkeys(("837P", "837I", "837D", "270", "278"), (BILL,)),
    "276": (READ,),
    "835": (ADJUDICATE, PAY),
}
"""The permissions that each kind of transaction needs."""


class ClaimSelection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Selects a page of the claims that await this payer's decision or, if `voided` is set, of the voided claims."""

    voided: bool = False
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=5000)] = 1000


class RejectedClaim(msgspec.Struct, frozen=True):
    """A claim that could not be submitted. `control` is its number in the 277CA."""

    control: str
    number: str
    patient: str
    code: str
    detail: str


class QueueStatus(msgspec.Struct, frozen=True):
    """The number of queued claims, the number that the ledger rejected, and the oldest rejections."""

    waiting: int
    rejected: int
    rejections: list[RejectedClaim]


@reporting_notes
async def receive(context: Context, request: Request) -> Response:
    """Process the X12 interchanges in the request body, and return their acknowledgments and responses."""
    parsed_interchanges = await asyncio.to_thread(x12.read, request.body)
    for transaction in (
        transaction for interchange in parsed_interchanges for transaction in interchange.accepted()
    ):
        _require_allowed(context, transaction)
    directory = Directory(context.settings, await institution_names(context.session))
    exchange = Exchange(await service_of(context), context.visible, set(), directory, context)
    try:
        response_body = await interchanges.answer_file(exchange, parsed_interchanges)
    except Refused as refusal:
        if not is_final(refusal):
            raise
        raise RouteError(refusal, 422) from None
    return Response(response_body, patients=sorted(exchange.disclosed))


@reporting_notes
async def waiting_claims(context: Context, request: Request) -> Response:
    """Return the undecided or the voided claims as 837 files.

    A claim that X12 cannot express is omitted and named in the response's notes header.
    """
    office, page = await office_of(context), request.parameters
    query_ids = office.book.ids if page.voided else office.book.open_ids
    statuses = await office.load_statuses(await query_ids("payer", office.session.identity))
    selected_claims = [status for status in statuses if (_is_voided(status) if page.voided else status.waits)]
    payment_claims = [status for status in selected_claims if status.claim.text.bill.use == "claim"]
    visible_claims, patients = await only_visible(
        context, office, payment_claims[page.offset : page.offset + page.limit]
    )
    body, omitted_claims = await _write_claims(context, office, visible_claims)
    for claim, refusal in omitted_claims:
        strict.note(f"Omitted the claim {claim.id.hex()}: {refusal.words}")
    headers = {"Consilium-Waiting": str(len(payment_claims)), "Consilium-Omitted": str(len(omitted_claims))}
    return Response(body or None, 200 if body else 204, headers=headers, patients=patients)


async def one_claim(context: Context, request: Request) -> Response:
    """Write one claim as an 837."""
    office = await office_of(context)
    claim = await claim_for(context, office, request.path["id"])
    if claim.text.bill.use != "claim":
        raise NOT_BILLABLE(f"{called(claim)} is a prior authorisation, and not a claim for payment")
    body, omitted_claims = await _write_claims(context, office, await office.load_statuses([claim.id]))
    if omitted_claims:
        raise omitted_claims[0][1]
    return Response(body, patients=list((await patients_of(office, [claim])).values()))


async def payment_advice(context: Context, request: Request) -> Response:
    """Write a payment as an 835. If the caller may not see a claim, the 835 omits that claim but still
    includes its amount in the total.
    """
    office = await office_of(context)
    payment = await find_payment(office, request.path["id"])
    remittance = payment.text.remittance
    statuses_by_id = {status.claim.id: status for status in await office.load_statuses(payment.claims)}
    visible_claims, patients = await only_visible(context, office, list(statuses_by_id.values()))
    visible_ids, settled_claims = {status.claim.id for status in visible_claims}, []
    for claim_id, payment_line in zip(payment.claims, remittance.parts, strict=False):
        if claim_id in visible_ids:
            cover = await office.book.cover(statuses_by_id[claim_id].claim.look)
            settled_claims.append(
                SettledClaim(
                    statuses_by_id[claim_id].claim,
                    cover and cover.text.cover,
                    payment_line.amount,
                    payment_line.amount < 0,
                )
            )
    payment_number = next(iter(values.bare(remittance.names)), payment.id.hex())
    day = remittance.day or office.today
    transfer = Transfer(
        payment_number, payment.payer, payment.provider, day, remittance.currency, remittance.total
    )
    return Response(await _write_advice(context, office, transfer, settled_claims), patients=patients)


async def denial_advice(context: Context, request: Request) -> Response:
    """Write the denial of a claim as an 835 without a payment."""
    office = await office_of(context)
    claim = await claim_for(context, office, request.path["id"])
    reply, bill = None if claim.reply is None else claim.reply.reply, claim.text.bill
    if reply is None or reply.outcome not in ("denied", "failed") or bill.use != "claim":
        raise NO_ANSWER(
            f"{called(claim)} is not a denied claim; an approved claim is in the 835 of its payment"
        )
    cover, day = await office.book.cover(claim.look), reply.written or office.today
    transfer = Transfer(claim.id.hex(), claim.payer, claim.provider, day, bill.currency, 0)
    body = await _write_advice(
        context, office, transfer, [SettledClaim(claim, cover and cover.text.cover, 0)]
    )
    return Response(body, patients=[] if cover is None else [cover.text.person])


async def queue_status(context: Context, request: Request) -> Response:
    """Report the progress of the queue, and its rejected claims."""
    office = await office_of(context)
    counts, rejected_claims = await office.book.queue_counts(), await office.book.queued(rejected=True)
    covers_by_card = await office.book.query(
        lambda tables: {claim.look: tables.cover(claim.look) for claim in rejected_claims}
    )
    patient_ids_by_card = {
        card_code: cover.text.person for card_code, cover in covers_by_card.items() if cover is not None
    }
    readable_claims = await sensitivity.readable(
        context,
        [claim for claim in rejected_claims if claim.look in patient_ids_by_card],
        lambda claim: patient_ids_by_card[claim.look],
        lambda claim: sensitivity.categories_of(claim.document),
        "Claim",
    )
    rejections = [
        RejectedClaim(claim.control, claim.number, claim.patient, *claim.error)
        for claim in readable_claims
        if claim.error is not None
    ]
    patients = sorted({patient_ids_by_card[claim.look] for claim in readable_claims})
    return Response(QueueStatus(*counts, rejections), patients=patients)


async def dismiss(context: Context, request: Request) -> None:
    """Delete a rejected claim from the queue."""

    def remove(tables: ClaimsTables) -> bool:
        queued_claim = tables.queue.get(request.path["control"])
        if queued_claim is not None and queued_claim.error is not None:
            tables.queue.remove(queued_claim.control)
        return queued_claim is None or queued_claim.error is not None

    if not await (await office_of(context)).book.change(remove):
        raise UNKNOWN_CLAIM("the claim is waiting for the ledger, and has not been rejected")


def _has_queued_claim(transaction: DatabaseTransaction, _now_ms: int) -> bool:
    """Return whether a claim waits. The ledger's events can wait, because each request also fetches them."""
    from consilium.applications.claims.database.tables import ClaimsTables

    return bool(ClaimsTables(transaction).queue.oldest(rejected=False, limit=1))


async def submit_queue(context: JobContext) -> None:
    """Fetch new events from the ledger, and submit the queued claims."""
    service, job_items = await service_of(context), JobItems(context, "claims.queue")
    read_bugs = service.read_bugs

    async def report_bug(object_id: bytes) -> None:
        raise read_bugs[object_id]  # Each synchronisation has already tried it again.

    await job_items.part("reading").for_each(read_bugs, report_bug, ItemId)
    while not service.large_file.locked() and await service.submit_queued(job_items=job_items):
        await service.synchronise()


def _require_allowed(context: Context, transaction: x12.Transaction) -> None:
    body = transaction.body
    is_response = isinstance(body, x12.Review) and body.direction == "response"
    if transaction.kind not in _NEEDS or is_response:
        detail = (
            f"ST01: a {transaction.kind} response is not accepted; send an 837, 835, 270, 276 or 278 request"
        )
        raise RouteError(NOT_BILLABLE(detail), 422, field="ST01")
    if missing_permissions := [
        permission for permission in _NEEDS[transaction.kind] if permission not in context.caller.permissions
    ]:
        detail = f"a {transaction.kind} needs the permission claims.{missing_permissions[0]}"
        raise NOT_PERMITTED(detail)


def _is_voided(status: ClaimStatus) -> bool:
    return status.state is not None and status.state.state == "voided"


async def _write_claims(
    context: Context, office: ClaimsContext, statuses: Sequence[ClaimStatus]
) -> tuple[bytes, list[tuple[KnownClaim, Refused]]]:
    """Return one interchange for each kind of claim, and the claims that cannot be written."""
    directory = Directory(context.settings, await institution_names(office.session))
    claims = [status.claim for status in statuses]
    received_claims = await office.book.query(
        lambda tables: [_received(tables, status) for status in statuses]
    )
    claims_by_kind: defaultdict[x12.Kind, list[tuple[KnownClaim, KeptClaim]]] = defaultdict(list)
    omitted_claims: list[tuple[KnownClaim, Refused]] = []
    claim_keys = [status.claim.id + (b"void" if _is_voided(status) else b"") for status in statuses]
    first_control_number, now = await _stamp(context, b"837", claim_keys, len(TYPES))

    def write(kind: x12.Kind, x12_claims: Sequence[KeptClaim], control_number: int) -> bytes:
        batch = claims_out.claim_batch(x12_claims, claims[0].payer, directory, str(control_number), now)
        receiver_id = batch.receiver.id[:ID_CHARS_MAX]
        return x12.write(
            kind, [batch], x12.Envelope(sender=receiver_id, receiver=receiver_id, control=control_number), now
        )

    def write_all() -> bytes:
        for received_claim in received_claims:
            try:
                x12_claim = claims_out.as_x12(received_claim, directory)
                write(x12_claim.kind, [x12_claim], first_control_number)
                claims_by_kind[x12_claim.kind].append((received_claim.claim, x12_claim))
            except Refused as refusal:
                omitted_claims.append((received_claim.claim, refusal))
        return b"".join(
            write(kind, [x12_claim for _, x12_claim in claim_pairs], number)
            for number, (kind, claim_pairs) in enumerate(claims_by_kind.items(), first_control_number)
        )

    return await asyncio.to_thread(write_all), omitted_claims


def _received(tables: ClaimsTables, status: ClaimStatus) -> ReceivedClaim:
    claim = status.claim
    cover, related = tables.cover(claim.look), claim.text.bill.related
    if cover is None:
        raise UNKNOWN_CARD(f"the card for claim {claim.id.hex()}")
    earlier_claims = [] if related is None else tables.claims(related.claim, "claim", claim.provider)
    replaced_number = (
        control_number(earlier_claims[-1].text.bill, earlier_claims[-1].id) if earlier_claims else ""
    )
    return ReceivedClaim(claim, cover.text.cover, replaced_number, _is_voided(status))


async def _write_advice(
    context: Context, office: ClaimsContext, transfer: Transfer, claims: Sequence[SettledClaim]
) -> bytes:
    directory = Directory(context.settings, await institution_names(office.session))
    interchange_number, now = await _stamp(
        context, b"835", [transfer.number.encode(), *(settled_claim.claim.id for settled_claim in claims)], 1
    )

    def write() -> bytes:
        advice = remittance_advice(transfer, claims, directory)
        sender, receiver = advice.trace.originator[1:], advice.payee.id
        envelope = x12.Envelope(
            sender=sender, sender_type="30", receiver=receiver, control=interchange_number
        )
        return x12.write("835", [advice], envelope, now)

    return await asyncio.to_thread(write)


async def _stamp(
    context: Context, transaction_type: bytes, subject_ids: Sequence[bytes], count: int
) -> tuple[int, datetime]:
    exchange = Exchange(await service_of(context), context.visible, set(), context=context)
    return await exchange.stamp(hashlib.sha256(b"".join((transaction_type, *subject_ids))).digest(), count)


JOBS: Final = (Job("queue", QUEUE_INTERVAL_S, submit_queue, _has_queued_claim),)
ROUTES: Final = (
    Route(
        "POST",
        "x12",
        receive,
        (READ, BILL, ADJUDICATE, PAY),
        "Send an 837, 835, 270, 276 or 278, and receive its acknowledgments or its response.",
        accepts=("*/*",),
        produces=X12,
        bytes_max=x12.FILE_BYTES_MAX,
        timeout_s=600,
    ),
    Route(
        "GET",
        "x12/837",
        waiting_claims,
        READ,
        "Download the claims that await your decision, or the voided ones, as 837s.",
        query=ClaimSelection,
        produces=X12,
        timeout_s=300,
    ),
    Route("GET", "claims/{id}/837", one_claim, READ, "Download a claim as an 837.", produces=X12),
    Route("GET", "claims/{id}/835", denial_advice, READ, "Download a denial as an 835.", produces=X12),
    Route("GET", "payments/{id}/835", payment_advice, READ, "Download a payment as an 835.", produces=X12),
    Route(
        "GET",
        "queue",
        queue_status,
        (READ, BILL),
        "Follow the queue of accepted X12 claims.",
        returns=QueueStatus,
    ),
    Route("DELETE", "queue/{control}", dismiss, BILL, "Dismiss a rejected claim from the queue.", status=204),
)
