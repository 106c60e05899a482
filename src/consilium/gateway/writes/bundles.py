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
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.bundles import raw as encoded
from consilium.gateway.rest.outcomes import ElementProblem, HttpError, kind_of, outcome, public_refusal
from consilium.gateway.writes import incoming
from consilium.gateway.writes.errors import MALFORMED, TOO_LARGE, as_http_error
from consilium.gateway.writes.requests import SCOPE_LETTERS, Writer, WriteRequest, WriteResult, result_outcome
from consilium.ingest.readers import reference_names
from consilium.ingest.validation.bundle import LIMITS
from consilium.ledger.errors import Refused

BATCH_ENTRIES_MAX: Final = 1_000
AT_ONCE_MAX: Final = 32
PROFILES_MAX: Final = 16


class BundleProcessor:
    """Processes one Bundle that was posted to the base URL. `prefer` is the `Prefer: return` value."""

    def __init__(self, writer: Writer, requester: FhirRequester, base: str, prefer: str) -> None:
        self._writer = writer
        self._requester = requester
        self._base = base
        self._prefer = prefer
        self._profiles: tuple[str, ...] = ()

    async def process(self, raw: bytes, value: Mapping[str, Any]) -> dict[str, Any]:
        """Process a transaction or batch, and return the response Bundle. Raises Refused with an HTTP status."""
        kind, entries = value.get("type"), value.get("entry", [])
        if value.get("resourceType") != "Bundle" or kind not in ("batch", "transaction"):
            raise Refused(
                "gateway.bad_request", "this URL accepts only a Bundle of type transaction or batch"
            )
        if not isinstance(entries, list) or not entries or not all(isinstance(one, dict) for one in entries):
            raise _malformed("Bundle.entry", "must be a list of at least one object")
        limit = BATCH_ENTRIES_MAX if kind == "batch" else LIMITS.entries_max
        if len(entries) > limit:
            raise HttpError("bundle.oversized", f"a {kind} may have at most {limit} entries", TOO_LARGE)
        claimed = next(iter(parts(value.get("meta"))), {}).get("profile")
        self._profiles = tuple(map(text, claimed[:PROFILES_MAX])) if isinstance(claimed, list) else ()
        originals = await asyncio.to_thread(original_resources, raw)
        process = self._transaction if kind == "transaction" else self._batch
        return {
            "resourceType": "Bundle",
            "type": f"{kind}-response",
            "entry": await process(entries, originals),
        }

    async def _transaction(
        self, entries: Sequence[Mapping[str, Any]], originals: Sequence[bytes]
    ) -> list[dict[str, Any]]:
        requests = [
            await self._request(index, *one) for index, one in enumerate(zip(entries, originals, strict=True))
        ]
        first: dict[str, int | None] = {}
        for one in (one for one in requests if one.full_url):
            if first.setdefault(reference_names.normalise_reference(one.full_url), one.index) != one.index:
                raise _malformed(f"Bundle.entry[{one.index}].fullUrl", "repeats that of an earlier entry")
        return [self._entry(one) for one in await self._writer.write(self._requester, requests, self._base)]

    async def _batch(
        self, entries: Sequence[Mapping[str, Any]], originals: Sequence[bytes]
    ) -> list[dict[str, Any]]:
        """Process Patients first and then the other entries. Only plain creates run concurrently.

        If the database fails, the remaining entries are not tried. If no entry was stored, the whole batch is refused.
        """
        outages: list[Refused] = []
        responses: dict[int, dict[str, Any]] = {}
        room = asyncio.Semaphore(AT_ONCE_MAX)

        async def process(index: int) -> None:
            async with room:
                try:
                    if outages:
                        raise Refused(outages[0].code)
                    request = replace(
                        await self._request(index, entries[index], originals[index]), index=None
                    )
                    (result,) = await self._writer.write(self._requester, [request], self._base)
                    responses[index] = self._entry(result)
                except Refused as refusal:
                    if refusal.code in TRANSIENT:
                        outages.append(refusal)
                    status = _status_line(kind_of(refusal).status)
                    responses[index] = {
                        "response": {"status": status, "outcome": outcome(public_refusal(refusal))}
                    }

        stages = [_stage(one) for one in entries]
        for index in sorted(range(len(entries)), key=stages.__getitem__):
            if stages[index] < _CONCURRENT:
                await process(index)
        await asyncio.gather(*(process(index) for index, stage in enumerate(stages) if stage == _CONCURRENT))
        if outages and not any(one["response"]["status"].startswith("2") for one in responses.values()):
            raise outages[0]
        return [responses[index] for index in range(len(entries))]

    async def _request(self, index: int, entry: Mapping[str, Any], raw: bytes) -> WriteRequest:
        """Parse an entry. Raises Refused `gateway.bad_request` with the path of the wrong element."""
        path, request, resource = f"Bundle.entry[{index}]", entry.get("request"), entry.get("resource")
        if not isinstance(request, dict):
            raise _malformed(f"{path}.request", "is missing")
        for name, given in (
            ("fullUrl", entry.get("fullUrl")),
            *((f"request.{one}", request.get(one)) for one in _TEXTS),
        ):
            if not isinstance(given, str | None):
                raise _malformed(f"{path}.{name}", "must be a string")
        method = request.get("method") or ""
        if method not in SCOPE_LETTERS:
            raise _malformed(f"{path}.request.method", "must be POST, PUT, PATCH or DELETE")
        for name in ("ifNoneMatch", "ifModifiedSince", "ifMatch" if method == "POST" else "ifNoneExist"):
            if name in request:
                raise _malformed(f"{path}.request.{name}", f"does not apply to {method}")
        location, is_search, query = request.get("url", "").removeprefix(self._base).partition("?")
        kind, _, identifier = location.strip("/").partition("/")
        if kind not in definitions.resource_types() or (is_search and identifier):
            raise _malformed(f"{path}.request.url", "must be a resource type, `Type/id` or `Type?search`")
        if isinstance(resource, dict) == (method == "DELETE"):
            raise _malformed(
                f"{path}.resource", "must be absent" if method == "DELETE" else "must be a resource"
            )
        try:
            version = incoming.version_of(request.get("ifMatch"))
        except Refused:
            raise _malformed(f"{path}.request.ifMatch", 'must name a version, as in W/"3"') from None
        parsed = WriteRequest(
            method,
            kind,
            id="" if method == "POST" else identifier,
            condition=query if is_search else request.get("ifNoneExist"),
            version=version,
            full_url=entry.get("fullUrl") or "",
            index=index,
            bundle_profiles=self._profiles,
        )
        if method == "PATCH":
            return await _with_patch(parsed, resource, f"{path}.resource")
        return replace(parsed, raw=raw, value=resource) if resource is not None else parsed

    def _entry(self, result: WriteResult) -> dict[str, Any]:
        response: dict[str, Any] = {"status": _status_line(result.status)}
        entry, found = result.entry, {}
        if entry is not None:
            if not entry.deleted:
                response["location"] = f"{entry.type}/{entry.id}/_history/{entry.version}"
            response["etag"] = f'W/"{entry.version}"'
            if entry.recorded_ms:
                response["lastModified"] = instant(entry.recorded_ms)
            if self._prefer == "representation" and result.is_readable and not entry.deleted:
                found = {"fullUrl": f"{self._base}/{entry.type}/{entry.id}", "resource": encoded(entry)}
        if self._prefer == "OperationOutcome" or result.warning:
            response["outcome"] = result_outcome(result)
        return {**found, "response": response}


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
    except (ValueError, TypeError):
        raise _malformed(f"{path}.data", "must be base64") from None
    except Refused as refusal:
        raise as_http_error(refusal) from None
    return replace(request, patch=patch, merges=media_type != incoming.PATCH)


def _status_patch(kind: str, parameters: Mapping[str, Any], path: str) -> list[dict[str, str]]:
    """Convert the only supported FHIRPath Patch, by which IHE MHD supersedes a document, to a JSON Patch."""
    operations = parts(parameters.get("parameter"))
    given = {
        text(part.get("name")): text(part.get("valueCode") or part.get("valueString"))
        for operation in operations
        for part in parts(operation.get("part"))
    }
    status = given.pop("value", "")
    if len(operations) != 1 or not status or given != {"type": "replace", "path": f"{kind}.status"}:
        raise _malformed(
            path, f"may only replace {kind}.status; send other changes as a JSON Patch in a Binary"
        )
    return [{"op": "replace", "path": "/status", "value": status}]


def _status_line(status: int) -> str:
    return f"{status} {HTTPStatus(status).phrase}"


def _malformed(path: str, reason: str) -> HttpError:
    return HttpError("gateway.bad_request", "", MALFORMED, [ElementProblem(path, reason)])
