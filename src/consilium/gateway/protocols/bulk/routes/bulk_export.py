"""Routes for `Group/[id]/$export`: kick-off, status polling, download and deletion.

Source: HL7 FHIR Bulk Data Access 2.0.0, Export.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from aiohttp import hdrs, web
from msgspec.structs import replace

from consilium.client.operations.charts.accounting_export import instant
from consilium.gateway.protocols.bulk.export.jobs import Exports
from consilium.gateway.protocols.bulk.export.store import Export
from consilium.gateway.protocols.bulk.export.tables import NDJSON
from consilium.gateway.protocols.bulk.export.writing import DELETED
from consilium.gateway.protocols.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.protocols.bulk.routes.kick_off import read_kick_off
from consilium.gateway.protocols.bulk.routes.patient_lists import LIST_ID, patients_on
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.rest.addresses import ROOT, base_of
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.files import FileDownload
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError, outcome_of
from consilium.gateway.protocols.rest.responses import PRIVATE, encode, http_date
from consilium.gateway.shared.charts.links import LINK_TYPE, notices_of
from consilium.gateway.shared.core import partial_results, request_facts
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import declare
from consilium.gateway.shared.gate.token_limits import covered_patients, may_read
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    operations={"Group": {"export": "http://hl7.org/fhir/uv/bulkdata/OperationDefinition/group-export"}},
    instantiates=("http://hl7.org/fhir/uv/bulkdata/CapabilityStatement/bulk-data",),
)
RETRY_AFTER_S: Final = 2
FAILED: Final = ErrorStatus(500, "exception")
NOTES: Final = "notes.ndjson"
"""The name of the file with an export's warnings, including the standard warning about incomplete results."""
ACCESS_ENDED_WARNING: Final = (
    "Other institutions' records were removed from this export because an access decision has ended or may "
    "have ended. Export again with the same _since, and with fewer patients if the export is slow."
)


def routes(dependencies: RouteDependencies, lists: PatientListStore, exports: Exports) -> list[web.RouteDef]:
    """Return the bulk export routes."""

    async def begin(request: web.Request) -> web.StreamResponse:
        requester = await dependencies.authenticate(request, "r", "Group")
        members = await patients_on(dependencies, lists, "Group", request.match_info["id"])
        export_request = await read_kick_off(request, requester, members)
        if (reasons := request.app[GATE].reasons) is not None:
            # The job opens the charts after this request has been logged, which is too late to log the reason.
            await reasons.require_all(requester, covered_patients(requester, export_request.patients))
        export = await exports.begin(requester, export_request, request.app[GATE])
        request_facts.report(patients=export_request.patients)
        hidden_patients = await request.app[GATE].hidden_patients(requester, export_request.patients)
        request_facts.report_access(refused=hidden_patients)
        return web.Response(
            status=202, headers={**PRIVATE, hdrs.CONTENT_LOCATION: _status_url(request, export)}
        )

    async def find(request: web.Request) -> Export:
        return await find_for(request, await dependencies.authenticate(request, "r", "Group"))

    async def find_for(request: web.Request, requester: FhirRequester) -> Export:
        export = await exports.find(requester, request.match_info["export"], request.app[GATE])
        # This token may be narrower than the one that started the export.
        return export if may_read(requester, LINK_TYPE) else replace(export, linked_accounts=[])

    async def poll(request: web.Request) -> web.StreamResponse:
        export = await find(request)
        if export.done_ms is None:
            progress = f"{export.processed} of {export.patients} patients"
            headers = {**PRIVATE, hdrs.RETRY_AFTER: str(RETRY_AFTER_S), "X-Progress": progress}
            return web.Response(status=202, headers=headers)
        if export.error is not None:
            raise HttpError(*export.error, FAILED)
        return web.Response(
            body=encode(_manifest(export, _status_url(request, export))),
            content_type="application/json",
            headers={**PRIVATE, hdrs.EXPIRES: http_date(export.first_expiry_ms)},
        )

    async def fetch(request: web.Request) -> web.StreamResponse:
        requester, file_name = (
            await dependencies.authenticate(request, "r", "Group"),
            request.match_info["file"],
        )
        export = await find_for(request, requester)
        if export.done_ms is None or export.error is not None:
            raise Refused("gateway.not_found", "the export has no files yet")
        if file_name == NOTES:
            lines = b"".join(encode(outcome) + b"\n" for outcome in _notes(export))
            return web.Response(body=lines, content_type=NDJSON.media_type, headers=PRIVATE)
        if (file := export.files.get(file_name)) is None:
            raise Refused("gateway.not_found", "the export file does not exist or has expired")
        if not exports.may_fetch(requester, export, file_name):
            raise Refused(
                "gateway.out_of_scope",
                "this token has narrower scopes than the token that started the export",
            )
        if file_name != DELETED:
            declare(file.type)
        media_type = NDJSON.media_type if file_name == DELETED else export.format
        download = FileDownload(
            request, file.size_bytes, media_type, partial(exports.read, export, file_name)
        )
        return await download.opened()

    async def remove(request: web.Request) -> web.StreamResponse:
        await exports.remove(await find(request))
        return web.Response(status=202)

    kick_off_path, status_path = (
        f"{ROOT}/Group/{LIST_ID}/$export",
        f"{ROOT}/$export/{{export:[A-Za-z0-9_\\-]{{1,64}}}}",
    )
    return [
        web.get(kick_off_path, begin, allow_head=False),
        web.post(kick_off_path, begin),
        web.get(status_path, poll),
        web.delete(status_path, remove),
        web.get(f"{status_path}/{{file:[A-Za-z.]{{1,80}}}}", fetch),
    ]


def _status_url(request: web.Request, export: Export) -> str:
    return f"{base_of(request)}/$export/{export.id}"


def _notes(export: Export) -> list[dict[str, Any]]:
    return [
        partial_results.outcome(),
        *([partial_results.missing_outcome()] if export.is_incomplete else []),
        *([outcome_of("warning", "expired", ACCESS_ENDED_WARNING)] if export.others_ended else []),
        *(outcome_of("warning", "incomplete", notice) for notice in notices_of(export.linked_accounts)),
        *(
            outcome_of("warning", "not-supported", f"{warning}, and was ignored.")
            for warning in export.warnings
        ),
    ]


def _manifest(export: Export, status_url: str) -> dict[str, Any]:
    output_files: list[dict[str, Any]] = []
    deletion_files: list[dict[str, Any]] = []
    for name, file in sorted(export.files.items()):
        file_entry: dict[str, Any] = {"type": file.type, "url": f"{status_url}/{name}", "count": file.count}
        if file.delete_by_ms is not None:
            file_entry["extension"] = {"deleteBy": instant(file.delete_by_ms)}
        (deletion_files if name == DELETED else output_files).append(file_entry)
    return {
        "transactionTime": instant(export.begun_ms),
        "request": export.request,
        "requiresAccessToken": True,
        "output": output_files,
        "deleted": deletion_files,
        "error": [{"type": "OperationOutcome", "url": f"{status_url}/{NOTES}", "count": len(_notes(export))}],
    }
