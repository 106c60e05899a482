"""Offset paging for `$everything` and histories, with the parameters `_count` and `_from`."""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import urlencode

from aiohttp import web

from consilium.gateway.protocols.rest.addresses import ROOT, base_of
from consilium.gateway.protocols.rest.parameters import OperationParameters
from consilium.gateway.shared.charts.chart import Entry


def page_of(
    request: web.Request, parameters: OperationParameters, entries: Sequence[Entry]
) -> tuple[Sequence[Entry], str | None]:
    """Return the requested page, and the URL of the next page if there is one. Raises Refused `gateway.bad_request`."""
    start, count = parameters.number("_from") or 0, parameters.number("_count")
    if count is None:
        return entries[start:], None
    page = entries[start : start + count]
    if not count or start + count >= len(entries):
        return page, None
    retained_pairs = [
        (name, text) for name, texts in parameters.texts.items() for text in texts if name != "_from"
    ]
    query = urlencode([*retained_pairs, ("_from", start + count)])
    return page, f"{base_of(request)}{request.path.removeprefix(ROOT)}?{query}"
