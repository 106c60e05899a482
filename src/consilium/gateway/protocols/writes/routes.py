"""HTTP routes for writes. A 2xx response means that the change is on disk and will reach the ledger shortly.

    POST   [type]                        create; supports If-None-Exist
    PUT    [type]/[id], [type]?[search]  update or create; supports If-Match
    PATCH  [type]/[id], [type]?[search]  update by JSON Patch or merge patch
    DELETE [type]/[id], [type]?[search]  delete
    POST   [base]                        transaction or batch
    GET    [type]/[id]/$anchor           the record's ledger status and block height, and whether it is durable

Source: FHIR R4 http.html.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from aiohttp import hdrs, web

from consilium.client.operations.records.durability import durability_of
from consilium.client.rpc.durability import DURABLE
from consilium.contracts.records.records import BUNDLES, RECORDS
from consilium.formats.fhir import definitions
from consilium.gateway.protocols.rest.addresses import ID, ROOT, base_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.bundles import raw as encoded
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.parameters import read_parameters
from consilium.gateway.protocols.rest.responses import (
    PRIVATE,
    decode,
    encode,
    fhir_response,
    format_of,
    http_date,
)
from consilium.gateway.protocols.writes import incoming
from consilium.gateway.protocols.writes.bundles import BundleProcessor
from consilium.gateway.protocols.writes.errors import as_http_error
from consilium.gateway.protocols.writes.pending_writes import LEDGER_ID
from consilium.gateway.protocols.writes.requests import (
    EXCLUDED_TYPES,
    SCOPE_LETTERS,
    WRITTEN,
    Writer,
    WriteRequest,
    WriteResult,
    result_outcome,
)
from consilium.gateway.protocols.writes.sender_ids import SenderIds
from consilium.gateway.protocols.writes.uploads import UPLOADS, is_raw_upload
from consilium.gateway.shared.charts.locating import not_found_error, open_by_resource_ids
from consilium.gateway.shared.charts.shared import containing, opened_anywhere
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.ingest.queue.api import QueuedBatchStatus
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error
from consilium.runtime.waves import Waves

_TYPE: Final = f"{{type:(?!(?:{'|'.join(sorted(EXCLUDED_TYPES))})(?:/|$))[A-Z][A-Za-z]{{1,63}}}}"

SERVED: Final = DeclaredCapabilities(
    interactions={
        **dict.fromkeys(WRITTEN, ("create", "update", "patch", "delete")),
        "Patient": ("create", "update", "patch"),
        "": ("transaction", "batch"),
    },
    operations={name: {"anchor": "urn:consilium:operation:anchor"} for name in WRITTEN},
    details={
        name: {
            "versioning": "versioned-update",
            "updateCreate": True,
            "conditionalCreate": True,
            "conditionalUpdate": True,
            "conditionalDelete": "not-supported" if name == "Patient" else "single",
            "referencePolicy": ["literal", "logical"],
        }
        for name in WRITTEN
    },
    patch_formats=(incoming.PATCH, incoming.MERGES[0]),
)


def routes(token_resolver: TokenResolver, sender_ids: SenderIds, writer: Writer) -> list[web.RouteDef]:
    """Return the write routes. Register them after the type-specific routes."""
    handler = _WriteHandler(token_resolver, sender_ids, writer)
    return [
        web.post(ROOT, handler.bundle),
        web.post(f"{ROOT}/{_TYPE}", handler.write),
        # The router matches a path only once if its routes are adjacent.
        *(
            web.route(method, path, handler.write)
            for path in (f"{ROOT}/{_TYPE}", f"{ROOT}/{_TYPE}/{ID}")
            for method in (hdrs.METH_PUT, hdrs.METH_PATCH, hdrs.METH_DELETE)
        ),
        web.get(f"{ROOT}/{_TYPE}/{ID}/$anchor", handler.anchor),
    ]


class _WriteHandler:
    def __init__(self, token_resolver: TokenResolver, sender_ids: SenderIds, writer: Writer) -> None:
        self._token_resolver = token_resolver
        self._sender_ids = sender_ids
        self._writer = writer
        self._waves = Waves()

    async def write(self, request: web.Request) -> web.StreamResponse:
        requester = await self._authenticate(request)
        if request.method != hdrs.METH_DELETE:  # Do not read a body that the token may not send.
            require_scope(requester, SCOPE_LETTERS[request.method], request.match_info["type"])
        format_of(request)  # Refuse an unsupported response format before anything is stored.
        if is_raw_upload(request) and UPLOADS in request.app:
            write_result = await request.app[UPLOADS].write(request, requester, _target(request))
            return await self._respond(request, requester, _without_data(write_result))
        try:
            write_request = await _parse(request)
        except Refused as refusal:
            raise as_http_error(refusal) from None
        async with self._waves.joined():
            (write_result,) = await self._writer.write(requester, [write_request], base_of(request))
        return await self._respond(request, requester, write_result)

    async def bundle(self, request: web.Request) -> web.StreamResponse:
        requester = await authenticate_request(request, self._token_resolver)
        format_of(request)
        try:
            raw, parsed_bundle = await incoming.resource(request)
        except Refused as refusal:
            raise as_http_error(refusal) from None
        prefer = incoming.preferred_return(request, "minimal")
        response = await BundleProcessor(self._writer, requester, base_of(request), prefer).process(
            raw, parsed_bundle
        )
        return await fhir_response(request, response)

    async def anchor(self, request: web.Request) -> web.StreamResponse:
        """Report whether the current version is on the ledger, at which height, and whether it is durable."""
        requester, pending_writes = await self._authenticate(request), self._sender_ids.writes
        resource_type, resource_id = request.match_info["type"], request.match_info["id"]
        require_scope(requester, "r", resource_type)
        await read_parameters(request, ())
        await opened_anywhere(pending_writes.charts, requester, containing(resource_type, resource_id))
        patient = await pending_writes.patient_of(requester, resource_type, resource_id)
        if patient is None:
            charts = await open_by_resource_ids(pending_writes, request.app[GATE], requester, [resource_id])
            patient = charts[0].patient if charts else requester.patient
        newest_version = (
            None
            if patient is None
            else await pending_writes.newest(requester.for_locating(), patient, resource_type, resource_id)
        )
        if newest_version is None:
            # A write that release ef180154 accepted is only in the queue until the chart has it.
            is_queued = patient is not None and LEDGER_ID.fullmatch(resource_id)
            queued_record = await pending_writes.queue.find(bytes.fromhex(resource_id)) if is_queued else None
            is_found = queued_record is not None and queued_record.patient == patient
            record_id = queued_record.record if queued_record is not None and is_found else None
        else:
            is_readable = newest_version.is_visible_to(requester) and requester.scopes.covers(
                newest_version.entry
            )
            if newest_version.accepted is not None and newest_version.accepted.is_filed:
                chart = await pending_writes.open(requester, newest_version.patient)
                is_readable = any(entry.record == newest_version.entry.record for entry in chart)
            record_id = newest_version.entry.record if is_readable else None
        if record_id is None:
            raise not_found_error(resource_type, resource_id)
        if newest_version is not None and newest_version.accepted is not None:
            batch = await pending_writes.batch_of(newest_version.accepted)
        else:
            batch = (
                queued_record.batch if (queued_record := await pending_writes.queue.find(record_id)) else None
            )
        status = QueuedBatchStatus.ANCHORED if batch is None else batch.status
        is_deletion = newest_version is not None and newest_version.entry.deleted
        if (
            status is QueuedBatchStatus.REFUSED
            and not is_deletion
            and await _is_recorded(requester, record_id)
        ):
            status = (
                QueuedBatchStatus.ANCHORED
            )  # The ledger accepts a banned institution's corrections alone.
        parameters: list[dict[str, Any]] = [
            {"name": "standing", "valueCode": status.value},
            {"name": "record", "valueString": record_id.hex()},
        ]
        if batch is not None and batch.height is not None:
            parameters.append({"name": "height", "valuePositiveInt": batch.height})
        parameters += await _durability(requester, record_id)
        return await fhir_response(request, {"resourceType": "Parameters", "parameter": parameters})

    async def _authenticate(self, request: web.Request) -> FhirRequester:
        resource_type = request.match_info["type"]
        requester = await authenticate_request(request, self._token_resolver)
        if resource_type not in definitions.resource_types():
            raise Refused("gateway.not_found", f"FHIR R4 has no type {resource_type}")
        return requester

    async def _respond(
        self, request: web.Request, requester: FhirRequester, write_result: WriteResult
    ) -> web.StreamResponse:
        """Build a response according to the Prefer header. A token that may not read gets no resource."""
        entry, headers = write_result.entry, dict[str, str]()
        if entry is not None:
            headers[hdrs.ETAG] = f'W/"{entry.version}"'
        if entry is not None and not entry.deleted:
            location = f"{entry.type}/{entry.id}/_history/{entry.version}"
            # A resource that a POST has just created has no own id, but a patient's account may be older.
            if request.method != hdrs.METH_POST or write_result.status != 201 or entry.type == "Patient":
                link = encode({"location": location})
                location = decode(await self._sender_ids.with_own_ids(requester, link, request.path_qs))[
                    "location"
                ]
            headers[hdrs.LOCATION] = f"{base_of(request)}/{location}"
            if entry.recorded_ms:
                headers[hdrs.LAST_MODIFIED] = http_date(entry.recorded_ms)
        prefer = incoming.preferred_return(request, "representation")
        if prefer == "minimal" or (write_result.status == 204 and prefer == "representation"):
            return web.Response(status=write_result.status, headers={**headers, **PRIVATE})
        if prefer == "representation" and entry is not None and write_result.is_readable:
            return await fhir_response(request, encoded(entry), status=write_result.status, headers=headers)
        status = 200 if write_result.status == 204 else write_result.status
        return await fhir_response(request, result_outcome(write_result), status=status, headers=headers)


async def _is_recorded(requester: FhirRequester, record_id: bytes) -> bool:
    """Return whether readers can get a record, because the ledger has its whole bundle."""
    record = await requester.session.state(RECORDS, record_id)
    bundle = record and await requester.session.state(BUNDLES, record.author, record.bundle)
    return bool(bundle and bundle.complete)


async def _durability(requester: FhirRequester, record_id: bytes) -> list[dict[str, Any]]:
    """Return the parameters that say whether a record is durable. If the node cannot be reached, report false."""
    try:
        (durability,) = await durability_of(requester.session.rpc, [record_id])
    except Refused as refusal:
        if not is_node_error(refusal):
            raise
        return [{"name": "durable", "valueBoolean": False}]
    counts = {"holders": durability.holders, "holders-needed": durability.needed} if durability.needed else {}
    return [
        {"name": "durable", "valueBoolean": durability.status == DURABLE},
        *({"name": name, "valueUnsignedInt": count} for name, count in counts.items()),
    ]


def _without_data(write_result: WriteResult) -> WriteResult:
    if (entry := write_result.entry) is None:
        return write_result
    resource = {name: value for name, value in entry.resource.items() if name != "data"}
    return replace(write_result, entry=replace(entry, resource=resource, body=b""))


def _target(request: web.Request) -> WriteRequest:
    method, resource_id = request.method, request.match_info.get("id", "")
    criteria = [name for name in request.query if name == "_id" or not name.startswith("_")]
    if resource_id and criteria:
        raise Refused(
            "gateway.bad_request", f"{criteria[0][:100]}: a URL with an id cannot have search parameters"
        )
    if method == hdrs.METH_POST:
        # Some clients put the condition of a create in the URL. Ignoring it would create duplicates.
        condition = request.headers.get("If-None-Exist") or (
            request.rel_url.raw_query_string if criteria else None
        )
    else:
        condition = None if resource_id else request.rel_url.raw_query_string or None
    version = None if method == hdrs.METH_POST else incoming.expected_version(request)
    return WriteRequest(method, request.match_info["type"], resource_id, condition, version)


async def _parse(request: web.Request) -> WriteRequest:
    method, write_request = request.method, _target(request)
    if method == hdrs.METH_DELETE:
        return write_request
    if method == hdrs.METH_PATCH:
        patch = await incoming.parsed(await incoming.body(request, incoming.PATCH, *incoming.MERGES))
        return replace(write_request, patch=patch, merges=request.content_type in incoming.MERGES)
    raw, parsed_resource = await incoming.resource(request)
    return replace(write_request, raw=raw, value=parsed_resource)
