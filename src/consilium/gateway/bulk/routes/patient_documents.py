"""Routes for operations on one patient: `Patient/[id]/$summary` and `DocumentReference/$docref`.

Source: HL7 IPS 2.0.0, OperationDefinition summary; US Core 6.1.0 and IPA 1.0, OperationDefinition docref.
"""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import web

from consilium.client.operations.charts.accounting_export import instant
from consilium.gateway.bulk.docref import SUMMARY_PREFIX, documents, has_summary, summary_reference
from consilium.gateway.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.bulk.summary.document import PROFILES, summarize
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.gate.token_limits import (
    may_read,
    require_scope,
)
from consilium.gateway.rest.addresses import ID, ROOT, base_of, chart_of, self_of
from consilium.gateway.rest.bundles import bundle_entry, declare_entry, ignored_entries, raw, searchset
from consilium.gateway.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.rest.parameters import OperationParameters, read_parameters
from consilium.gateway.rest.responses import fhir_response
from consilium.gateway.rest.senders import SENDER, SENDERS, charts_of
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


def routes(parts: RouteDependencies) -> list[web.RouteDef]:
    """Return the `$summary` and `$docref` routes."""

    async def summary(request: web.Request) -> web.StreamResponse:
        asker = await parts.asker(request, "r", "Patient")
        asked = await read_parameters(request, {"profile"})
        _require_supported_profile(asked)
        chart = await charts_of(request, parts.charts).open(asker, chart_of(request.match_info["id"]))
        for entry in chart:  # The narrative may quote any readable resource.
            if may_read(asker, entry.type):
                declare_entry(entry)
        made = await asyncio.to_thread(
            summarize,
            chart,
            base=base_of(request),
            made_ms=parts.clock_ms(),
            names=parts.names(),
            may_read=lambda kind: may_read(asker, kind),
        )
        return await fhir_response(request, made)

    async def docref(request: web.Request) -> web.StreamResponse:
        asker = await parts.asker(request, "r", "DocumentReference")
        asked = await read_parameters(request, {"patient", "start", "end", "type", "on-demand", "profile"})
        _require_supported_profile(asked)
        patient = (asked.one("patient") or "").removeprefix("Patient/")
        if not patient:
            raise Refused("gateway.bad_request", "`patient` is missing: give the id of a Patient")
        if SENDER in request:
            patient = await request.app[SENDERS].chart_id(asker, "Patient", patient)
        types, on_demand, base = asked.listed("type"), asked.flag("on-demand"), base_of(request)
        start, end = asked.time("start"), asked.time("end")
        chart = await charts_of(request, parts.charts).open(asker, chart_of(patient))
        found = [] if on_demand or asked.listed("profile") else documents(chart, types, start, end)
        if has_summary(types) and may_read(asker, "Patient"):
            found.append(summary_reference(chart, base, instant(parts.clock_ms())))
        entries = [bundle_entry(one, base) for one in found if asker.scopes.covers(one)]
        shown = [*entries, *ignored_entries(asked.ignored)]
        bundle = searchset(shown, self_of(request), len(entries), is_incomplete=chart.is_incomplete)
        return await fhir_response(request, bundle)

    async def read_reference(request: web.Request) -> web.StreamResponse:
        patient = chart_of(request.match_info["id"].removeprefix(SUMMARY_PREFIX))
        asker = await parts.asker(request, "r", "DocumentReference")
        require_scope(asker, "r", "Patient")
        chart = await charts_of(request, parts.charts).open(asker, patient)
        found = summary_reference(chart, base_of(request), instant(parts.clock_ms()))
        if not asker.scopes.covers(found):
            raise Refused("gateway.not_found", f"the token's scopes exclude {found.type}/{found.id}")
        return await fhir_response(request, raw(found))

    operations = [
        method(path, handler)
        for path, handler in (
            (f"{ROOT}/Patient/{ID}/$summary", summary),
            (f"{ROOT}/DocumentReference/$docref", docref),
        )
        for method in (web.get, web.post)
    ]
    reference = f"{ROOT}/DocumentReference/{{id:{SUMMARY_PREFIX}(?:[0-9a-f]{{32}}){{1,2}}}}"
    return [*operations, web.get(reference, read_reference)]


def _require_supported_profile(asked: OperationParameters) -> None:
    """Check that a `profile` parameter includes the International Patient Summary. Raises Refused."""
    profiles = asked.listed("profile")
    if profiles and _SUMMARY_PROFILES.isdisjoint(profiles):
        raise HttpError(
            "gateway.bad_request",
            f"the profile {profiles[0][:200]} is not supported",
            ErrorStatus(400, "not-supported"),
            remedy=f"Omit `profile`, or request {PROFILES}Composition-uv-ips.",
        )
