"""Bundles that answer with resources of charts: searches, and operations that give several.

Source: FHIR R4 bundle.html#searchset, search.html#3.1.1.4.5.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from consilium.gateway.charts.chart import Entry
from consilium.gateway.core import partial_results
from consilium.gateway.rest.responses import encode


def raw(entry: Entry) -> msgspec.Raw:
    """A resource as it is sent, digit by digit as its author wrote it, to be put into a Bundle or an answer."""
    return msgspec.Raw(entry.body or encode(entry.resource))


def bundle_entry(entry: Entry, base: str, mode: str = "match") -> dict[str, Any]:
    """A resource as an entry of a searchset."""
    return {
        "fullUrl": f"{base}/{entry.type}/{entry.id}",
        "resource": raw(entry),
        "search": {"mode": mode},
    }


def searchset(
    entries: Iterable[dict[str, Any]], address: str, total: int | None, further: str | None = None
) -> dict[str, Any]:
    """What was found at an address, and the note that something may be missing. `total` counts the matches of all
    pages, `further` is the address of the next one."""
    links = [{"relation": "self", "url": address}]
    if further is not None:
        links.append({"relation": "next", "url": further})
    return {
        "resourceType": "Bundle",
        "type": "searchset",
        **({} if total is None else {"total": total}),
        "link": links,
        "entry": [*entries, partial_results.entry()],
    }
