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

from consilium.gateway.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.bulk.routes.patient_lists import LIST_ID
from consilium.gateway.bulk.wards.list_store import PatientListStore
from consilium.gateway.bulk.wards.members import KINDS, named_members, record_numbers
from consilium.gateway.charts.assembly import placeholder_patient
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.gate.disclosures import declare
from consilium.gateway.gate.token_limits import (
    may_read,
    require_all_patients,
)
from consilium.gateway.rest.addresses import ROOT, base_of, self_of
from consilium.gateway.rest.bundles import declare_entry, searchset
from consilium.gateway.rest.enforcement import GATE
from consilium.gateway.rest.responses import fhir_response

_OPERATION: Final = "urn:consilium:operation:"
ABOUT_A_PERSON: Final = ("name", "birthDate", "gender")

SERVED: Final = DeclaredCapabilities(
    operations={
        "": {"lists": f"{_OPERATION}lists"},
        **{one: {"members": f"{_OPERATION}members"} for one in KINDS},
    }
)


def routes(parts: RouteDependencies, lists: PatientListStore) -> list[web.RouteDef]:
    """Return the `$lists` and `$members` routes. Register them before the generic read routes."""

    async def every(request: web.Request) -> web.StreamResponse:
        asker = await parts.asker(request, "r", KINDS[0])
        require_all_patients(asker, KINDS[0])
        found = [] if await request.app[GATE].lacks_licence(asker) else await lists.database.query(lists.all)
        base = base_of(request)
        entries = [
            {
                "fullUrl": f"{base}/{one['resourceType']}/{one['id']}",
                "resource": one,
                "search": {"mode": "match"},
            }
            for one in found
            if may_read(asker, one["resourceType"])
        ]
        declare(KINDS[0])
        return await fhir_response(request, searchset(entries, self_of(request), len(entries)))

    def of(kind: str) -> web.RouteDef:
        async def people(request: web.Request) -> web.StreamResponse:
            asker = await parts.asker(request, "r", kind)
            require_all_patients(asker, kind)

            query, now_ms = lists.database.query, parts.clock_ms()
            listed = await query(lists.read, kind, request.match_info["id"])
            if (
                asker.automated
            ):  # A service can write any numbers into a list, so these are lookups like `$match`.
                numbers = await asyncio.to_thread(record_numbers, listed, parts.systems, now_ms)
                parts.lookups.take_numbers(asker.session.identity, numbers)
            found = await query(named_members, listed, parts.known, parts.systems, now_ms)
            hidden = await request.app[GATE].hidden_patients(asker, found)
            found = {patient: called for patient, called in found.items() if patient not in hidden}
            charts = parts.charts.opened(asker) if may_read(asker, "Patient") else []
            opened = {one.patient: one.find("Patient", one.patient.hex()) for one in charts}
            declare(kind)
            base = base_of(request)
            entries = []
            for patient, called in found.items():
                if (known := opened.get(patient)) is not None:
                    declare_entry(known)
                person = _person(patient, called, None if known is None else known.resource)
                entries.append(
                    {
                        "fullUrl": f"{base}/Patient/{patient.hex()}",
                        "resource": person,
                        "search": {"mode": "match"},
                    }
                )
            return await fhir_response(request, searchset(entries, self_of(request), len(entries)))

        return web.get(f"{ROOT}/{kind}/{LIST_ID}/$members", people)

    return [web.get(f"{ROOT}/$lists", every), *map(of, KINDS)]


def _person(patient: bytes, called: str, known: Mapping[str, Any] | None) -> dict[str, Any]:
    person = dict(placeholder_patient(patient).resource)
    if called:
        person["name"] = [{"text": called}]
    return person | {name: known[name] for name in ABOUT_A_PERSON if known is not None and name in known}
