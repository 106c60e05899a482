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

from consilium.gateway.protocols.bulk.match.identifier_input import with_systems
from consilium.gateway.protocols.bulk.match.local_match import find_local
from consilium.gateway.protocols.bulk.match.network_match import Members, NetworkMatchResult, find_on_network
from consilium.gateway.protocols.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.protocols.rest.addresses import ROOT, base_of, self_of
from consilium.gateway.protocols.rest.bundles import bundle_entry, searchset
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.outcomes import outcome_of
from consilium.gateway.protocols.rest.parameters import read_parameters
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.shared.charts.assembly import placeholder_patient
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import (
    covers_patient,
)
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


def routes(
    dependencies: RouteDependencies, members: Members, describe: Describe = only_id
) -> list[web.RouteDef]:
    """Return the rate-limited `$match` route. `describe` returns one of the institution's own patients."""

    async def match(request: web.Request) -> web.StreamResponse:
        request_facts.report(transaction="ITI-119")
        requester = await dependencies.authenticate(request, "s", "Patient")
        parameters = await read_parameters(request, {"resource", "onlyCertainMatches", "count", "_count"})
        parameters.flag("onlyCertainMatches")  # Validate the flag only, because every match is certain.
        if parameters.number("count") == 0:
            raise Refused("gateway.bad_request", "count must be at least 1")
        patient = parameters.resources.get("resource")
        if patient is None or patient.get("resourceType") != "Patient":
            raise Refused("gateway.bad_request", "`resource` is missing or is not a Patient")
        faults = check_resource(patient).faults
        if faults:
            raise Refused("gateway.bad_request", ": ".join(faults[0]))
        if modifiers := patient.keys() & {"implicitRules", "modifierExtension"}:
            raise Refused("gateway.bad_request", f"the Patient must not have {min(modifiers)}")
        dependencies.lookups.take(requester.session.identity)
        patient = with_systems(patient, dependencies.systems)
        find_hidden = partial(request.app[GATE].hidden_patients, requester)
        local_account = await find_local(
            patient,
            dependencies.known_patients,
            dependencies.systems,
            find_hidden,
            partial(request.app[GATE].survivors, requester),
        )
        match_result = (
            NetworkMatchResult(local_account)
            if local_account
            else await find_on_network(patient, requester.session, members, find_hidden)
        )
        if not covers_patient(requester, match_result.patient):
            match_result = NetworkMatchResult()
        request_facts.report(patients=filter(None, [match_result.patient]))
        _log.info(
            "gateway.matched", asker=requester.session.identity.hex(), found=match_result.patient is not None
        )
        patient_entry = (
            None
            if match_result.patient is None
            else await (describe if local_account else only_id)(requester, match_result.patient)
        )
        return await fhir_response(request, _bundle(request, match_result, patient_entry))

    return [web.post(f"{ROOT}/Patient/$match", match)]


def _bundle(
    request: web.Request, match_result: NetworkMatchResult, patient_entry: Entry | None
) -> dict[str, Any]:
    entries: list[dict[str, Any]] = []
    if patient_entry is not None:
        entry = bundle_entry(patient_entry, base_of(request))
        grade = [{"url": GRADE, "valueCode": "certain"}]
        entries.append({**entry, "search": {"extension": grade, "mode": "match", "score": 1}})
    notes = (
        {"resource": outcome_of("warning", "informational", note), "search": {"mode": "outcome"}}
        for note in match_result.notes
    )
    return searchset([*entries, *notes], self_of(request), len(entries))
