"""The route for `Patient/$match`, which returns only certain matches.

The response holds the institution's own Patient resource if the requester may read one, and otherwise only the ledger
id. Reading the chart needs a separate request, which is authorised and logged.

Source: FHIR R4 patient-operation-match.html, extension-match-grade.html; IHE PDQm, ITI-119.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

import structlog
from aiohttp import web

from consilium.gateway.bulk.match.identifier_input import with_systems
from consilium.gateway.bulk.match.local_match import find_own
from consilium.gateway.bulk.match.network_match import Members, NetworkMatchResult, find_others
from consilium.gateway.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.charts.assembly import placeholder_patient
from consilium.gateway.charts.chart import Entry
from consilium.gateway.core import request_facts
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import (
    covers_patient,
)
from consilium.gateway.rest.addresses import ROOT, base_of, self_of
from consilium.gateway.rest.bundles import bundle_entry, searchset
from consilium.gateway.rest.enforcement import GATE
from consilium.gateway.rest.outcomes import outcome_of
from consilium.gateway.rest.parameters import read_parameters
from consilium.gateway.rest.responses import fhir_response
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={"Patient": {"match": "http://hl7.org/fhir/OperationDefinition/Patient-match"}}
)
GRADE: Final = "http://hl7.org/fhir/StructureDefinition/match-grade"
Describe = Callable[[FhirRequester, bytes], Awaitable[Entry]]

_log = structlog.get_logger("gateway")


async def only_id(requester: FhirRequester, patient: bytes) -> Entry:
    """Return a Patient that has only its ledger id."""
    return placeholder_patient(patient)


def routes(parts: RouteDependencies, members: Members, describe: Describe = only_id) -> list[web.RouteDef]:
    """Return the rate-limited `$match` route. `describe` returns one of the institution's own patients."""

    async def match(request: web.Request) -> web.StreamResponse:
        request_facts.report(transaction="ITI-119")
        asker = await parts.asker(request, "s", "Patient")
        asked = await read_parameters(request, {"resource", "onlyCertainMatches", "count"})
        asked.flag("onlyCertainMatches")  # Validate the flag only, because every match is certain.
        if asked.number("count") == 0:
            raise Refused("gateway.bad_request", "count must be at least 1")
        patient = asked.resources.get("resource")
        if patient is None or patient.get("resourceType") != "Patient":
            raise Refused("gateway.bad_request", "`resource` is missing or is not a Patient")
        faults = check_resource(patient).faults
        if faults:
            raise Refused("gateway.bad_request", ": ".join(faults[0]))
        if modifiers := patient.keys() & {"implicitRules", "modifierExtension"}:
            raise Refused("gateway.bad_request", f"the Patient must not have {min(modifiers)}")
        parts.lookups.take(asker.session.identity)
        patient = with_systems(patient, parts.systems)
        hidden = partial(request.app[GATE].hidden_patients, asker)
        own = await find_own(patient, parts.known, parts.systems, hidden)
        found = NetworkMatchResult(own) if own else await find_others(patient, asker.session, members, hidden)
        if not covers_patient(asker, found.patient):
            found = NetworkMatchResult()
        request_facts.report(patients=filter(None, [found.patient]))
        _log.info("gateway.matched", asker=asker.session.identity.hex(), found=found.patient is not None)
        person = None if found.patient is None else await (describe if own else only_id)(asker, found.patient)
        return await fhir_response(request, _bundle(request, found, person))

    return [web.post(f"{ROOT}/Patient/$match", match)]


def _bundle(request: web.Request, found: NetworkMatchResult, person: Entry | None) -> dict[str, Any]:
    entries: list[dict[str, Any]] = []
    if person is not None:
        entry = bundle_entry(person, base_of(request))
        grade = [{"url": GRADE, "valueCode": "certain"}]
        entries.append({**entry, "search": {"extension": grade, "mode": "match", "score": 1}})
    notes = (
        {"resource": outcome_of("warning", "informational", note), "search": {"mode": "outcome"}}
        for note in found.notes
    )
    return searchset([*entries, *notes], self_of(request), len(entries))
