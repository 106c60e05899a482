"""HTTP routes for consents, accountings of disclosures and break-glass.

    POST   Consent                           propose a consent for the patient to sign, or apply an active denial
    GET    Consent?patient=…                 consents that apply to you, and proposals
    GET    Consent/proposed-…/$to-sign       the file for `consilium consent import`
    GET    AuditEvent?patient=…              who requested and who received the patient's records
    GET    AuditEvent/…/$receipt             the proof of one log entry
    GET    AuditEvent/$proof?patient=…       the proof that the log is complete
    POST   Patient/…/$break-the-glass        an emergency declaration for two people to sign

Consents and AuditEvents are presented to `search` as charts.
"""

from __future__ import annotations

from typing import Any, Final

from aiohttp import hdrs, web

from consilium.contracts.access.accounting import Line
from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.consent import accounting, consents, drafts, emergency
from consilium.gateway.protocols.consent.accounting import RETENTION_S, AccountingCache
from consilium.gateway.protocols.consent.consents import Consents
from consilium.gateway.protocols.consent.drafts import Drafts
from consilium.gateway.protocols.rest.addresses import ROOT, base_of, patient_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.bundles import declare_entry
from consilium.gateway.protocols.rest.parameters import read_parameters, require_known
from consilium.gateway.protocols.rest.responses import (
    JSON,
    attachment,
    body_of,
    encode,
    fhir_response,
    read_resource,
)
from consilium.gateway.protocols.search import routes as searching
from consilium.gateway.protocols.writes import opt_outs
from consilium.gateway.protocols.writes.requests import Writer, WriteRequest
from consilium.gateway.shared.charts.chart import Charts, Entry
from consilium.gateway.shared.charts.locating import not_found_error
from consilium.gateway.shared.charts.shared import NOT_OPENED
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import declare
from consilium.gateway.shared.gate.token_limits import (
    covers_patient,
    require_patient,
    require_scope,
)
from consilium.ingest.consent.choices import is_denial
from consilium.ledger.errors import Refused

_OPERATION: Final = "urn:consilium:operation:"
_RESTRICTED: Final = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
_NO_HISTORY: Final = "Vread and history cover only the resources that were imported into patients' charts."

SERVED: Final = DeclaredCapabilities(
    interactions={"Consent": ("create", "delete")},
    operations={
        "Consent": {"to-sign": f"{_OPERATION}to-sign"},
        "AuditEvent": {"receipt": f"{_OPERATION}receipt", "proof": f"{_OPERATION}proof"},
        "Patient": {"break-the-glass": f"{_OPERATION}break-the-glass"},
    },
    details={
        "Consent": {
            "documentation": "Create makes a proposal or applies an active denial. "
            f"Delete removes a proposal. {_NO_HISTORY}"
        },
        "AuditEvent": {"documentation": _NO_HISTORY},
    },
)


def routes(
    tokens: TokenResolver,
    proposals: Drafts,
    writer: Writer,
    accountings: AccountingCache,
    shared_accountings: Charts | None = None,
) -> list[web.RouteDef]:
    """Return the consent, accounting and break-glass routes. Register them before the generic read and search routes.

    `shared_accountings` wraps `accountings`, if several gateways share them.
    """
    shared_accountings = shared_accountings or accountings
    handlers = _ConsentHandlers(tokens, proposals, writer, accountings, shared_accountings)
    proposed_id, granted_id = f"{drafts.PREFIX}[0-9a-f]{{32}}", f"{consents.PREFIX}[0-9a-f]{{32}}"
    event_path = ROOT + "/AuditEvent/{id:[0-9a-f]{64}}"
    return [
        web.post(f"{ROOT}/Consent", handlers.propose),
        web.get(f"{ROOT}/Consent/{{id:{proposed_id}}}", handlers.read_proposal),
        web.delete(f"{ROOT}/Consent/{{id:{proposed_id}}}", handlers.withdraw),
        web.get(f"{ROOT}/Consent/{{id:{proposed_id}}}/$to-sign", handlers.to_sign),
        web.get(f"{ROOT}/Consent/{{id:{granted_id}}}", handlers.read_consent),
        *searching.routes(tokens, Consents(proposals), only_type="Consent"),
        web.get(f"{ROOT}/AuditEvent/$proof", handlers.proof),
        web.get(event_path, handlers.read_event),
        web.get(f"{event_path}/$receipt", handlers.receipt),
        *searching.routes(tokens, shared_accountings, only_type=accounting.TYPE),
        web.post(f"{ROOT}/Patient/{{id:[0-9a-f]{{32}}}}/$break-the-glass", handlers.break_the_glass),
    ]


class _ConsentHandlers:
    def __init__(
        self,
        tokens: TokenResolver,
        proposals: Drafts,
        writer: Writer,
        accountings: AccountingCache,
        shared_accountings: Charts,
    ) -> None:
        self._tokens = tokens
        self._drafts = proposals
        self._writer = writer
        self._accountings = accountings
        self._shared_accountings = shared_accountings

    # --- consents ---

    async def propose(self, request: web.Request) -> web.StreamResponse:
        requester = await self._authenticate(request, "c", "Consent")
        resource = await read_resource(request)
        if isinstance(resource, dict) and (
            is_denial(resource)
            or (await opt_outs.is_agreement(requester, resource) and opt_outs.may_apply(requester))
        ):
            return await self._deny(request, requester, resource)
        proposal = await self._drafts.propose(requester.session, await body_of(request), base_of(request))
        if not covers_patient(requester, proposal.patient):
            await self._drafts.withdraw(proposal.id)
            raise Refused("gateway.denied")
        # An app that can only propose expects no effect, and must not be able to fill the review queue.
        if isinstance(resource, dict) and opt_outs.may_apply(requester):
            await self._drafts.request_review(requester.session, proposal, resource)
        location = f"{base_of(request)}/Consent/{proposal.id}"
        return await fhir_response(
            request, drafts.as_resource(proposal), status=201, headers={hdrs.LOCATION: location}
        )

    async def _deny(
        self, request: web.Request, requester: FhirRequester, resource: dict[str, Any]
    ) -> web.StreamResponse:
        """Write an active denial or agreement to the chart, which applies it."""
        base = base_of(request)
        resource = drafts.with_relative_references(resource, f"{base}/")
        provisions = parts(resource.get("provision"))
        if is_denial(resource) and any(provision.keys() - {"type", "period"} for provision in provisions):
            # The remaining readers must not learn whom or what the patient has excluded.
            meta = next(iter(parts(resource.get("meta"))), {})
            resource["meta"] = {**meta, "security": [*parts(meta.get("security")), _RESTRICTED]}
        write_request = WriteRequest("POST", "Consent", raw=encode(resource), value=resource)
        (result,) = await self._writer.write(requester, [write_request], base)
        resource["id"] = result.entry and result.entry.id
        headers: dict[str, str] = {hdrs.LOCATION: f"{base}/Consent/{resource['id']}"}
        return await fhir_response(request, resource, status=result.status, headers=headers)

    async def read_proposal(self, request: web.Request) -> web.StreamResponse:
        return await fhir_response(request, drafts.as_resource(await self._proposal(request, "r")))

    async def to_sign(self, request: web.Request) -> web.StreamResponse:
        proposal = await self._proposal(request, "r")
        await read_parameters(request, ())
        return attachment(proposal.file, JSON, f"consent-{proposal.id}.json")

    async def withdraw(self, request: web.Request) -> web.StreamResponse:
        await self._drafts.withdraw((await self._proposal(request, "d")).id)
        return web.Response(status=204)

    async def _proposal(self, request: web.Request, interaction: str) -> drafts.ProposedConsent:
        requester = await self._authenticate(request, interaction, "Consent")
        proposal = await self._drafts.find(requester.session, request.match_info["id"])
        if proposal is None or not covers_patient(requester, proposal.patient):
            raise Refused("gateway.not_found", "the proposed consent does not exist or has expired")
        if interaction == "r":
            declare("Consent", proposal.patient)
        return proposal

    async def read_consent(self, request: web.Request) -> web.StreamResponse:
        requester = await self._authenticate(request, "r", "Consent")
        consent = await consents.find(requester.session, request.match_info["id"], requester.patient)
        if consent is None:
            raise Refused("gateway.not_found", "no active consent with this id applies to you")
        declare("Consent")
        return await fhir_response(request, consent)

    # --- access log ---------------------------------------------------------------------------------------------------

    async def read_event(self, request: web.Request) -> web.StreamResponse:
        requester = await self._authenticate(request, "r", accounting.TYPE)
        entry_and_line = await self._event(requester, request.match_info["id"])
        return await fhir_response(request, entry_and_line[0].resource)

    async def receipt(self, request: web.Request) -> web.StreamResponse:
        requester = await self._authenticate(request, "r", accounting.TYPE)
        entry_and_line = await self._event(requester, request.match_info["id"])
        await read_parameters(request, ())
        transaction_id = entry_and_line[1].transaction
        receipt_bytes = await requester.session.rpc.verdict_receipt(transaction_id)
        return attachment(receipt_bytes, "application/octet-stream", f"{transaction_id.hex()}.receipt")

    async def _event(self, requester: FhirRequester, event_id: str) -> tuple[Entry, Line]:
        if self._accountings.find(requester, event_id) is None and (
            patient := requester.patient or await self._accountings.patient_of(event_id)
        ):
            try:
                await self._shared_accountings.open(requester, patient)
            except Refused as refusal:
                if refusal.code not in NOT_OPENED or requester.patient is not None:
                    raise
        if (entry_and_line := self._accountings.find(requester, event_id)) is None:
            raise not_found_error(accounting.TYPE, event_id)
        declare_entry(entry_and_line[0])
        return entry_and_line

    async def proof(self, request: web.Request) -> web.StreamResponse:
        requester = await self._authenticate(request, "s", accounting.TYPE)
        parameters = await read_parameters(request, {"patient"})
        patient = patient_of((parameters.single_value("patient") or "").removeprefix("Patient/"))
        cached_accounting = await self._accountings.get_accounting(requester, patient, max_age_s=RETENTION_S)
        declare(accounting.TYPE, patient)
        return attachment(cached_accounting.accounting.to_json(), "application/json", "accounting.proof.json")

    # --- emergencies ---

    async def break_the_glass(self, request: web.Request) -> web.StreamResponse:
        requester = await self._authenticate(request, "r", "Patient")
        patient = patient_of(request.match_info["id"])
        require_patient(requester, patient)
        require_known(request, request.query, ())
        parameters = await read_resource(request)
        return await fhir_response(request, await emergency.declaration(requester, patient, parameters))

    async def _authenticate(
        self, request: web.Request, interaction: str, resource_type: str
    ) -> FhirRequester:
        requester = await authenticate_request(request, self._tokens)
        require_scope(requester, interaction, resource_type)
        return requester
