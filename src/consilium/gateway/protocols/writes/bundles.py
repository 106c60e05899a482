"""Process transaction Bundles, which are atomic, and batch Bundles, whose entries are independent.

Source: FHIR R4 http.html#transaction, #transaction-response.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Mapping, Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Any, Final

from consilium.client.operations.charts.accounting_export import instant
from consilium.database import TRANSIENT
from consilium.formats.fhir import definitions
from consilium.formats.fhir.strict_json import original_resources
from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.rest.bundles import raw as encoded
from consilium.gateway.protocols.rest.outcomes import (
    ElementProblem,
    HttpError,
    kind_of,
    outcome,
    public_refusal,
)
from consilium.gateway.protocols.writes import incoming
from consilium.gateway.protocols.writes.errors import MALFORMED, TOO_LARGE, as_http_error
from consilium.gateway.protocols.writes.requests import (
    SCOPE_LETTERS,
    Writer,
    WriteRequest,
    WriteResult,
    result_outcome,
)
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.readers import reference_names
from consilium.ingest.validation.bundle import LIMITS
from consilium.ledger.errors import Refused

BATCH_ENTRIES_MAX: Final = 1_000
CONCURRENT_ENTRIES_MAX: Final = 32
PROFILES_MAX: Final = 16


class BundleProcessor:
    """Processes one Bundle that was posted to the base URL. `prefer` is the `Prefer: return` value."""

    def __init__(self, writer: Writer, requester: FhirRequester, base: str, prefer: str) -> None:
        self._writer = writer
        self._requester = requester
        self._base = base
        self._prefer = prefer
        self._profiles: tuple[str, ...] = ()

    async def process(self, raw: bytes, bundle: Mapping[str, Any]) -> dict[str, Any]:
        """Process a transaction or batch, and return the response Bundle. Raises Refused with an HTTP status."""
        bundle_type, entries = bundle.get("type"), bundle.get("entry", [])
        if bundle.get("resourceType") != "Bundle" or bundle_type not in ("batch", "transaction"):
            raise Refused(
                "gateway.bad_request", "this URL accepts only a Bundle of type transaction or batch"
            )
        if (
            not isinstance(entries, list)
            or not entries
            or not all(isinstance(entry, dict) for entry in entries)
        ):
            raise _malformed("Bundle.entry", "must be a list of at least one object")
        limit = BATCH_ENTRIES_MAX if bundle_type == "batch" else LIMITS.entries_max
        if len(entries) > limit:
            raise HttpError(
                "bundle.oversized", f"a {bundle_type} may have at most {limit} entries", TOO_LARGE
            )
        claimed_profiles = next(iter(parts(bundle.get("meta"))), {}).get("profile")
        self._profiles = (
            tuple(map(text, claimed_profiles[:PROFILES_MAX])) if isinstance(claimed_profiles, list) else ()
        )
        originals = await asyncio.to_thread(original_resources, raw)
        process = self._transaction if bundle_type == "transaction" else self._batch
        return {
            "resourceType": "Bundle",
            "type": f"{bundle_type}-response",
            "entry": await process(entries, originals),
        }

    async def _transaction(
        self, entries: Sequence[Mapping[str, Any]], originals: Sequence[bytes]
    ) -> list[dict[str, Any]]:
        requests = [
            await self._request(index, *entry_and_original)
            for index, entry_and_original in enumerate(zip(entries, originals, strict=True))
        ]
        first_index_by_url: dict[str, int | None] = {}
        for request in (request for request in requests if request.full_url):
            if (
                first_index_by_url.setdefault(
                    reference_names.normalise_reference(request.full_url), request.index
                )
                != request.index
            ):
                raise _malformed(f"Bundle.entry[{request.index}].fullUrl", "repeats that of an earlier entry")
        return [
            self._entry(write_result)
            for write_result in await self._writer.write(self._requester, requests, self._base)
        ]

    async def _batch(
        self, entries: Sequence[Mapping[str, Any]], originals: Sequence[bytes]
    ) -> list[dict[str, Any]]:
        """Process Patients first and then the other entries. Only plain creates run concurrently.

        If the database fails, the remaining entries are not tried. If no entry was stored, the whole batch is refused.
        """
        outages: list[Refused] = []
        responses: dict[int, dict[str, Any]] = {}
        semaphore = asyncio.Semaphore(CONCURRENT_ENTRIES_MAX)

        async def process(index: int) -> None:
            async with semaphore:
                try:
                    if outages:
                        raise Refused(outages[0].code)
                    request = replace(
                        await self._request(index, entries[index], originals[index]), index=None
                    )
                    (write_result,) = await self._writer.write(self._requester, [request], self._base)
                    responses[index] = self._entry(write_result)
                except Refused as refusal:
                    if refusal.code in TRANSIENT:
                        outages.append(refusal)
                    status = _status_line(kind_of(refusal).status)
                    responses[index] = {
                        "response": {"status": status, "outcome": outcome(public_refusal(refusal))}
                    }

        stages = [_stage(entry) for entry in entries]
        for index in sorted(range(len(entries)), key=stages.__getitem__):
            if stages[index] < _CONCURRENT:
                await process(index)
        await asyncio.gather(*(process(index) for index, stage in enumerate(stages) if stage == _CONCURRENT))
        if outages and not any(
            response_entry["response"]["status"].startswith("2") for response_entry in responses.values()
        ):
            raise outages[0]
        return [responses[index] for index in range(len(entries))]

    async def _request(self, index: int, entry: Mapping[str, Any], raw: bytes) -> WriteRequest:
        """Parse an entry. Raises Refused `gateway.bad_request` with the path of the wrong element."""
        path, request, resource = f"Bundle.entry[{index}]", entry.get("request"), entry.get("resource")
        if not isinstance(request, dict):
            raise _malformed(f"{path}.request", "is missing")
        for name, field_value in (
            ("fullUrl", entry.get("fullUrl")),
            *((f"request.{field_name}", request.get(field_name)) for field_name in _TEXTS),
        ):
            if not isinstance(field_value, str | None):
                raise _malformed(f"{path}.{name}", "must be a string")
        method = request.get("method") or ""
        if method not in SCOPE_LETTERS:
            raise _malformed(f"{path}.request.method", "must be POST, PUT, PATCH or DELETE")
        for name in ("ifNoneMatch", "ifModifiedSince", "ifMatch" if method == "POST" else "ifNoneExist"):
            if name in request:
                raise _malformed(f"{path}.request.{name}", f"does not apply to {method}")
        location, is_search, query = (request.get("url") or "").removeprefix(self._base).partition("?")
        resource_type, _, identifier = location.strip("/").partition("/")
        if resource_type not in definitions.resource_types() or (is_search and identifier):
            raise _malformed(f"{path}.request.url", "must be a resource type, `Type/id` or `Type?search`")
        if not (resource is None if method == "DELETE" else isinstance(resource, dict)):
            raise _malformed(
                f"{path}.resource", "must be absent" if method == "DELETE" else "must be a resource"
            )
        try:
            version = incoming.version_of(request.get("ifMatch"))
        except Refused:
            raise _malformed(f"{path}.request.ifMatch", 'must name a version, as in W/"3"') from None
        has_body = method != "PATCH" and resource is not None
        write_request = WriteRequest(
            method,
            resource_type,
            id="" if method == "POST" else identifier,
            condition=query if is_search else request.get("ifNoneExist"),
            version=version,
            raw=raw if has_body else b"",
            value=entry["resource"] if has_body else {},
            full_url=entry.get("fullUrl") or "",
            index=index,
            bundle_profiles=self._profiles,
            returns_resource=self._prefer == "representation",
        )
        if method == "PATCH":
            return await _with_patch(write_request, resource, f"{path}.resource")
        return write_request

    def _entry(self, write_result: WriteResult) -> dict[str, Any]:
        response: dict[str, Any] = {"status": _status_line(write_result.status)}
        entry, resource_fields = write_result.entry, {}
        if entry is not None:
            if not entry.deleted:
                response["location"] = f"{entry.type}/{entry.id}/_history/{entry.version}"
            response["etag"] = f'W/"{entry.version}"'
            if entry.recorded_ms:
                response["lastModified"] = instant(entry.recorded_ms)
            if self._prefer == "representation" and write_result.is_readable and not entry.deleted:
                resource_fields = {
                    "fullUrl": f"{self._base}/{entry.type}/{entry.id}",
                    "resource": encoded(entry),
                }
        if self._prefer == "OperationOutcome" or write_result.warning:
            response["outcome"] = result_outcome(write_result)
        return {**resource_fields, "response": response}


_TEXTS: Final = ("method", "url", "ifNoneExist")
_CONCURRENT: Final = 2


def _stage(entry: Mapping[str, Any]) -> int:
    request = entry.get("request")
    if not isinstance(request, dict) or str(request.get("url")).startswith("Patient"):
        return 0
    return _CONCURRENT if request.get("method") == "POST" and "ifNoneExist" not in request else 1


async def _with_patch(request: WriteRequest, binary: Any, path: str) -> WriteRequest:
    """Add the patch that an entry carries in a Binary, or the change of status in a FHIRPath Patch."""
    if binary.get("resourceType") == "Parameters":
        return replace(request, patch=_status_patch(request.kind, binary, path))
    media_type = binary.get("contentType")
    if binary.get("resourceType") != "Binary" or media_type not in (incoming.PATCH, *incoming.MERGES):
        raise _malformed(path, f"must be a Binary with the content type {incoming.PATCH}")
    try:
        patch = await incoming.parsed(base64.b64decode(binary.get("data", "")))
    except ValueError, TypeError:
        raise _malformed(f"{path}.data", "must be base64") from None
    except Refused as refusal:
        raise as_http_error(refusal) from None
    return replace(request, patch=patch, merges=media_type != incoming.PATCH)


def _status_patch(resource_type: str, parameters: Mapping[str, Any], path: str) -> list[dict[str, str]]:
    """Convert the only supported FHIRPath Patch, by which IHE MHD supersedes a document, to a JSON Patch."""
    operations = parts(parameters.get("parameter"))
    parts_by_name = {
        text(part.get("name")): text(part.get("valueCode") or part.get("valueString"))
        for operation in operations
        for part in parts(operation.get("part"))
    }
    status = parts_by_name.pop("value", "")
    if (
        len(operations) != 1
        or not status
        or parts_by_name != {"type": "replace", "path": f"{resource_type}.status"}
    ):
        raise _malformed(
            path, f"may only replace {resource_type}.status; send other changes as a JSON Patch in a Binary"
        )
    return [{"op": "replace", "path": "/status", "value": status}]


def _status_line(status: int) -> str:
    return f"{status} {HTTPStatus(status).phrase}"


def _malformed(path: str, reason: str) -> HttpError:
    return HttpError("gateway.bad_request", "", MALFORMED, [ElementProblem(path, reason)])
