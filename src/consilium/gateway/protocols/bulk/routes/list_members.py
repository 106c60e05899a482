"""Routes that show staff the hospital's patient lists and their members.

    GET $lists                     the lists, without their members
    GET Group/[id]/$members        the patients on a Group or a List

Names come from the list's `display` values or from charts that the reader already has open. No chart is opened, so
nothing is added to any access log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from consilium.appkit.policy.operations import OperationClass
from consilium.client.rpc.disclosure_log import NAME_LOOKUP
from consilium.gateway.protocols.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.protocols.bulk.routes.patient_lists import LIST_ID
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.bulk.wards.members import KINDS, named_members, record_numbers
from consilium.gateway.protocols.rest.addresses import ROOT, base_of, self_of
from consilium.gateway.protocols.rest.authentication import authenticate_request
from consilium.gateway.protocols.rest.bundles import declare_entry, searchset
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.parameters import read_parameters
from consilium.gateway.protocols.rest.responses import fhir_response
from consilium.gateway.shared.charts.assembly import placeholder_patient
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.gate.disclosures import declare
from consilium.gateway.shared.gate.token_limits import (
    may_read,
    require_all_patients,
    require_scope,
)

_OPERATION: Final = "urn:consilium:operation:"
DEMOGRAPHIC_ELEMENTS: Final = ("name", "birthDate", "gender")

SERVED: Final = DeclaredCapabilities(
    operations={
        "": {"lists": f"{_OPERATION}lists"},
        **{list_type: {"members": f"{_OPERATION}members"} for list_type in KINDS},
    }
)


def routes(dependencies: RouteDependencies, lists: PatientListStore) -> list[web.RouteDef]:
    """Return the `$lists` and `$members` routes. Register them before the generic read routes."""

    async def all_lists(request: web.Request) -> web.StreamResponse:
        requester = await authenticate_request(request, dependencies.tokens)
        await read_parameters(request, {"_count"})
        if not requester.access.allows(
            OperationClass.READ, KINDS[0]
        ):  # The start page requests the lists for all users.
            return await fhir_response(request, searchset([], self_of(request), 0))
        require_scope(requester, "r", KINDS[0])
        require_all_patients(requester, KINDS[0])
        patient_lists = await lists.database.query(lists.all)
        base = base_of(request)
        entries = [
            {
                "fullUrl": f"{base}/{patient_list['resourceType']}/{patient_list['id']}",
                "resource": patient_list,
                "search": {"mode": "match"},
            }
            for patient_list in patient_lists
            if may_read(requester, patient_list["resourceType"])
        ]
        declare(KINDS[0])
        return await fhir_response(request, searchset(entries, self_of(request), len(entries)))

    def members_route(list_type: str) -> web.RouteDef:
        async def list_members(request: web.Request) -> web.StreamResponse:
            requester = await dependencies.authenticate(request, "r", list_type)
            require_all_patients(requester, list_type)
            await read_parameters(request, {"_count"})

            query, now_ms = lists.database.query, dependencies.clock_ms()
            patient_list = await query(lists.read, list_type, request.match_info["id"])
            if (
                requester.automated
            ):  # A service can write any numbers into a list, so these are lookups like `$match`.
                numbers = await asyncio.to_thread(record_numbers, patient_list, dependencies.systems, now_ms)
                dependencies.lookups.take_numbers(requester.session.identity, numbers)
            names_by_patient = await query(
                named_members, patient_list, dependencies.known_patients, dependencies.systems, now_ms
            )
            hidden_patients = await request.app[GATE].hidden_patients(requester, names_by_patient)
            names_by_patient = {
                patient: display_name
                for patient, display_name in names_by_patient.items()
                if patient not in hidden_patients
            }
            charts = dependencies.charts.opened(requester) if may_read(requester, "Patient") else []
            entries_by_patient = {
                chart.patient: chart.find("Patient", chart.patient.hex()) for chart in charts
            }
            declare(list_type)
            request_facts.report_access(source=NAME_LOOKUP, read=names_by_patient)
            base = base_of(request)
            entries = []
            for patient, display_name in names_by_patient.items():
                if (patient_entry := entries_by_patient.get(patient)) is not None:
                    declare_entry(patient_entry)
                person = _member_resource(
                    patient, display_name, None if patient_entry is None else patient_entry.resource
                )
                entries.append(
                    {
                        "fullUrl": f"{base}/Patient/{patient.hex()}",
                        "resource": person,
                        "search": {"mode": "match"},
                    }
                )
            return await fhir_response(request, searchset(entries, self_of(request), len(entries)))

        return web.get(f"{ROOT}/{list_type}/{LIST_ID}/$members", list_members)

    return [web.get(f"{ROOT}/$lists", all_lists), *map(members_route, KINDS)]


def _member_resource(
    patient: bytes, display_name: str, patient_resource: Mapping[str, Any] | None
) -> dict[str, Any]:
    member_resource = dict(placeholder_patient(patient).resource)
    if display_name:
        member_resource["name"] = [{"text": display_name}]
    return member_resource | {
        name: patient_resource[name]
        for name in DEMOGRAPHIC_ELEMENTS
        if patient_resource is not None and name in patient_resource
    }
