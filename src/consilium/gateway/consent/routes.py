"""HTTP routes for consents, accountings of disclosures and break-glass.

    POST   Consent                           propose a consent for the patient to sign
    GET    Consent?patient=…                 consents that apply to you, and proposals
    GET    Consent/proposed-…/$to-sign       the file for `consilium consent import`
    GET    AuditEvent?patient=…              who requested and who received the patient's records
    GET    AuditEvent/…/$receipt             the proof of one log entry
    GET    AuditEvent/$proof?patient=…       the proof that the log is complete
    POST   Patient/…/$break-the-glass        an emergency declaration for two people to sign

Consents and AuditEvents are presented to `search` as charts.
"""

from __future__ import annotations

from typing import Final

from aiohttp import hdrs, web

from consilium.contracts.access.accounting import Line
from consilium.gateway.charts.chart import Charts, Entry
from consilium.gateway.charts.shared import containing, opened_anywhere
from consilium.gateway.consent import accounting, consents, drafts, emergency
from consilium.gateway.consent.accounting import KEPT_S, AccountingCache
from consilium.gateway.consent.consents import Consents
from consilium.gateway.consent.drafts import Drafts
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.disclosures import declare
from consilium.gateway.gate.token_limits import (
    covers_patient,
    require_patient,
    require_scope,
)
from consilium.gateway.rest.addresses import ROOT, base_of, patient_of
from consilium.gateway.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.rest.bundles import declare_entry
from consilium.gateway.rest.responses import JSON, attachment, body_of, fhir_response, read_resource
from consilium.gateway.search import routes as searching
from consilium.ledger.errors import Refused

_OPERATION: Final = "urn:consilium:operation:"
_NO_HISTORY: Final = "Vread and history cover only the resources that were imported into patients' charts."

SERVED: Final = DeclaredCapabilities(
    interactions={"Consent": ("create", "delete")},
    operations={
        "Consent": {"to-sign": f"{_OPERATION}to-sign"},
        "AuditEvent": {"receipt": f"{_OPERATION}receipt", "proof": f"{_OPERATION}proof"},
        "Patient": {"break-the-glass": f"{_OPERATION}break-the-glass"},
    },
    details={
        "Consent": {"documentation": f"Create and delete apply only to proposals. {_NO_HISTORY}"},
        "AuditEvent": {"documentation": _NO_HISTORY},
    },
)


def routes(
    askers: TokenResolver, proposals: Drafts, accountings: AccountingCache, searched: Charts | None = None
) -> list[web.RouteDef]:
    """Return these routes. Register them before the generic read and search routes.

    `searched` wraps `accountings`, if several gateways share them.
    """
    searched = searched or accountings
    served = _Decisions(askers, proposals, accountings, searched)
    proposed, granted = f"{drafts.PREFIX}[0-9a-f]{{32}}", f"{consents.PREFIX}[0-9a-f]{{32}}"
    event = ROOT + "/AuditEvent/{id:[0-9a-f]{64}}"
    return [
        web.post(f"{ROOT}/Consent", served.propose),
        web.get(f"{ROOT}/Consent/{{id:{proposed}}}", served.read_proposal),
        web.delete(f"{ROOT}/Consent/{{id:{proposed}}}", served.withdraw),
        web.get(f"{ROOT}/Consent/{{id:{proposed}}}/$to-sign", served.to_sign),
        web.get(f"{ROOT}/Consent/{{id:{granted}}}", served.read_consent),
        *searching.routes(askers, Consents(proposals), only="Consent"),
        web.get(f"{ROOT}/AuditEvent/$proof", served.proof),
        web.get(event, served.read_event),
        web.get(f"{event}/$receipt", served.receipt),
        *searching.routes(askers, searched, only=accounting.TYPE),
        web.post(f"{ROOT}/Patient/{{id:[0-9a-f]{{32}}}}/$break-the-glass", served.break_the_glass),
    ]


class _Decisions:
    def __init__(
        self, askers: TokenResolver, proposals: Drafts, accountings: AccountingCache, searched: Charts
    ) -> None:
        self._askers = askers
        self._drafts = proposals
        self._accountings = accountings
        self._searched = searched

    # --- consents ---

    async def propose(self, request: web.Request) -> web.StreamResponse:
        asker = await self._who(request, "c", "Consent")
        await read_resource(request)
        found = await self._drafts.propose(asker.session, await body_of(request), base_of(request))
        if not covers_patient(asker, found.patient):
            await self._drafts.withdraw(found.id)
            raise Refused("gateway.denied")
        place = f"{base_of(request)}/Consent/{found.id}"
        return await fhir_response(
            request, drafts.as_resource(found), status=201, headers={hdrs.LOCATION: place}
        )

    async def read_proposal(self, request: web.Request) -> web.StreamResponse:
        return await fhir_response(request, drafts.as_resource(await self._proposal(request, "r")))

    async def to_sign(self, request: web.Request) -> web.StreamResponse:
        found = await self._proposal(request, "r")
        return attachment(found.file, JSON, f"consent-{found.id}.json")

    async def withdraw(self, request: web.Request) -> web.StreamResponse:
        await self._drafts.withdraw((await self._proposal(request, "d")).id)
        return web.Response(status=204)

    async def _proposal(self, request: web.Request, interaction: str) -> drafts.ProposedConsent:
        asker = await self._who(request, interaction, "Consent")
        found = await self._drafts.find(asker.session, request.match_info["id"])
        if found is None or not covers_patient(asker, found.patient):
            raise Refused("gateway.not_found", "the proposed consent does not exist or has expired")
        if interaction == "r":
            declare("Consent", found.patient)
        return found

    async def read_consent(self, request: web.Request) -> web.StreamResponse:
        asker = await self._who(request, "r", "Consent")
        found = await consents.find(asker.session, request.match_info["id"], asker.patient)
        if found is None:
            raise Refused("gateway.not_found", "no active consent with this id applies to you")
        declare("Consent")
        return await fhir_response(request, found)

    # --- access log ---------------------------------------------------------------------------------------------------

    async def read_event(self, request: web.Request) -> web.StreamResponse:
        asker = await self._who(request, "r", accounting.TYPE)
        found = await self._event(asker, request.match_info["id"])
        return await fhir_response(request, found[0].resource)

    async def receipt(self, request: web.Request) -> web.StreamResponse:
        asker = await self._who(request, "r", accounting.TYPE)
        found = await self._event(asker, request.match_info["id"])
        transaction = found[1].transaction
        raw = await asker.session.rpc.verdict_receipt(transaction)
        return attachment(raw, "application/octet-stream", f"{transaction.hex()}.receipt")

    async def _event(self, asker: FhirRequester, identifier: str) -> tuple[Entry, Line]:
        if self._accountings.find(asker, identifier) is None:
            await opened_anywhere(self._searched, asker, containing(accounting.TYPE, identifier))
        if (found := self._accountings.find(asker, identifier)) is None:
            raise _forgotten()
        declare_entry(found[0])
        return found

    async def proof(self, request: web.Request) -> web.StreamResponse:
        asker = await self._who(request, "s", accounting.TYPE)
        patient = patient_of(request.query.get("patient", "").removeprefix("Patient/"))
        found = await self._accountings.ask(asker, patient, within_s=KEPT_S)
        declare(accounting.TYPE, patient)
        return attachment(found.accounting.to_json(), "application/json", "accounting.proof.json")

    # --- emergencies ---

    async def break_the_glass(self, request: web.Request) -> web.StreamResponse:
        asker = await self._who(request, "r", "Patient")
        patient = patient_of(request.match_info["id"])
        require_patient(asker, patient)
        parameters = await read_resource(request)
        return await fhir_response(request, await emergency.declaration(asker, patient, parameters))

    async def _who(self, request: web.Request, interaction: str, resource_type: str) -> FhirRequester:
        asker = await authenticate_request(request, self._askers)
        require_scope(asker, interaction, resource_type)
        return asker


def _forgotten() -> Refused:
    return Refused(
        "gateway.not_found", "search for AuditEvents by patient first: results are cached for a few minutes"
    )
