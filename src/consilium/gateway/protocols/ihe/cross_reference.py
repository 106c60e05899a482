"""The route for `Patient/$ihe-pix`, which returns a patient's other identifiers.

The identifiers come from the Patient resources that the requester may read. Another institution's identifier therefore
needs the same access decision as its records.

Source: IHE PIXm, ITI-83.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from aiohttp import web

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.ihe.criteria import PatientCriteria
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.protocols.ihe.identity_feed import survivors_of
from consilium.gateway.protocols.rest.addresses import ROOT, base_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.bundles import declare_entry
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.rest.parameters import read_parameters
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.protocols.search.predicates import remove_escapes, split
from consilium.gateway.protocols.writes.pending_writes import LEDGER_ID
from consilium.gateway.protocols.writes.sender_ids import SenderIds
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.shared import opened_anywhere
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.ingest.matching.search_terms import Term, identifier_term
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={"Patient": {"ihe-pix": "https://profiles.ihe.net/ITI/PIXm/OperationDefinition/IHE.PIXm.pix"}}
)


def routes(tokens: TokenResolver, directory: PatientDirectory, ids: SenderIds) -> list[web.RouteDef]:
    """Return the routes of the cross-reference query."""

    async def query(request: web.Request) -> web.StreamResponse:
        request_facts.report(transaction="ITI-83")
        requester = await authenticate_request(request, tokens)
        require_scope(requester, "s", "Patient")
        parameters = await read_parameters(request, {"sourceIdentifier", "targetSystem"})
        system, value = _source(parameters.single_value("sourceIdentifier"))
        lookup = _Lookup(directory, ids, requester, base_of(request))
        output_parameters = await lookup.parameters(system, value, set(parameters.all_values("targetSystem")))
        return await fhir_response(
            request,
            {"resourceType": "Parameters", **({"parameter": output_parameters} if output_parameters else {})},
        )

    return [web.get(f"{ROOT}/Patient/$ihe-pix", query), web.post(f"{ROOT}/Patient/$ihe-pix", query)]


class _Lookup:
    """One query. `base` is the endpoint's URL, which is the domain of its Patient ids."""

    def __init__(
        self, directory: PatientDirectory, ids: SenderIds, requester: FhirRequester, base: str
    ) -> None:
        self._directory = directory
        self._ids = ids
        self._pending_writes = ids.writes
        self._requester = requester
        self._base = base

    async def parameters(self, system: str, value: str, target_systems: set[str]) -> list[dict[str, Any]]:
        """Return the output parameters. Raises Refused with the status and text that the profile prescribes."""
        open_charts = await opened_anywhere(self._pending_writes.charts, self._requester.for_excerpt())
        open_charts = await self._directory.findable_charts(self._requester, open_charts)
        chart = await self._find(system, value, open_charts)
        if chart is None:
            if await self._unknown_domains({system}, open_charts):
                raise _error(400, "code-invalid", "sourceIdentifier Assigning Authority not found")
            raise _error(404, "not-found", "sourceIdentifier Patient Identifier not found")
        request_facts.report(patients=[chart.patient])
        if not target_systems or self._missing_domains(
            chart, target_systems
        ):  # Only other institutions' records can have more.
            chart = next(iter(await self._open(chart.patient)), chart)
        if chart.is_incomplete and self._missing_domains(chart, target_systems):
            raise chart.incompleteness_error()
        if await self._unknown_domains(target_systems, [chart, *open_charts]):
            raise _error(403, "code-invalid", "targetSystem not found")
        for entry in self._patient_entries(chart):
            declare_entry(entry)
        identifiers = self._identifiers(chart)
        identifiers.pop(identifier_term(system, value), None)
        output_parameters: list[dict[str, Any]] = [
            {"name": "targetIdentifier", "valueIdentifier": identifier}
            for term, identifier in identifiers.items()
            if not target_systems or term.system in target_systems
        ]
        reference = {"reference": f"{self._base}/Patient/{chart.patient.hex()}"}
        return (
            output_parameters
            if system == self._base
            else [*output_parameters, {"name": "targetId", "valueReference": reference}]
        )

    async def _find(self, system: str, value: str, open_charts: Sequence[OpenChart]) -> OpenChart | None:
        """Return the chart of the only patient with an identifier, or of the account that has replaced that patient."""
        requester, term = self._requester, identifier_term(system, value)
        if system in (self._base, IDENTITY_SYSTEM):
            account = await self._ids.chart_id(requester, "Patient", value.removeprefix("Patient/"))
            accounts = [bytes.fromhex(account)] if LEDGER_ID.fullmatch(account) else []
            survivors = await self._directory.survivors(requester, accounts)
            charts = await self._open(survivors[accounts[0]]) if accounts else []
        else:
            if requester.patient is not None:
                charts = await self._open(requester.patient)
            else:
                criteria = PatientCriteria((frozenset([term]),))
                candidate_patients = await self._directory.candidates(requester, criteria, open_charts)
                charts = await self._directory.demographics(requester, candidate_patients)
                for chart in charts:
                    if chart.is_incomplete and not chart.entries:
                        raise chart.incompleteness_error()
                charts += [await self._pending_writes.with_writes(requester, chart) for chart in open_charts]
                candidate_charts = [chart for chart in charts if chart.patient in candidate_patients]
                charts = [chart for chart in charts if chart.patient not in candidate_patients]
                charts += await self._directory.identified(requester, candidate_charts)
            charts = [chart for chart in charts if term in self._identifiers(chart)]
        charts_by_patient = {chart.patient: chart for chart in charts if not _is_replaced(chart)}
        patients = await self._directory.findable(requester, list(charts_by_patient))
        if len(patients) > 1:
            raise _error(409, "multiple-matches", "sourceIdentifier belongs to several patients")
        return charts_by_patient[patients[0]] if patients else None

    async def _open(self, patient: bytes) -> list[OpenChart]:
        """Return a patient's whole chart, or nothing if the ledger denies it."""
        charts = await self._pending_writes.open_many(self._requester, [patient])
        return await self._directory.identified(self._requester, charts)

    async def _unknown_domains(self, domains: set[str], charts: Sequence[OpenChart]) -> set[str]:
        return await self._directory.unknown_domains(self._requester, domains - {self._base}, charts)

    def _missing_domains(self, chart: OpenChart, target_systems: set[str]) -> set[str]:
        return target_systems - {self._base, *(term.system for term in self._identifiers(chart))}

    def _patient_entries(self, chart: OpenChart) -> list[Entry]:
        """Return a chart's Patient resources, except unconfirmed ones that another institution wrote."""
        own_institution = self._pending_writes.institution
        return [
            entry
            for entry in chart.of_types(["Patient"])
            if entry.confirmed or entry.author == own_institution
        ]

    def _identifiers(self, chart: OpenChart) -> dict[Term, dict[str, Any]]:
        """Return the patient's distinct identifiers that have a domain, including the ledger id."""
        recorded_identifiers = [
            identifier
            for entry in self._patient_entries(chart)
            for identifier in parts(entry.resource.get("identifier"))
        ]
        return {
            identifier_term(text(identifier["system"]), text(identifier["value"])): dict(identifier)
            for identifier in (
                *recorded_identifiers,
                {"system": IDENTITY_SYSTEM, "value": chart.patient.hex()},
            )
            if identifier.get("system") and identifier.get("value")
        }


def _is_replaced(chart: OpenChart) -> bool:
    patient = chart.find("Patient", chart.patient.hex())
    return patient is not None and bool(survivors_of(patient.resource))


def _source(token: str | None) -> tuple[str, str]:
    pieces = [remove_escapes(piece) for piece in split(token or "", "|")]
    if len(pieces) != 2 or not all(pieces):
        raise Refused("gateway.bad_request", "sourceIdentifier is required, in the form system|value")
    return pieces[0], pieces[1]


def _error(status: int, issue: str, diagnostics: str) -> HttpError:
    code = "gateway.not_found" if status == 404 else "gateway.bad_request"
    return HttpError(code, diagnostics, ErrorStatus(status, issue), remedy=diagnostics)
