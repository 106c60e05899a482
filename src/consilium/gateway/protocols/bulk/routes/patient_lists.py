"""Routes to read, update and delete patient lists, and for `Group/[id]/$everything`.

Source: FHIR R4 http.html#update, operation-group-everything.html.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from aiohttp import hdrs, web

from consilium.gateway.protocols.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.protocols.bulk.wards.list_charts import entries_of
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.bulk.wards.members import (
    KINDS,
    accounts_of,
    members,
    require_list,
    without_members,
)
from consilium.gateway.protocols.rest.addresses import ROOT, base_of, self_of
from consilium.gateway.protocols.rest.bundles import bundle_entry, ignored_entries, searchset
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.parameters import read_parameters
from consilium.gateway.protocols.rest.responses import fhir_response, read_resource
from consilium.gateway.shared.charts.links import warnings_of
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.gate.disclosures import declare
from consilium.gateway.shared.gate.token_limits import (
    may_read,
    require_all_patients,
)
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.errors import Refused

LIST_ID: Final = r"{id:(?![0-9a-f]{32}(?:/|$))[A-Za-z0-9.\-]{1,64}}"
"""Matches any id except a record id, so that a List inside a chart is left to the chart routes."""
_LIMITS: Final = (
    "Update and delete apply to the institution's patient lists, which have no history and are listed by $lists. "
    "Search, vread and history cover only the resources in patients' charts."
)

SERVED: Final = DeclaredCapabilities(
    interactions=dict.fromkeys(KINDS, ("read", "update", "delete")),
    details={kind: {"updateCreate": True, "documentation": _LIMITS} for kind in KINDS},
    operations={
        "Group": {"everything": "http://hl7.org/fhir/OperationDefinition/Group-everything"},
        "List": {"everything": "urn:consilium:operation:everything"},
    },
)


async def patients_on(
    dependencies: RouteDependencies, lists: PatientListStore, list_type: str, list_id: str
) -> list[bytes]:
    """Return the patients on a list. Raises Refused `gateway.not_found`."""

    def read() -> list[bytes]:
        return members(
            lists.read(list_type, list_id),
            dependencies.known_patients,
            dependencies.systems,
            dependencies.clock_ms(),
        )

    return await lists.database.query(read)


def routes(dependencies: RouteDependencies, lists: PatientListStore) -> list[web.RouteDef]:
    """Return the patient list routes. Register them before the generic read routes."""

    def routes_for(list_type: str) -> list[web.RouteDef]:
        async def read(request: web.Request) -> web.StreamResponse:
            requester = await dependencies.authenticate(request, "r", list_type)
            require_all_patients(requester, list_type)
            query = lists.database.query
            patient_list = await query(lists.read, list_type, request.match_info["id"])
            accounts = await query(
                accounts_of, patient_list, dependencies.known_patients, dependencies.systems
            )
            if hidden_patients := await request.app[GATE].hidden_patients(requester, accounts):
                patient_list = await query(
                    without_members,
                    patient_list,
                    hidden_patients,
                    dependencies.known_patients,
                    dependencies.systems,
                )
            declare(list_type)
            return await fhir_response(request, patient_list)

        async def write(request: web.Request) -> web.StreamResponse:
            await dependencies.authenticate(request, "u", list_type)
            list_id, resource = request.match_info["id"], await read_resource(request)
            require_list(resource, list_type)
            await asyncio.to_thread(_require_valid, resource, list_id)
            resource = {**resource, "id": list_id}
            is_new, stored_list = await lists.database.run(lists.save, list_type, list_id, resource)
            headers: dict[str, str] = {hdrs.LOCATION: f"{base_of(request)}/{list_type}/{list_id}"}
            return await fhir_response(request, stored_list, status=201 if is_new else 200, headers=headers)

        async def remove(request: web.Request) -> web.StreamResponse:
            await dependencies.authenticate(request, "d", list_type)
            await lists.database.run(lists.remove, list_type, request.match_info["id"])
            return web.Response(status=204)

        async def everything(request: web.Request) -> web.StreamResponse:
            requester = await dependencies.authenticate(request, "r", list_type)
            parameters = await read_parameters(request, {"_type", "_since", "_count"})
            types, since = parameters.resource_types("_type"), parameters.time("_since")
            since_ms = 0 if since is None else since.start_ms or 0
            patients = await patients_on(dependencies, lists, list_type, request.match_info["id"])
            chart_entries, is_incomplete, linked_accounts = await entries_of(
                dependencies.charts,
                request.app[GATE],
                requester,
                patients,
                lambda chart_entry: (
                    (not types or chart_entry.type in types)
                    and chart_entry.recorded_ms >= since_ms
                    and may_read(requester, chart_entry.type)
                ),
            )
            entries = [bundle_entry(chart_entry, base_of(request)) for chart_entry in chart_entries]
            entries += ignored_entries(parameters.ignored) + warnings_of(linked_accounts)
            bundle = searchset(entries, self_of(request), len(chart_entries), is_incomplete=is_incomplete)
            return await fhir_response(request, bundle)

        path = f"{ROOT}/{list_type}/{LIST_ID}"
        return [
            web.get(path, read),
            web.put(path, write),
            web.delete(path, remove),
            web.get(f"{path}/$everything", everything),
            web.post(f"{path}/$everything", everything),
        ]

    return [route for list_type in KINDS for route in routes_for(list_type)]


def _require_valid(resource: Mapping[str, Any], list_id: str) -> None:
    if resource.get("id", list_id) != list_id:
        raise Refused("gateway.bad_request", "the id in the body differs from the id in the URL")
    faults = check_resource(resource).faults
    if faults:
        path, reason = faults[0]
        raise Refused("gateway.bad_request", f"{path}: {reason}, the first of {len(faults)} errors")
