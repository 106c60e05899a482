"""Routes for `Group/[id]/$export`: kick-off, status polling, download and deletion.

Source: HL7 FHIR Bulk Data Access 2.0.0, Export.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from aiohttp import hdrs, web

from consilium.client.operations.charts.accounting_export import instant
from consilium.gateway.bulk.export.jobs import Exports
from consilium.gateway.bulk.export.store import Export
from consilium.gateway.bulk.export.tables import NDJSON
from consilium.gateway.bulk.export.writing import DELETED
from consilium.gateway.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.bulk.routes.kick_off import read_kick_off
from consilium.gateway.bulk.routes.patient_lists import LIST_ID, patients_on
from consilium.gateway.bulk.wards.list_store import PatientListStore
from consilium.gateway.core import partial_results, request_facts
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.gate.disclosures import declare
from consilium.gateway.rest.addresses import ROOT, base_of
from consilium.gateway.rest.enforcement import GATE
from consilium.gateway.rest.files import FileDownload
from consilium.gateway.rest.outcomes import ErrorStatus, HttpError, outcome_of
from consilium.gateway.rest.responses import PRIVATE, encode, http_date
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={"Group": {"export": "http://hl7.org/fhir/uv/bulkdata/OperationDefinition/group-export"}},
    instantiates=("http://hl7.org/fhir/uv/bulkdata/CapabilityStatement/bulk-data",),
)
RETRY_AFTER_S: Final = 2
FAILED: Final = ErrorStatus(500, "exception")
NOTES: Final = "notes.ndjson"
"""The name of the file with an export's warnings, including the standard warning about incomplete results."""
ENDED: Final = (
    "Other institutions' records were removed from this export because an access decision has ended or may "
    "have ended. Export again with the same _since, and with fewer patients if the export is slow."
)


def routes(parts: RouteDependencies, lists: PatientListStore, exports: Exports) -> list[web.RouteDef]:
    """Return the bulk export routes."""

    async def begin(request: web.Request) -> web.StreamResponse:
        asker = await parts.asker(request, "r", "Group")
        members = await patients_on(parts, lists, "Group", request.match_info["id"])
        order = await read_kick_off(request, asker, members)
        export = await exports.begin(asker, order, request.app[GATE])
        request_facts.report(patients=order.patients)
        return web.Response(status=202, headers={**PRIVATE, hdrs.CONTENT_LOCATION: _address(request, export)})

    async def find(request: web.Request) -> Export:
        return await exports.find(
            await parts.asker(request, "r", "Group"), request.match_info["export"], request.app[GATE]
        )

    async def poll(request: web.Request) -> web.StreamResponse:
        export = await find(request)
        if export.done_ms is None:
            progress = f"{export.processed} of {export.patients} patients"
            headers = {**PRIVATE, hdrs.RETRY_AFTER: str(RETRY_AFTER_S), "X-Progress": progress}
            return web.Response(status=202, headers=headers)
        if export.error is not None:
            raise HttpError(*export.error, FAILED)
        return web.Response(
            body=encode(_manifest(export, _address(request, export))),
            content_type="application/json",
            headers={**PRIVATE, hdrs.EXPIRES: http_date(export.ends_ms)},
        )

    async def fetch(request: web.Request) -> web.StreamResponse:
        asker, name = await parts.asker(request, "r", "Group"), request.match_info["file"]
        export = await exports.find(asker, request.match_info["export"], request.app[GATE])
        if export.done_ms is None or export.error is not None:
            raise Refused("gateway.not_found", "the export has no files yet")
        if name == NOTES:
            lines = b"".join(encode(one) + b"\n" for one in _notes(export))
            return web.Response(body=lines, content_type=NDJSON.media_type, headers=PRIVATE)
        if (file := export.files.get(name)) is None:
            raise Refused("gateway.not_found", "the export file does not exist or has expired")
        if not exports.may_fetch(asker, export, name):
            raise Refused(
                "gateway.out_of_scope", "this token may read less than the one that started the export"
            )
        if name != DELETED:
            declare(file.type)
        media_type = NDJSON.media_type if name == DELETED else export.format
        download = FileDownload(request, file.size_bytes, media_type, partial(exports.read, export, name))
        return await download.opened()

    async def remove(request: web.Request) -> web.StreamResponse:
        await exports.remove(await find(request))
        return web.Response(status=202)

    group, status = f"{ROOT}/Group/{LIST_ID}/$export", f"{ROOT}/$export/{{export:[A-Za-z0-9_\\-]{{1,64}}}}"
    return [
        web.get(group, begin, allow_head=False),
        web.post(group, begin),
        web.get(status, poll),
        web.delete(status, remove),
        web.get(f"{status}/{{file:[A-Za-z.]{{1,80}}}}", fetch),
    ]


def _address(request: web.Request, export: Export) -> str:
    return f"{base_of(request)}/$export/{export.id}"


def _notes(export: Export) -> list[dict[str, Any]]:
    return [
        partial_results.outcome(),
        *([partial_results.missing_outcome()] if export.is_incomplete else []),
        *([outcome_of("warning", "expired", ENDED)] if export.others_ended else []),
        *(outcome_of("warning", "not-supported", f"{one}, and was ignored.") for one in export.warnings),
    ]


def _manifest(export: Export, address: str) -> dict[str, Any]:
    output: list[dict[str, Any]] = []
    deleted: list[dict[str, Any]] = []
    for name, file in sorted(export.files.items()):
        told: dict[str, Any] = {"type": file.type, "url": f"{address}/{name}", "count": file.count}
        if file.delete_by_ms is not None:
            told["extension"] = {"deleteBy": instant(file.delete_by_ms)}
        (deleted if name == DELETED else output).append(told)
    return {
        "transactionTime": instant(export.begun_ms),
        "request": export.request,
        "requiresAccessToken": True,
        "output": output,
        "deleted": deleted,
        "error": [{"type": "OperationOutcome", "url": f"{address}/{NOTES}", "count": len(_notes(export))}],
    }
