"""Portal routes for the staff workspace.

POST   /staff/declarations               start an emergency declaration and get its code
GET    /staff/declarations/CODE          get the declaration to co-sign; needs only the code
POST   /staff/declarations/CODE          add the co-signature
GET    /staff/unfinished[/ABOUT]         list or read your drafts
POST   /staff/unfinished/ABOUT           save a draft
DELETE /staff/unfinished/ABOUT?after=N   delete version N of a draft
GET    /staff/patients                   list your patients in this shift
POST   /staff/patients                   add a patient to that list, and get the time of your last visit
GET    /staff/handovers                  list handovers sent and received
POST   /staff/handovers                  send a handover
POST   /staff/handovers/ID/confirmed     confirm a handover
GET    /staff/people                     list your colleagues
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import Meta

from consilium.appkit.policy.operations import OperationClass
from consilium.client.session import Session
from consilium.database import Database
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.staff import declarations, draft_texts, handovers, patients
from consilium.gateway.workflows.staff.declarations import Declarations
from consilium.gateway.workflows.staff.draft_store import DraftStore
from consilium.gateway.workflows.staff.draft_texts import DraftTexts
from consilium.gateway.workflows.staff.handovers import Handover, Handovers, Line
from consilium.gateway.workflows.staff.patients import Attended, Patients
from consilium.ledger.errors import Refused
from consilium.runtime.rate_limit import RateLimiter

ROOT: Final = "/staff"
CODES_PER_MINUTE_MAX: Final = 6_000
"""The rate limit per IP address.

A whole hospital may share one proxy, and each waiting page polls once a second. At this rate, the chance of
guessing one of the 28⁸ codes in ten minutes is one in six million.
"""
VERSION_DIGITS_MAX: Final = 15
WITHHELD_MESSAGE: Final = "You may not read this patient's records. Another colleague must take over."

People = Callable[[], Iterable[tuple[bytes, str]]]
"""A blocking callback that returns each staff member's id and name."""


class SaveDraftRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to save a draft. `after` is the version that the writer last saw."""

    text: Annotated[str, Meta(max_length=draft_texts.TEXT_BYTES_MAX)]
    after: Annotated[int, Meta(ge=0)]


class StaffWorkspace:
    """Handles the staff workspace's requests. The constructor blocks."""

    def __init__(
        self, token_resolver: TokenResolver, institution: Session, database: Database, list_staff: People
    ) -> None:
        self._token_resolver = token_resolver
        self._list_staff = list_staff
        self._database = database
        self._clock_ms: Callable[[], int] = lambda: institution.clock_ms
        self._limiter = RateLimiter(CODES_PER_MINUTE_MAX, name="declaration codes", clock_ms=self._clock_ms)
        self._declarations = Declarations(
            database, institution.chain_id, institution.identity, self._clock_ms
        )
        self._draft_texts = DraftTexts(DraftStore(database, draft_texts.KIND, draft_texts.LIMITS))
        self._handovers = Handovers(database)
        self._patients = Patients(DraftStore(database, patients.KIND, patients.LIMITS))

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        declaration_path, draft_path = (
            f"{ROOT}/declarations/{{code}}",
            f"{ROOT}/unfinished/{{about:[0-9a-z-]{{1,40}}}}",
        )
        return [
            web.post(f"{ROOT}/declarations", self._declare),
            web.get(declaration_path, self._get_declaration),
            web.post(declaration_path, self._sign),
            web.get(f"{ROOT}/unfinished", self._list_drafts),
            web.get(draft_path, self._get_draft),
            web.post(draft_path, self._save_draft),
            web.delete(draft_path, self._delete_draft),
            web.get(f"{ROOT}/patients", self._list_patients),
            web.post(f"{ROOT}/patients", self._add_patient),
            web.get(f"{ROOT}/handovers", self._list_handovers),
            web.post(f"{ROOT}/handovers", self._send_handover),
            web.post(f"{ROOT}/handovers/{{id:[0-9a-f]{{32}}}}/confirmed", self._confirm),
            web.get(f"{ROOT}/people", self._colleagues),
        ]

    # --- emergencies ---

    async def _declare(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        body = await read_value(request, declarations.DeclarationRequest)
        code, declaration = await self._database.run(
            self._declarations.begin, requester.session.identity, requester.name, body
        )
        return private_json_response({"code": code, "until_ms": declaration.until_ms}, 201)

    async def _get_declaration(self, request: web.Request) -> web.Response:
        self._enforce_rate_limit(request)
        return private_json_response(
            await self._database.query(self._declarations.find, request.match_info["code"])
        )

    async def _sign(self, request: web.Request) -> web.Response:
        self._enforce_rate_limit(request)
        co_signature = await read_value(request, declarations.Second)
        await self._database.run(self._declarations.sign, request.match_info["code"], co_signature)
        return private_json_response({}, 201)

    def _enforce_rate_limit(self, request: web.Request) -> None:
        if wait_s := math.ceil(self._limiter.take(request.remote)):
            raise Refused("gateway.too_often", f"try again in {wait_s} s")

    # --- drafts -------------------------------------------------------------------------------------------------------

    async def _list_drafts(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        return private_json_response(
            await self._database.query(self._draft_texts.of, requester.session.identity)
        )

    async def _get_draft(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        subject = request.match_info["about"]
        return private_json_response(
            await self._database.query(self._draft_texts.find, requester.session.identity, subject)
        )

    async def _save_draft(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        body, subject = await read_value(request, SaveDraftRequest), request.match_info["about"]
        save, practitioner = self._draft_texts.keep, requester.session.identity
        return private_json_response(
            await self._database.run(save, practitioner, subject, body.text, body.after, self._clock_ms())
        )

    async def _delete_draft(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        subject, version_text = request.match_info["about"], request.query.get("after", "")
        if not (
            version_text.isascii() and version_text.isdigit() and len(version_text) <= VERSION_DIGITS_MAX
        ):
            raise Refused(
                "gateway.bad_request", "after: expected the version that you last saw, or 0 for none"
            )
        await self._database.run(
            self._draft_texts.drop, requester.session.identity, subject, int(version_text)
        )
        return private_json_response({})

    # --- handovers ----------------------------------------------------------------------------------------------------

    async def _list_patients(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        return private_json_response(
            await self._database.query(self._patients.of, requester.session.identity)
        )

    async def _add_patient(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        patient = await read_value(request, Attended)
        await self._database.run(self._patients.attend, requester.session.identity, patient)
        last_visit_ms = await self._database.run(
            patients.record_visit, self._database, requester.session.identity, patient.id, self._clock_ms()
        )
        return private_json_response({"last_visit_ms": last_visit_ms}, 201)

    async def _list_handovers(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        stored_handovers = await self._database.query(self._handovers.of, requester.session.identity)
        return private_json_response(await _redact_handovers(request, requester, stored_handovers))

    async def _send_handover(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        body = await read_value(request, handovers.HandoverRequest)
        staff_members = await self._database.query(self._list_staff)
        if body.to == requester.session.identity.hex() or body.to not in {
            colleague_id.hex() for colleague_id, _ in staff_members
        }:
            raise Refused("gateway.bad_request", "to: expected a colleague at this institution")
        save_handover = self._handovers.give
        return private_json_response(
            await self._database.run(save_handover, requester.session.identity, body, self._clock_ms()), 201
        )

    async def _confirm(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        recipient, handover_id = requester.session.identity, request.match_info["id"]
        stored_handover = await self._database.run(
            self._handovers.confirm, recipient, handover_id, self._clock_ms()
        )
        (confirmed_handover,) = await _redact_handovers(request, requester, [stored_handover])
        await self._database.run(self._take_over, recipient, confirmed_handover)
        return private_json_response(confirmed_handover)

    def _take_over(self, recipient: bytes, handover: Handover) -> None:
        """Add a handover's patients to the recipient's list."""
        try:
            for note in handover.lines:
                self._patients.attend(recipient, Attended(note.patient, note.name))
        except Refused as refusal:
            if refusal.code != "staffroom.full":  # A full patient list must not block the handover.
                raise

    async def _colleagues(self, request: web.Request) -> web.Response:
        requester = await self._person(request)
        names_by_id = dict(await self._database.query(self._list_staff))
        staff_members = [{"id": staff_id.hex(), "name": name} for staff_id, name in names_by_id.items()]
        return private_json_response(
            [member for member in staff_members if member["id"] != requester.session.identity.hex()]
        )

    async def _person(self, request: web.Request) -> FhirRequester:
        return await person(request, self._token_resolver)


async def _redact_handovers(
    request: web.Request, requester: FhirRequester, stored_handovers: list[Handover]
) -> list[Handover]:
    """Replace each handover note that the requester may not read with a message that says it is withheld.

    Dropping the note would hide the fact that no clinician has taken over the patient.
    """
    patient_ids = {bytes.fromhex(note.patient) for handover in stored_handovers for note in handover.lines}
    gate = request.app[GATE]
    is_barred = not requester.access.allows(OperationClass.HANDOVER)
    hidden_ids = {
        patient_id.hex()
        for patient_id in (patient_ids if is_barred else await gate.hidden_patients(requester, patient_ids))
    }
    request_facts.report_access(
        source="handover",
        read=[patient_id for patient_id in patient_ids if patient_id.hex() not in hidden_ids],
    )
    return [
        msgspec.structs.replace(
            handover,
            lines=[
                Line(note.patient, "", WITHHELD_MESSAGE) if note.patient in hidden_ids else note
                for note in handover.lines
            ],
        )
        for handover in stored_handovers
    ]


async def person(request: web.Request, token_resolver: TokenResolver) -> FhirRequester:
    """Authenticate a staff member.

    Raises:
        Refused: `gateway.unauthorised`, or `gateway.denied` for a backend service or a single-patient token.
    """
    requester = await authenticate_request(request, token_resolver)
    if requester.automated or requester.patient is not None:
        raise Refused("gateway.denied")
    return requester
