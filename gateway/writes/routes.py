"""HTTP routes for writes. A 200 or 201 response means that the record is on disk and will reach the ledger shortly.

    POST   [type]                 create; supports If-None-Exist
    PUT    [type]/[id]            update; supports If-Match
    PATCH  [type]/[id]            update by JSON Patch or merge patch
    POST   [base]                 transaction or batch
    GET    [type]/[id]/$anchor    the record's ledger status and block height, and whether it is durable

Source: FHIR R4 http.html.
"""

from __future__ import annotations

import re
from typing import Any, Final

from aiohttp import hdrs, web

from consilium.client.operations.records.durability import durability_of
from consilium.client.rpc.durability import DURABLE
from consilium.formats.fhir import definitions
from consilium.gateway.charts.chart import Charts, Entry
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.addresses import ID, ROOT, base_of
from consilium.gateway.rest.authentication import TokenResolver, authenticate_request, require_scope
from consilium.gateway.rest.bundles import raw as encoded
from consilium.gateway.rest.outcomes import outcome_of
from consilium.gateway.rest.responses import PRIVATE, decode, encode, fhir_response, http_date
from consilium.gateway.writes import incoming
from consilium.gateway.writes.bundles import Bundles
from consilium.gateway.writes.changes import IncomingResource, ResourceWriter, WriteResult, require_own
from consilium.gateway.writes.errors import as_http_error
from consilium.gateway.writes.patch import patched
from consilium.gateway.writes.pending_writes import PendingWrites
from consilium.ingest.queue.api import IngestionQueue, QueuedBatchStatus
from consilium.ingest.validation.references import ABOUT
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_transient_error

NOT_HERE: Final = frozenset(
    {"AuditEvent", "Bundle", "Consent", "Group", "List", "OperationOutcome", "Parameters", "Subscription"}
)
"""Types that are not chart records, or that have their own routes."""
WRITTEN: Final = sorted(definitions.resource_types() - NOT_HERE)
_TYPE: Final = f"{{type:(?!(?:{'|'.join(sorted(NOT_HERE))})(?:/|$))[A-Z][A-Za-z]{{1,63}}}}"
_LOCAL_REFERENCE: Final = re.compile(rb'"(?:reference|url)":"urn:(?:uuid|oid):')

SERVED: Final = DeclaredCapabilities(
    interactions={**dict.fromkeys(WRITTEN, ("create", "update", "patch")), "": ("transaction", "batch")},
    operations={name: {"anchor": "urn:consilium:operation:anchor"} for name in WRITTEN},
    details={name: {"conditionalCreate": True} for name in WRITTEN},
)


def routes(
    askers: TokenResolver, charts: Charts, road: IngestionQueue, fresh: PendingWrites
) -> list[web.RouteDef]:
    """Return the write routes. Register them after the type-specific routes."""
    writer = _Writer(askers, road, fresh, ResourceWriter(road, charts, fresh))
    return [
        web.post(ROOT, writer.bundle),
        web.post(f"{ROOT}/{_TYPE}", writer.create),
        web.put(f"{ROOT}/{_TYPE}/{ID}", writer.update),
        web.patch(f"{ROOT}/{_TYPE}/{ID}", writer.patch),
        web.get(f"{ROOT}/{_TYPE}/{ID}/$anchor", writer.anchor),
    ]


class _Writer:
    def __init__(
        self, askers: TokenResolver, road: IngestionQueue, fresh: PendingWrites, changing: ResourceWriter
    ) -> None:
        self._askers = askers
        self._road = road
        self._fresh = fresh
        self._changing = changing
        self._bundles = Bundles(changing)

    async def create(self, request: web.Request) -> web.StreamResponse:
        asker, kind = await self._who(request, "c")
        brought = await self._brought(request, kind)
        return await _answered(request, await self._changing.create(asker, brought))

    async def update(self, request: web.Request) -> web.StreamResponse:
        asker, kind = await self._who(request, "u")
        brought, version = await self._brought(request, kind), incoming.expected_version(request)
        return await _answered(
            request, await self._changing.update(asker, brought, request.match_info["id"], version)
        )

    async def patch(self, request: web.Request) -> web.StreamResponse:
        asker, kind = await self._who(request, "u")
        identifier, version = request.match_info["id"], incoming.expected_version(request)
        steps = await _strict(await incoming.body(request, incoming.PATCH, *incoming.MERGES))
        async with self._changing.alone(kind, identifier):
            before = await self._changing.current(asker, kind, identifier, version)
            raw = patched(_patch_target(before.entry), steps, merges=request.content_type in incoming.MERGES)
            brought = IncomingResource(kind, raw, await _strict(raw), base_of(request))
            require_own(asker, brought)
            return await _answered(request, await self._changing.replace(asker, brought, before))

    async def bundle(self, request: web.Request) -> web.StreamResponse:
        asker = await authenticate_request(request, self._askers)
        raw, value = await _resource(request)
        return await fhir_response(request, await self._bundles.take(asker, raw, value, base_of(request)))

    async def anchor(self, request: web.Request) -> web.StreamResponse:
        """Report whether the current version is on the ledger, at which height, and whether it is durable."""
        asker, kind = await self._who(request, "r")
        identifier = request.match_info["id"]
        newest = await self._fresh.newest(asker, kind, identifier)
        if newest is None:
            raise Refused("gateway.not_found", f"{kind}/{identifier} is not in any chart that you have open")
        kept = await self._road.find(newest.entry.record)
        standing = QueuedBatchStatus.ANCHORED if kept is None else kept.taken.standing
        said: list[dict[str, Any]] = [
            {"name": "standing", "valueCode": standing.value},
            {"name": "record", "valueString": newest.entry.record.hex()},
        ]
        if kept is not None and kept.taken.height is not None:
            said.append({"name": "height", "valuePositiveInt": kept.taken.height})
        said += await _durability(asker, newest.entry.record)
        return await fhir_response(request, {"resourceType": "Parameters", "parameter": said})

    async def _who(self, request: web.Request, interaction: str) -> tuple[FhirRequester, str]:
        kind = request.match_info["type"]
        asker = await authenticate_request(request, self._askers)
        if kind not in definitions.resource_types():
            raise Refused("gateway.not_found", f"FHIR R4 has no type {kind}")
        require_scope(asker, interaction, kind)
        return asker, kind

    async def _brought(self, request: web.Request, kind: str) -> IncomingResource:
        raw, value = await _resource(request)
        return IncomingResource(kind, raw, value, base_of(request), request.headers.get("If-None-Exist", ""))


async def _durability(asker: FhirRequester, record: bytes) -> list[dict[str, Any]]:
    """Return the parameters that say whether a record is durable. It is not, if the node cannot tell."""
    try:
        (found,) = await durability_of(asker.session.rpc, [record])
    except Refused as refusal:
        if not is_transient_error(refusal):
            raise
        return [{"name": "durable", "valueBoolean": False}]
    counts = {"holders": found.holders, "holders-needed": found.needed} if found.needed else {}
    return [
        {"name": "durable", "valueBoolean": found.status == DURABLE},
        *({"name": name, "valueUnsignedInt": count} for name, count in counts.items()),
    ]


def _patch_target(entry: Entry) -> Any:
    """Return the author's resource, without the references that meant something only in an imported file.

    Elements with such a reference, and those that name the patient, are taken as the endpoint serves them.
    """
    resource = decode(entry.original)
    for name, value in resource.items():
        if name != "meta" and (name in ABOUT or _LOCAL_REFERENCE.search(encode(value))):
            resource[name] = decode(encode(entry.resource[name]))  # A copy, because the chart is shared.
    return resource


async def _resource(request: web.Request) -> tuple[bytes, dict[str, Any]]:
    try:
        return await incoming.resource(request)
    except Refused as refusal:
        raise as_http_error(refusal) from None


async def _strict(raw: bytes) -> Any:
    try:
        return await incoming.parsed(raw)
    except Refused as refusal:
        raise as_http_error(refusal) from None


async def _answered(request: web.Request, done: WriteResult) -> web.StreamResponse:
    """Build a write's response according to the Prefer header."""
    entry, base = done.entry, base_of(request)
    headers: dict[str, str] = {
        hdrs.ETAG: f'W/"{entry.version}"',
        hdrs.LOCATION: f"{base}/{entry.type}/{entry.id}/_history/{entry.version}",
        hdrs.LAST_MODIFIED: http_date(entry.recorded_ms),
    }
    wish = incoming.preferred_return(request)
    if wish == "minimal":
        return web.Response(status=done.status, headers={**headers, **PRIVATE})
    if wish == "representation":
        return await fhir_response(request, encoded(entry), status=done.status, headers=headers)
    told_ = outcome_of(
        "information",
        "informational",
        "The resource was saved and will be on the ledger shortly. Use $anchor to check.",
    )
    return await fhir_response(request, told_, status=done.status, headers=headers)
