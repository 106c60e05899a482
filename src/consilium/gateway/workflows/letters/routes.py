"""Portal routes for a letter that its addressee cannot read.

GET    /staff/letters/ID                      show its state, its text and the passages that withhold it
POST   /staff/letters/ID/copy                 record the shortened copy that the author has confirmed
GET    /staff/sharing/PATIENT/letters         list her letters for the desk, without their titles
PUT    /staff/sharing/PATIENT/letters/ID      record that she has signed a letter's release
DELETE /staff/sharing/PATIENT/letters/ID      record that she has revoked it
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from consilium.appkit import deaths
from consilium.client.session import Session
from consilium.contracts.kernel.classes import NAMES
from consilium.database import addressed_letters
from consilium.database.addressed_letters import AddressedLetter, SignedForm
from consilium.database.inbox import Item, Part
from consilium.database.people import People
from consilium.formats.fhir.patient_details import name_of
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.rest.addresses import base_of
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester, UnrestrictedScopes
from consilium.gateway.shared.gate.disclosures import declare
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.gateway.workflows.exchange.reception_permits import HexId, ReceptionPermits
from consilium.gateway.workflows.exchange.reception_routes import LOG_SOURCE, SHARING
from consilium.gateway.workflows.exchange.staff_access import StaffAccess
from consilium.gateway.workflows.inbox.visibility import Visibility
from consilium.gateway.workflows.letters import copies, releases
from consilium.gateway.workflows.letters.own_letters import read_letter
from consilium.gateway.workflows.referrals.own_records import versions_of
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ingest.classification.file_text import TEXT_CHARS_MAX
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.matching.reconciliation import OwnRecord
from consilium.ledger.errors import Refused

LISTED_LETTERS_MAX: Final = 20
_LETTER: Final = "{letter:[0-9a-f]{32}}"


class CopyRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The confirmed text of a copy. `record` is the version of the letter that its author has reviewed."""

    record: HexId
    text: Annotated[str, msgspec.Meta(pattern=r"\S", max_length=TEXT_CHARS_MAX)]
    language: copies.Language = "en"


class ReleaseRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A release that the patient has signed for the version `record`. `reference` says where the form is filed."""

    record: HexId
    reference: Annotated[str, msgspec.Meta(pattern=r"\S", max_length=200)]


class LetterRoutes:
    """Handles the routes. The constructor blocks."""

    def __init__(self, services: Services, access: StaffAccess, visibility: Visibility) -> None:
        self._services = services
        self._session = services.session
        self._database = services.database
        self._access = access
        self._visibility = visibility
        self._permits = ReceptionPermits(services.session, services.database)
        self._people = People(services.session, services.database)
        self._table = table_of(services.database.config)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.get(f"{ROOT}/letters/{_LETTER}", self._show),
            web.post(f"{ROOT}/letters/{_LETTER}/copy", self._copy),
            web.get(f"{SHARING}/letters", self._list),
            web.put(f"{SHARING}/letters/{_LETTER}", self._release),
            web.delete(f"{SHARING}/letters/{_LETTER}", self._revoke),
        ]

    # --- the author ---

    async def _show(self, request: web.Request) -> web.Response:
        requester, letter, record = await self._open(request)
        session = self._session
        ((*_, line),) = await versions_of(session, letter.patient, [letter.record])
        lines, _ = await releases.parts_of(session, letter.patient, line, record, is_general=True)
        files = [await read_letter(session, file_line.record) for file_line in lines[1:]]
        review = await asyncio.to_thread(
            copies.review_of, record.resource, [file.resource for file in files if file]
        )
        declare(letter.resource_type, letter.patient, letter.record)
        for file_line in lines[1:]:
            declare("Binary", letter.patient, file_line.record)
        request_facts.report_access(source="inbox", read=[letter.patient])
        (description,) = await self._database.query(self._describe, [letter])
        charts = await self._services.directory.demographics(
            replace(requester, scopes=UnrestrictedScopes()), [letter.patient], current_only=True
        )
        description["patient_name"] = next(
            (name_of(entry.resource) for chart in charts for entry in chart), ""
        )
        passages = [
            {"text": passage.text, "categories": [NAMES[category] for category in passage.categories]}
            for passage in review.passages
        ]
        return private_json_response(
            description
            | {
                "patient": letter.patient.hex(),
                "title": copies.title_of(record.resource),
                "passages": passages,
            }
            | {"text": review.text, "has_unread_part": review.has_unread_part}
            | {"reads_general": letter.reads_general, "has_copy": letter.has_copy}
        )

    async def _copy(self, request: web.Request) -> web.Response:
        requester, letter, record = await self._open(request)
        body = await read_value(request, CopyRequest)
        _require_version(letter, body.record)
        copy = await asyncio.to_thread(
            copies.shortened_copy, letter, record.resource, body.text, body.language, requester, self._table
        )
        write = WriteRequest("POST", "DocumentReference", raw=encode(copy), value=copy)
        (result,) = await self._services.writer.write(requester, [write], base_of(request))
        request_facts.report(patients=[letter.patient])
        return private_json_response({"id": result.entry and result.entry.id}, 201)

    async def _open(self, request: web.Request) -> tuple[FhirRequester, AddressedLetter, OwnRecord]:
        """Return a letter's content if the staff member may read it. Raises Refused `gateway.*`."""
        requester, letter = await person(request, self._access.token_resolver), await self._find(request)
        require_scope(requester, "r", letter.resource_type)
        part = Part("letter", letter.record, letter.resource_type, is_sensitive=True)
        (visible_parts,) = await self._visibility.parts_of(
            requester, [Item(letter.patient, "", "letter", (part,))]
        )
        if not visible_parts or (record := await read_letter(self._session, letter.record)) is None:
            raise _not_found_error()
        if (reasons := self._services.gate.reasons) is not None:
            await reasons.require(requester, letter.patient)
        return requester, letter, record

    # --- the desk ---

    async def _list(self, request: web.Request) -> web.Response:
        _, accounts = await self._admit(request)

        def load() -> list[AddressedLetter]:
            with self._database.read() as transaction:
                letters = [
                    letter
                    for account in accounts
                    for letter in addressed_letters.of_patient(transaction, account)
                ]
            letters.sort(key=lambda letter: -letter.sent_ms)
            return [letter for letter in letters if letter.needs_remedy]

        letters = await self._database.query(load)
        has_died = bool(letters) and await deaths.has_died(self._session, self._database, accounts)
        letters = addressed_letters.listed(letters, has_died=has_died)[:LISTED_LETTERS_MAX]
        owners = {letter.patient for letter in letters}
        managed_accounts = {account for account in owners if await self._permits.wallet(account)}
        views = await self._database.query(self._describe, letters)
        for letter, view in zip(letters, views, strict=True):
            is_managed = view["is_managed"] = letter.patient in managed_accounts
            granted = await releases.releases_of(self._session, letter)
            is_released = releases.is_released(letter, granted)
            is_wanted = letter.state not in ("readable", "unshared", "blocked", "ended") and not is_released
            view["is_released"] = is_released
            view["can_release"] = is_managed and is_wanted and granted.next_id is not None
            view["can_revoke"] = is_managed and bool(granted.active_ids)
        for account in {accounts[0], *owners}:
            declare("Patient", account)
        request_facts.report_access(source=LOG_SOURCE, read=sorted(owners))
        return private_json_response({"letters": views})

    async def _release(self, request: web.Request) -> web.Response:
        requester, letter, patient = await self._at_desk(request)
        body = await read_value(request, ReleaseRequest)
        _require_version(letter, body.record)
        if await deaths.has_died(self._session, self._database, [letter.patient]):
            raise Refused("letters.not_releasable", "the patient is recorded as dead")
        form = SignedForm(letter.record, requester.session.identity, body.reference.strip())

        def store_form() -> None:
            with self._database.write() as transaction:
                addressed_letters.add_form(transaction, letter, form)

        await self._database.run(store_form)  # No release may exist without its evidence.
        await releases.grant(self._session, patient, letter)
        description = f"release of {body.record} to {letter.addressee.hex()}: granted"
        await self._access.record(requester, description, letter.patient)
        return private_json_response({})

    async def _revoke(self, request: web.Request) -> web.Response:
        requester, letter, patient = await self._at_desk(request)
        await releases.revoke(self._session, patient, letter)
        description = f"release of {letter.record.hex()} to {letter.addressee.hex()}: revoked"
        await self._access.record(requester, description, letter.patient)
        return private_json_response({})

    async def _admit(self, request: web.Request) -> tuple[FhirRequester, list[bytes]]:
        """Return the staff member, and the patient's account followed by those that are merged with it."""
        requester = await self._access.authenticate(request)
        account = bytes.fromhex(request.match_info["patient"])
        await self._access.require_patient(requester, account)
        merged = (await self._people.stored_graph([account])).person(account).merged
        return requester, list(dict.fromkeys((account, *merged)))

    async def _at_desk(self, request: web.Request) -> tuple[FhirRequester, AddressedLetter, Session]:
        (requester, accounts), letter = await self._admit(request), await self._find(request)
        if letter.patient not in accounts:
            raise _not_found_error()
        return requester, letter, await self._permits.patient_session(letter.patient)

    async def _find(self, request: web.Request) -> AddressedLetter:
        def find() -> AddressedLetter | None:
            with self._database.read() as transaction:
                return addressed_letters.by_id(transaction, bytes.fromhex(request.match_info["letter"]))

        if (letter := await self._database.query(find)) is None or not letter.record:
            raise _not_found_error()
        return letter

    def _describe(self, letters: list[AddressedLetter]) -> list[dict[str, Any]]:
        with self._database.read() as transaction:
            return [addressed_letters.describe(transaction, letter) for letter in letters]


def _require_version(letter: AddressedLetter, record_id: str) -> None:
    if record_id != letter.record.hex():
        raise Refused("gateway.stale", "the letter has a newer version")


def _not_found_error() -> Refused:
    return Refused("gateway.not_found", "no such letter is visible to you")
