"""Appoint a guardian for a patient who cannot sign, with a second institution's countersignature.

The request is a draft file, which `consilium attestation` also reads. These routes never sign with a managed wallet,
and they accept no draft of another operation.
"""

from __future__ import annotations

import json
from typing import Annotated

import msgspec

from consilium.appkit import Context, Request, Response, managed_session
from consilium.applications.recovery.errors import BAD_REQUEST_FILE, NOT_ENROLLED, PAST_MAJORITY
from consilium.applications.recovery.routes.patients import Id, account_of, require_own_patient, term_limit_ms
from consilium.client import drafts, wait_until_visible
from consilium.contracts.api import day_of, is_quarter_day, representation
from consilium.ledger.api import OPERATION_BODY_BYTES_MAX, Refused, codec

OPERATION = "representation.appoint"


class Appointment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to appoint a guardian for a patient. `until_ms` must be midnight UTC at the start of a calendar
    quarter.
    """

    patient: Id
    guardian: Id
    until_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]


class Review(msgspec.Struct, frozen=True):
    """The contents of a request to appoint a guardian. Names are empty if this institution does not know them."""

    institution: str
    patient: str
    patient_name: str
    guardian: str
    guardian_name: str
    until_ms: int
    is_ours: bool
    is_countersigned: bool


def _read_request_file(context: Context, request: Request) -> tuple[drafts.Draft, representation.Appoint]:
    try:
        draft = drafts.draft_from_json(request.body)
    except Refused as refusal:
        raise BAD_REQUEST_FILE(refusal.detail) from None
    if draft.operation != OPERATION or bytes(draft.chain_id) != context.session.chain_id:
        raise BAD_REQUEST_FILE("the request is for another operation or another network")
    body = codec.decode(draft.body, representation.Appoint, OPERATION_BODY_BYTES_MAX)
    if body.capacity != representation.GUARDIAN:
        raise BAD_REQUEST_FILE("the request does not appoint a guardian")
    return draft, body


def _file_response(draft: drafts.Draft, *patients: bytes) -> Response:
    return Response(json.loads(drafts.draft_to_json(draft)), patients=patients)


async def _require_within_minority(context: Context, body: representation.Appoint) -> None:
    limit_ms = await term_limit_ms(context, body.patient)
    if limit_ms is not None and body.not_after > limit_ms:
        raise PAST_MAJORITY("the term must end by {:04}-{:02}-{:02}".format(*day_of(limit_ms)))


async def draft_request(context: Context, request: Request) -> Response:
    """Create the request file for a guardian's appointment, which a second institution must countersign."""
    appointment: Appointment = request.value
    patient = await require_own_patient(context, appointment.patient)
    guardian = await require_own_patient(context, appointment.guardian)
    account = await account_of(context.session, patient)
    if account.manager != context.session.identity:
        raise Refused("representation.not_the_patient", "only the patient can appoint a guardian now")
    if await managed_session(context, guardian) is not None:
        raise NOT_ENROLLED()
    if not is_quarter_day(appointment.until_ms):
        raise Refused("representation.not_a_quarter_day", str(appointment.until_ms))
    body = representation.Appoint(
        patient, guardian, representation.GUARDIAN, appointment.until_ms, account.changes, None
    )
    await _require_within_minority(context, body)
    return _file_response(drafts.drafted(context.session, OPERATION, body), patient, guardian)


async def review(context: Context, request: Request) -> Response:
    """Return the patient, guardian and end date in a request file, so that staff can review it before they sign."""
    draft, body = _read_request_file(context, request)
    names = await context.names([body.patient, body.representative])
    description = Review(
        institution=context.institution_name(bytes(draft.sender)),
        patient=body.patient.hex(),
        patient_name=names.get(body.patient, ""),
        guardian=body.representative.hex(),
        guardian_name=names.get(body.representative, ""),
        until_ms=body.not_after,
        is_ours=bytes(draft.sender) == context.session.identity,
        is_countersigned=draft.attestation is not None,
    )
    return Response(description, patients=list(names))


async def countersign(context: Context, request: Request) -> Response:
    """Return another institution's request file with this institution's countersignature."""
    draft, body = _read_request_file(context, request)
    if bytes(draft.sender) == context.session.identity:
        raise Refused("attestation.not_independent", "an institution cannot countersign its own request")
    await _require_within_minority(context, body)
    return _file_response(
        drafts.sign_draft(draft, context.session.wallet, context.session.identity), body.patient
    )


async def appoint(context: Context, request: Request) -> Response:
    """Submit the institution's own appointment request, unless the guardian is already appointed on those terms."""
    draft, body = _read_request_file(context, request)
    session = context.session
    representatives = (await account_of(session, body.patient)).representatives
    appointment = (body.representative, body.capacity, body.not_after)
    if all(
        (representative.identity, representative.capacity, representative.not_after) != appointment
        for representative in representatives
    ):
        await _require_within_minority(context, body)
        transaction = await drafts.submit_draft(session, draft)
        await wait_until_visible(session.rpc, height=transaction.height)
    return Response(patients=[body.patient])
