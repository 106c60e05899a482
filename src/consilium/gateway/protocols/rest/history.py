"""Build the history Bundle of one resource.

Source: FHIR R4 http.html#history.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final
from urllib.parse import urlencode

from aiohttp import web

from consilium.client.operations.charts.accounting_export import instant
from consilium.gateway.protocols.rest.addresses import base_of, self_of
from consilium.gateway.protocols.rest.bundles import declare_entry, raw
from consilium.gateway.protocols.rest.paging import page_of
from consilium.gateway.protocols.rest.parameters import OperationParameters
from consilium.gateway.shared.charts.chart import Entry

PARAMETERS: Final = ("_at", "_count", "_from", "_since")


def bundle(
    request: web.Request, parameters: OperationParameters, versions: Sequence[Entry]
) -> dict[str, Any]:
    """Return a page of the matching versions, which are newest first. Raises Refused `gateway.bad_request`."""
    declare_entry(versions[0])  # Even an empty page reveals that the resource exists.
    matching_versions = list(_matching_versions(versions, parameters))
    page, next_url = page_of(request, parameters, matching_versions)
    # A history cannot have an outcome entry, so the self link shows which parameters were used.
    used_query = urlencode(
        [query_pair for query_pair in request.query.items() if query_pair[0] not in parameters.ignored]
    )
    links = [{"relation": "self", "url": f"{self_of(request).partition('?')[0]}?{used_query}".rstrip("?")}]
    if next_url is not None:
        links.append({"relation": "next", "url": next_url})
    entries = {"entry": [_entry(version, base_of(request)) for version in page]} if page else {}
    return {
        "resourceType": "Bundle",
        "type": "history",
        "total": len(matching_versions),
        "link": links,
        **entries,
    }


def etag(entry: Entry) -> str:
    """Return a version's entity tag."""
    return f'W/"{entry.version}"'


def _matching_versions(versions: Sequence[Entry], parameters: OperationParameters) -> Iterator[Entry]:
    """Yield the versions that were created at or after `_since`, and were current at some time during `_at`."""
    since_interval, at_interval = parameters.time("_since"), parameters.time("_at")
    replaced_ms: int | None = None
    for version in versions:
        is_old = since_interval is not None and version.recorded_ms < (since_interval.start_ms or 0)
        is_before = (
            at_interval is not None and replaced_ms is not None and replaced_ms <= (at_interval.start_ms or 0)
        )
        is_after = (
            at_interval is not None
            and at_interval.end_ms is not None
            and version.recorded_ms >= at_interval.end_ms
        )
        if not (is_old or is_before or is_after):
            yield version
        replaced_ms = version.recorded_ms


def _entry(version: Entry, base: str) -> dict[str, Any]:
    declare_entry(version)
    url = f"{version.type}/{version.id}"
    method, status = (
        ("DELETE", "204")
        if version.deleted
        else ("POST", "201")
        if version.version == "1"
        else ("PUT", "200")
    )
    return {
        "fullUrl": f"{base}/{url}",
        **({} if version.deleted else {"resource": raw(version)}),
        "request": {"method": method, "url": version.type if method == "POST" else url},
        "response": {"status": status, "etag": etag(version), "lastModified": instant(version.recorded_ms)},
    }
