"""Build the history Bundle of one resource.

Source: FHIR R4 http.html#history.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final
from urllib.parse import urlencode

from aiohttp import web

from consilium.client.operations.charts.accounting_export import instant
from consilium.gateway.charts.chart import Entry
from consilium.gateway.rest.addresses import base_of, self_of
from consilium.gateway.rest.bundles import declare_entry, raw
from consilium.gateway.rest.paging import page_of
from consilium.gateway.rest.parameters import OperationParameters

PARAMETERS: Final = ("_at", "_count", "_from", "_since")


def bundle(request: web.Request, asked: OperationParameters, versions: Sequence[Entry]) -> dict[str, Any]:
    """Return a page of the matching versions, which are newest first. Raises Refused `gateway.bad_request`."""
    declare_entry(versions[0])  # Even an empty page reveals that the resource exists.
    found = list(_matching(versions, asked))
    page, further = page_of(request, asked, found)
    # A history cannot have an outcome entry, so the self link shows which parameters were used.
    used = urlencode([one for one in request.query.items() if one[0] not in asked.ignored])
    links = [{"relation": "self", "url": f"{self_of(request).partition('?')[0]}?{used}".rstrip("?")}]
    if further is not None:
        links.append({"relation": "next", "url": further})
    entries = {"entry": [_entry(one, base_of(request)) for one in page]} if page else {}
    return {"resourceType": "Bundle", "type": "history", "total": len(found), "link": links, **entries}


def etag(entry: Entry) -> str:
    """Return a version's entity tag."""
    return f'W/"{entry.version}"'


def _matching(versions: Sequence[Entry], asked: OperationParameters) -> Iterator[Entry]:
    """Yield the versions that were created at or after `_since`, and were current at some time during `_at`."""
    since, at = asked.time("_since"), asked.time("_at")
    replaced_ms: int | None = None
    for version in versions:
        is_old = since is not None and version.recorded_ms < (since.start_ms or 0)
        is_before = at is not None and replaced_ms is not None and replaced_ms <= (at.start_ms or 0)
        is_after = at is not None and at.end_ms is not None and version.recorded_ms >= at.end_ms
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
