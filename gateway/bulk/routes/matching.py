"""The route for `Patient/$match`, which returns only certain matches.

The response holds only the patient's ledger id. Reading the chart needs a separate request, which is authorised and
logged.

Source: FHIR R4 patient-operation-match.html, extension-match-grade.html.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

import structlog
from aiohttp import web

from consilium.gateway.bulk.match.identifier_input import with_systems
from consilium.gateway.bulk.match.local_match import find_own
from consilium.gateway.bulk.match.network_match import Members, NetworkMatchResult, find_others
from consilium.gateway.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.charts.assembly import placeholder_patient
from consilium.gateway.core import request_facts
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.gate.token_limits import (
    covers_patient,
)
from consilium.gateway.rest.addresses import ROOT, base_of, self_of
from consilium.gateway.rest.bundles import bundle_entry, searchset
from consilium.gateway.rest.outcomes import outcome_of
from consilium.gateway.rest.parameters import read_parameters
from consilium.gateway.rest.responses import fhir_response
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={"Patient": {"match": "http://hl7.org/fhir/OperationDefinition/Patient-match"}}
)
GRADE: Final = "http://hl7.org/fhir/StructureDefinition/match-grade"

_log = structlog.get_logger("gateway")


def routes(parts: RouteDependencies, members: Members) -> list[web.RouteDef]:
    """Return the rate-limited `$match` route."""

    async def match(request: web.Request) -> web.StreamResponse:
        asker = await parts.asker(request, "s", "Patient")
        asked = await read_parameters(request, {"resource", "onlyCertainMatches", "count"})
        asked.flag("onlyCertainMatches")  # Validate the flag only, because every match is certain.
        patient = asked.resources.get("resource")
        if patient is None or patient.get("resourceType") != "Patient":
            raise Refused("gateway.bad_request", "`resource` is missing or is not a Patient")
        faults = check_resource(patient).faults
        if faults:
            raise Refused("gateway.bad_request", ": ".join(faults[0]))
        parts.lookups.take(asker.session.identity)
        patient = with_systems(patient, parts.systems)
        own = await asyncio.to_thread(find_own, patient, parts.known, parts.systems)
        found = (
            NetworkMatchResult(own) if own is not None else await find_others(patient, asker.session, members)
        )
        if not covers_patient(asker, found.patient):
            found = NetworkMatchResult()
        request_facts.report(patients=filter(None, [found.patient]))
        _log.info("gateway.matched", asker=asker.session.identity.hex(), found=found.patient is not None)
        return await fhir_response(request, _bundle(request, found))

    return [web.post(f"{ROOT}/Patient/$match", match)]


def _bundle(request: web.Request, found: NetworkMatchResult) -> dict[str, Any]:
    entries: list[dict[str, Any]] = []
    if found.patient is not None:
        entry = bundle_entry(placeholder_patient(found.patient), base_of(request))
        grade = [{"url": GRADE, "valueCode": "certain"}]
        entries.append({**entry, "search": {"extension": grade, "mode": "match", "score": 1}})
    notes = (
        {"resource": outcome_of("warning", "informational", note), "search": {"mode": "outcome"}}
        for note in found.notes
    )
    return searchset([*entries, *notes], self_of(request), len(entries))
