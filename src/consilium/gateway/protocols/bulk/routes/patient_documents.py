"""Routes for operations on one patient: `Patient/[id]/$summary` and `DocumentReference/$docref`.

Source: HL7 IPS 2.0.0, OperationDefinition summary; US Core 6.1.0 and IPA 1.0, OperationDefinition docref.
"""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import web

from consilium.client.operations.charts.accounting_export import instant
from consilium.gateway.protocols.bulk.docref import SUMMARY_PREFIX, documents, has_summary, summary_reference
from consilium.gateway.protocols.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.protocols.bulk.summary.document import PROFILES, summarize
from consilium.gateway.protocols.bulk.summary.results import ranked_by
from consilium.gateway.protocols.rest.addresses import ID, ROOT, base_of, chart_of, self_of
from consilium.gateway.protocols.rest.bundles import (
    bundle_entry,
    declare_entry,
    ignored_entries,
    raw,
    searchset,
)
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.rest.parameters import OperationParameters, read_parameters
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.protocols.rest.senders import SENDER, SENDERS, charts_of
from consilium.gateway.shared.charts.links import link_notices, link_warnings
from consilium.gateway.shared.charts.medication_states import with_medication_states
from consilium.gateway.shared.charts.merged import as_one_chart, with_other_accounts
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.gate.token_limits import (
    may_read,
    require_scope,
)
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={
        "Patient": {"summary": "http://hl7.org/fhir/uv/ips/OperationDefinition/summary"},
        "DocumentReference": {"docref": "http://hl7.org/fhir/us/core/OperationDefinition/docref"},
    },
    details={
        "DocumentReference": {
            "documentation": "$docref returns the stored documents of any of the requested types, newest first, and a "
            "reference to the patient summary. It does not generate C-CDA."
        }
    },
)
_SUMMARY_PROFILES: Final = frozenset(
    f"{PROFILES}{name}-uv-ips{version}" for name in ("Bundle", "Composition") for version in ("", "|2.0.0")
)


def routes(dependencies: RouteDependencies) -> list[web.RouteDef]:
    """Return the `$summary` and `$docref` routes."""

    async def summary(request: web.Request) -> web.StreamResponse:
        requester = await dependencies.authenticate(request, "r", "Patient")
        parameters = await read_parameters(request, {"profile", "_count"})
        _require_supported_profile(parameters)
        charts, gate = charts_of(request, dependencies.charts), request.app[GATE]
        chart = await charts.open(requester, chart_of(request.match_info["id"]))
        person_charts = await with_other_accounts(charts, gate, requester, chart)
        chart = await with_medication_states(await as_one_chart(person_charts), dependencies.clock_ms())
        for entry in chart:  # The narrative may quote any readable resource.
            if may_read(requester, entry.type):
                declare_entry(entry)
        with ranked_by(dependencies.result_rules, (entry.resource for entry in chart.of_types(["Patient"]))):
            document = await asyncio.to_thread(
                summarize,
                chart,
                base=base_of(request),
                generated_ms=dependencies.clock_ms(),
                names=dependencies.names(),
                tables=await dependencies.tables.current() if dependencies.tables else None,
                notices=await link_notices(gate, requester, *person_charts),
                may_read=lambda resource_type: may_read(requester, resource_type),
            )
        return await fhir_response(request, document)

    async def docref(request: web.Request) -> web.StreamResponse:
        requester = await dependencies.authenticate(request, "r", "DocumentReference")
        parameters = await read_parameters(
            request, {"patient", "start", "end", "type", "on-demand", "profile", "_count"}
        )
        _require_supported_profile(parameters)
        patient = (parameters.single_value("patient") or "").removeprefix("Patient/")
        if not patient:
            raise Refused("gateway.bad_request", "`patient` is missing: give the id of a Patient")
        if SENDER in request:
            patient = await request.app[SENDERS].chart_id(requester, "Patient", patient)
        types, on_demand, base = parameters.all_values("type"), parameters.flag("on-demand"), base_of(request)
        start, end = parameters.time("start"), parameters.time("end")
        charts = charts_of(request, dependencies.charts)
        chart = await charts.open(requester, chart_of(patient))
        person_charts = await with_other_accounts(charts, request.app[GATE], requester, chart)
        chart = await as_one_chart(person_charts)
        matching_documents = (
            [] if on_demand or parameters.all_values("profile") else documents(chart, types, start, end)
        )
        if has_summary(types) and may_read(requester, "Patient"):
            matching_documents.append(summary_reference(chart, base, instant(dependencies.clock_ms())))
        entries = [
            bundle_entry(document, base)
            for document in matching_documents
            if requester.scopes.covers(document)
        ]
        bundle_entries = [
            *entries,
            *ignored_entries(parameters.ignored),
            *await link_warnings(request.app[GATE], requester, *person_charts),
        ]
        bundle = searchset(bundle_entries, self_of(request), len(entries), is_incomplete=chart.is_incomplete)
        return await fhir_response(request, bundle)

    async def read_reference(request: web.Request) -> web.StreamResponse:
        patient = chart_of(request.match_info["id"].removeprefix(SUMMARY_PREFIX))
        requester = await dependencies.authenticate(request, "r", "DocumentReference")
        require_scope(requester, "r", "Patient")
        chart = await charts_of(request, dependencies.charts).open(requester, patient)
        summary_entry = summary_reference(chart, base_of(request), instant(dependencies.clock_ms()))
        if not requester.scopes.covers(summary_entry):
            raise Refused(
                "gateway.not_found", f"the token's scopes exclude {summary_entry.type}/{summary_entry.id}"
            )
        return await fhir_response(request, raw(summary_entry))

    operations = [
        method(path, handler)
        for path, handler in (
            (f"{ROOT}/Patient/{ID}/$summary", summary),
            (f"{ROOT}/DocumentReference/$docref", docref),
        )
        for method in (web.get, web.post)
    ]
    reference_path = f"{ROOT}/DocumentReference/{{id:{SUMMARY_PREFIX}(?:[0-9a-f]{{32}}){{1,2}}}}"
    return [*operations, web.get(reference_path, read_reference)]


def _require_supported_profile(parameters: OperationParameters) -> None:
    """Check that a `profile` parameter includes the International Patient Summary. Raises Refused."""
    profiles = parameters.all_values("profile")
    if profiles and _SUMMARY_PROFILES.isdisjoint(profiles):
        raise HttpError(
            "gateway.bad_request",
            f"the profile {profiles[0][:200]} is not supported",
            ErrorStatus(400, "not-supported"),
            remedy=f"Omit `profile`, or request {PROFILES}Composition-uv-ips.",
        )
