"""Portal routes for the staff workspace.

POST   /staff/declarations               start an emergency declaration and get its code
GET    /staff/declarations/CODE          get the declaration to co-sign; needs only the code
POST   /staff/declarations/CODE          add the co-signature
GET    /staff/unfinished[/ABOUT]         list or read your drafts
POST   /staff/unfinished/ABOUT           save a draft
DELETE /staff/unfinished/ABOUT?after=N   delete version N of a draft
GET    /staff/patients                   list your patients in this shift
POST   /staff/patients                   add a patient to that list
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

from consilium.client.session import Session
from consilium.database import Database
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.rest.enforcement import GATE
from consilium.gateway.rest.values import private_json_response, read_value
from consilium.gateway.staff import declarations, draft_texts, handovers, patients
from consilium.gateway.staff.declarations import Declarations
from consilium.gateway.staff.draft_store import DraftStore
from consilium.gateway.staff.draft_texts import DraftTexts
from consilium.gateway.staff.handovers import Handover, Handovers, Line
from consilium.gateway.staff.patients import Attended, Patients
from consilium.ledger.errors import Refused
from consilium.runtime.rate_limit import RateLimiter

ROOT: Final = "/staff"
CODES_PER_MINUTE_MAX: Final = 6_000
"""The rate limit per IP address.

A whole hospital may share one proxy, and each waiting page polls once a second. At this rate, the chance of
guessing one of the 28⁸ codes in ten minutes is one in six million.
"""
VERSION_DIGITS_MAX: Final = 15
WITHHELD: Final = "You may not read this patient's records. Another colleague must take over."

People = Callable[[], Iterable[tuple[bytes, str]]]
"""Returns each staff member's id and name. It blocks."""


class Kept(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to save a draft. `after` is the version that the writer last saw."""

    text: Annotated[str, Meta(max_length=draft_texts.TEXT_BYTES_MAX)]
    after: Annotated[int, Meta(ge=0)]


class StaffWorkspace:
    """Handles the staff workspace's requests. The constructor blocks."""

    def __init__(
        self, askers: TokenResolver, institution: Session, database: Database, people: People
    ) -> None:
        self._askers = askers
        self._people = people
        self._database = database
        self._clock_ms: Callable[[], int] = lambda: institution.clock_ms
        self._limiter = RateLimiter(CODES_PER_MINUTE_MAX, clock_ms=self._clock_ms)
        self._declarations = Declarations(
            database, institution.chain_id, institution.identity, self._clock_ms
        )
        self._unfinished = DraftTexts(DraftStore(database, draft_texts.KIND, draft_texts.LIMITS))
        self._handovers = Handovers(database)
        self._patients = Patients(DraftStore(database, patients.KIND, patients.LIMITS))

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        code, about = f"{ROOT}/declarations/{{code}}", f"{ROOT}/unfinished/{{about:[0-9a-z-]{{1,40}}}}"
        return [
            web.post(f"{ROOT}/declarations", self._declare),
            web.get(code, self._waiting),
            web.post(code, self._sign),
            web.get(f"{ROOT}/unfinished", self._all_unfinished),
            web.get(about, self._find),
            web.post(about, self._keep),
            web.delete(about, self._drop),
            web.get(f"{ROOT}/patients", self._attended),
            web.post(f"{ROOT}/patients", self._attend),
            web.get(f"{ROOT}/handovers", self._given),
            web.post(f"{ROOT}/handovers", self._give),
            web.post(f"{ROOT}/handovers/{{id:[0-9a-f]{{32}}}}/confirmed", self._confirm),
            web.get(f"{ROOT}/people", self._colleagues),
        ]

    # --- emergencies ---

    async def _declare(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        asked = await read_value(request, declarations.Asked)
        code, made = await self._database.run(
            self._declarations.begin, asker.session.identity, asker.name, asked
        )
        return private_json_response({"code": code, "until_ms": made.until_ms}, 201)

    async def _waiting(self, request: web.Request) -> web.Response:
        self._require_pace(request)
        return private_json_response(
            await self._database.query(self._declarations.find, request.match_info["code"])
        )

    async def _sign(self, request: web.Request) -> web.Response:
        self._require_pace(request)
        second = await read_value(request, declarations.Second)
        await self._database.run(self._declarations.sign, request.match_info["code"], second)
        return private_json_response({}, 201)

    def _require_pace(self, request: web.Request) -> None:
        if wait_s := math.ceil(self._limiter.take(request.remote)):
            raise Refused("gateway.too_often", f"try again in {wait_s} s")

    # --- drafts -------------------------------------------------------------------------------------------------------

    async def _all_unfinished(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        return private_json_response(await self._database.query(self._unfinished.of, asker.session.identity))

    async def _find(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        about = request.match_info["about"]
        return private_json_response(
            await self._database.query(self._unfinished.find, asker.session.identity, about)
        )

    async def _keep(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        asked, about = await read_value(request, Kept), request.match_info["about"]
        keep, who = self._unfinished.keep, asker.session.identity
        return private_json_response(
            await self._database.run(keep, who, about, asked.text, asked.after, self._clock_ms())
        )

    async def _drop(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        about, after = request.match_info["about"], request.query.get("after", "")
        if not (after.isascii() and after.isdigit() and len(after) <= VERSION_DIGITS_MAX):
            raise Refused(
                "gateway.bad_request", "after: expected the version that you last saw, or 0 for none"
            )
        await self._database.run(self._unfinished.drop, asker.session.identity, about, int(after))
        return private_json_response({})

    # --- handovers ----------------------------------------------------------------------------------------------------

    async def _attended(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        return private_json_response(await self._database.query(self._patients.of, asker.session.identity))

    async def _attend(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        patient = await read_value(request, Attended)
        await self._database.run(self._patients.attend, asker.session.identity, patient)
        return private_json_response({}, 201)

    async def _given(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        found = await self._database.query(self._handovers.of, asker.session.identity)
        return private_json_response(await _released(request, asker, found))

    async def _give(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        asked = await read_value(request, handovers.Asked)
        people = await self._database.query(self._people)
        if asked.to == asker.session.identity.hex() or asked.to not in {who.hex() for who, _ in people}:
            raise Refused("gateway.bad_request", "to: expected a colleague at this institution")
        give = self._handovers.give
        return private_json_response(
            await self._database.run(give, asker.session.identity, asked, self._clock_ms()), 201
        )

    async def _confirm(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        taker, identifier = asker.session.identity, request.match_info["id"]
        stored = await self._database.run(self._handovers.confirm, taker, identifier, self._clock_ms())
        (confirmed,) = await _released(request, asker, [stored])
        await self._database.run(self._take_over, taker, confirmed)
        return private_json_response(confirmed)

    def _take_over(self, taker: bytes, confirmed: Handover) -> None:
        """Add a handover's patients to the recipient's list."""
        try:
            for line in confirmed.lines:
                self._patients.attend(taker, Attended(line.patient, line.name))
        except Refused as refusal:
            if refusal.code != "staffroom.full":  # A full patient list must not block the handover.
                raise

    async def _colleagues(self, request: web.Request) -> web.Response:
        asker = await self._person(request)
        found = dict(await self._database.query(self._people))
        others = [{"id": who.hex(), "name": name} for who, name in found.items()]
        return private_json_response([one for one in others if one["id"] != asker.session.identity.hex()])

    async def _person(self, request: web.Request) -> FhirRequester:
        return await person(request, self._askers)


async def _released(request: web.Request, asker: FhirRequester, found: list[Handover]) -> list[Handover]:
    """Replace the notes that the gate withholds. Dropping them would hide that a patient has no clinician."""
    named = {bytes.fromhex(line.patient) for one in found for line in one.lines}
    gate = request.app[GATE]
    is_barred = named and await gate.lacks_licence(asker)
    hidden = {one.hex() for one in (named if is_barred else await gate.hidden_patients(asker, named))}
    return [
        msgspec.structs.replace(
            one,
            lines=[
                Line(line.patient, "", WITHHELD) if line.patient in hidden else line for line in one.lines
            ],
        )
        for one in found
    ]


async def person(request: web.Request, askers: TokenResolver) -> FhirRequester:
    """Authenticate a staff member.

    Raises:
        Refused: `gateway.unauthorised`, or `gateway.denied` for a backend service or a single-patient token.
    """
    asker = await authenticate_request(request, askers)
    if asker.automated or asker.patient is not None:
        raise Refused("gateway.denied")
    return asker
