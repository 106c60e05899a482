"""Process transaction Bundles, which are atomic, and batch Bundles, whose entries are independent.

References by fullUrl are stored unchanged, and resolved when the chart is read.

Source: FHIR R4 http.html#transaction.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from consilium.client.session import new_id
from consilium.formats.fhir.strict_json import original_resources
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.authentication import require_scope
from consilium.gateway.rest.outcomes import kind_of, outcome
from consilium.gateway.writes.changes import (
    IncomingResource,
    ResourceWriter,
    WriteResult,
    idempotency_key,
    require_own,
)
from consilium.gateway.writes.errors import as_http_error
from consilium.gateway.writes.incoming import version_of
from consilium.gateway.writes.pending_writes import CurrentVersion
from consilium.ingest.queue.api import Change
from consilium.ingest.readers.fhir_json import read_document
from consilium.ingest.readers.reader import Resource
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.problems import Problem, refuse
from consilium.ledger.errors import Refused

BATCH_ENTRIES_MAX: Final = 1_000
AT_ONCE_MAX: Final = 32
_LETTERS: Final[Mapping[str, str]] = {"POST": "c", "PUT": "u"}


@dataclass(frozen=True, slots=True)
class _TransactionEntry:
    """A transaction entry, the version that it replaces, and any resource that its `ifNoneExist` matched.

    A matched entry is still queued. The pipeline deduplicates it and resolves other entries' references to it.
    """

    brought: IncomingResource
    change: Change
    before: CurrentVersion | None
    existing: CurrentVersion | None


class Bundles:
    """Processes Bundles posted to the base URL. Errors are raised as Refused with an HTTP status."""

    def __init__(self, changing: ResourceWriter) -> None:
        self._changing = changing

    async def take(
        self, asker: FhirRequester, raw: bytes, value: Mapping[str, Any], base: str
    ) -> dict[str, Any]:
        """Process a transaction or batch, and return the response Bundle."""
        kind = value.get("type")
        if value.get("resourceType") != "Bundle" or kind not in ("batch", "transaction"):
            raise Refused(
                "gateway.bad_request", "this URL accepts only a Bundle of type transaction or batch"
            )
        take = self._transaction if kind == "transaction" else self._batch
        return {
            "resourceType": "Bundle",
            "type": f"{kind}-response",
            "entry": await take(asker, raw, value, base),
        }

    async def _transaction(
        self, asker: FhirRequester, raw: bytes, value: Mapping[str, Any], base: str
    ) -> list[dict[str, Any]]:
        try:
            document = await asyncio.to_thread(read_document, raw)
            items = list(document.items)
            faults = [one for one in items if isinstance(one, Problem)]
            if faults:
                raise refuse(faults)
        except Refused as refusal:
            raise as_http_error(refusal) from None
        resources = [one for one in items if isinstance(one, Resource)]
        requests = [entry["request"] for entry in value["entry"] if isinstance(entry.get("request"), dict)]
        if len(requests) != len(resources):
            raise Refused(
                "gateway.bad_request", "every entry of a transaction needs a request and a resource"
            )
        asked = [
            await self._asked(asker, one, request, base)
            for one, request in zip(resources, requests, strict=True)
        ]
        key = idempotency_key(
            asker, "transaction", raw, *(one.before.entry.record for one in asked if one.before)
        )
        records = await self._changing.take(asker, key, *(one.change for one in asked))
        return [
            {"response": await self._response(one, record)}
            for one, record in zip(asked, records, strict=True)
        ]

    async def _response(self, one: _TransactionEntry, record: bytes | None) -> dict[str, Any]:
        if one.existing is not None:
            return response_of(WriteResult(200, one.existing))
        if record is None:
            return {"status": "204 No Content"}
        status, before = "200 OK", one.before
        version = 1 if before is None or not before.entry.record else int(before.entry.version) + 1
        identifier = "" if before is None else before.entry.id
        if before is None:
            status, identifier = "201 Created", await self._changing.identifier(one.brought.kind, record)
        location = f"{one.brought.kind}/{identifier}/_history/{version}"
        return {"status": status, "location": location, "etag": f'W/"{version}"'}

    async def _asked(
        self, asker: FhirRequester, one: Resource, request: Mapping[str, Any], base: str
    ) -> _TransactionEntry:
        kind, record = str(one.value.get("resourceType")), new_id()
        method, url = str(request.get("method")), str(request.get("url"))
        if method not in _LETTERS:
            raise Refused(
                "gateway.bad_request", "an entry of a transaction must write a resource with POST or PUT"
            )
        require_scope(asker, _LETTERS[method], kind)
        brought = IncomingResource(kind, one.raw, one.value, base, str(request.get("ifNoneExist") or ""))
        require_own(asker, brought)
        condition, before = one.condition, None
        if method == "PUT" and "?" not in url:
            identifier = url.rpartition("/")[2]
            version = condition.version if condition is not None else ""
            before = await self._changing.current(asker, kind, identifier, version or None)
            condition = Condition(is_update=True, record=before.entry.record)
        reference = one.full_url or f"{base}/{kind}/{record.hex()}"
        change = Change(reference, one.raw, record=record, condition=condition)
        return _TransactionEntry(brought, change, before, await self._changing.existing(asker, brought))

    async def _batch(
        self, asker: FhirRequester, raw: bytes, value: Mapping[str, Any], base: str
    ) -> list[dict[str, Any]]:
        entries = value.get("entry")
        if not isinstance(entries, list) or not 1 <= len(entries) <= BATCH_ENTRIES_MAX:
            raise Refused("gateway.bad_request", f"a batch must have 1 to {BATCH_ENTRIES_MAX} entries")
        if not all(isinstance(one, dict) for one in entries):
            raise Refused("gateway.bad_request", "each entry of a batch must be a JSON object")
        room = asyncio.Semaphore(AT_ONCE_MAX)

        async def one(entry: Mapping[str, Any], original: bytes) -> dict[str, Any]:
            async with room:
                try:
                    done = await self._one(asker, entry, original, base)
                except Refused as refusal:
                    refused = {"status": str(kind_of(refusal).status), "outcome": outcome(refusal)}
                    return {"response": refused}
            return {"response": response_of(done)}

        return await asyncio.gather(*map(one, entries, original_resources(raw)))

    async def _one(
        self, asker: FhirRequester, entry: Mapping[str, Any], raw: bytes, base: str
    ) -> WriteResult:
        request, resource = entry.get("request"), entry.get("resource")
        if (
            not isinstance(request, dict)
            or not isinstance(resource, dict)
            or str(request.get("method")) not in _LETTERS
        ):
            raise Refused("gateway.bad_request", "an entry of a batch must write a resource with POST or PUT")
        kind, _, identifier = str(request.get("url")).removeprefix(base).strip("/").partition("/")
        if "?" in kind:
            raise Refused("gateway.bad_request", "a conditional update is supported only in a transaction")
        require_scope(asker, _LETTERS[request["method"]], kind)
        brought = IncomingResource(kind, raw, resource, base, str(request.get("ifNoneExist") or ""))
        if request["method"] == "POST":
            return await self._changing.create(asker, brought)
        version = version_of(request.get("ifMatch"))
        return await self._changing.update(asker, brought, identifier, version)


def response_of(done: WriteResult) -> dict[str, Any]:
    """Return the `response` element for a written resource."""
    entry = done.entry
    return {
        "status": "201 Created" if done.status == 201 else "200 OK",
        "location": f"{entry.type}/{entry.id}/_history/{entry.version}",
        "etag": f'W/"{entry.version}"',
    }
