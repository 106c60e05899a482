"""Routes that let the portal keep a displayed chart current, and say what it lacks.

    GET    /staff/charts/PATIENT             a hash of the open chart, or empty if it is closed
    POST   /staff/charts/PATIENT             open or update the chart, and report its scope and what is missing

The GET request opens no chart and adds nothing to the patient's access log, unless the chart is open only at another
gateway.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from hashlib import blake2b
from typing import Any, Final

import msgspec
from aiohttp import web

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.charts.scope import Scope, scope_of
from consilium.client.session import Session
from consilium.contracts.writing import reasons
from consilium.gateway.charts.cache import OpenCharts
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.charts.records import ReadChart
from consilium.gateway.charts.shared import SharedCharts, opened_anywhere
from consilium.gateway.rest.authentication import TokenResolver
from consilium.gateway.rest.values import private_json_response, read_value
from consilium.gateway.staff.releasable import releasable_documents
from consilium.gateway.staff.routes import ROOT, person
from consilium.ledger.errors import Refused

MARK_BYTES: Final = 16


class OpenRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to open a chart. An `automated` update requests only what the clinician may read."""

    automated: bool


def routes(
    askers: TokenResolver, charts: OpenCharts, shared: SharedCharts | None = None
) -> list[web.RouteDef]:
    """Return the chart status routes. `shared` wraps `charts`, if several gateways serve the institution."""

    async def status(request: web.Request) -> web.Response:
        asker, patient = await person(request, askers), bytes.fromhex(request.match_info["patient"])
        if shared is not None:
            await opened_anywhere(shared, replace(asker, patient=patient), lambda chart: True)
        found = next((one for one in charts.opened(asker) if one.patient == patient), None)
        return private_json_response(
            {
                "mark": chart_fingerprint(found) if found else "",
                "outdated": charts.has_news(asker, patient),
                "connected": charts.is_told,
            }
        )

    async def open_chart(request: web.Request) -> web.Response:
        asker, patient = await person(request, askers), bytes.fromhex(request.match_info["patient"])
        automated = (await read_value(request, OpenRequest)).automated
        read, is_unreachable = None, False
        try:
            read = await charts.reload(replace(asker, automated=automated), patient, permitted_only=automated)
        except Refused as refusal:
            if refusal.code not in ("gateway.denied", "gateway.unreachable"):
                raise
            is_unreachable = refusal.code == "gateway.unreachable"
        if shared is not None and read is not None:
            await shared.record(asker, [read.chart])
        session = asker.session
        institution = (await session.identity_of(session.identity)).sponsor or session.identity
        scope = read.scope if read else await scope_of(session, asker.purpose, patient, wait=False)
        return private_json_response(
            {
                **await asyncio.to_thread(_contents, read, institution),
                "scope": {
                    "general": _coverage(scope, scope.general),
                    "sensitive": _coverage(scope, scope.sensitive),
                },
                "incomplete": is_unreachable or (read is not None and (read.is_behind or bool(read.failed))),
                "write_basis": await _has_write_basis(session, institution, patient),
            }
        )

    path = f"{ROOT}/charts/{{patient:[0-9a-f]{{32}}}}"
    return [web.get(path, status), web.post(path, open_chart)]


def chart_fingerprint(chart: OpenChart) -> str:
    """Return a hash of a chart's resource versions, independent of the decisions that allowed them."""
    digest = blake2b(digest_size=MARK_BYTES)
    for entry in sorted(
        f"{one.type}/{one.id}/{one.version}/{one.record.hex()}/{one.confirmed}\n" for one in chart
    ):
        digest.update(entry.encode())
    return digest.hexdigest()


def _contents(read: ReadChart | None, institution: bytes) -> dict[str, Any]:
    """Describe the records that the clinician may read: which are sensitive, releasable, or too large for a chart."""
    if read is None:
        return {"mark": "", "sensitive": [], "releasable": [], "large": []}
    large = [
        {
            "record": line.record.hex(),
            "author": line.author.hex(),
            "recorded_ms": line.anchored_ms,
            "confirmed": line.written is None or line.written.is_confirmed,
        }
        for line in read.large
    ]
    sensitive = sorted(one.hex() for one in read.sensitive)
    releasable = [one.hex() for one in releasable_documents(read.chart, read.sensitive, institution)]
    return {
        "mark": chart_fingerprint(read.chart),
        "sensitive": sensitive,
        "releasable": releasable,
        "large": large,
    }


def _coverage(scope: Scope, compartments: Sequence[bytes]) -> str:
    if scope.permitted.isdisjoint(compartments):
        return "none"
    return "all" if (scope.permitted - scope.conditional).issuperset(compartments) else "some"


async def _has_write_basis(session: Session, institution: bytes, patient: bytes) -> bool:
    """Return whether a record that the institution writes now counts as confirmed."""
    reason = await CertifiedState(session.rpc).judge(
        lambda state: reasons.reason_of(state, institution, patient, session.clock_ms)
    )
    return reason.kind != reasons.NONE
