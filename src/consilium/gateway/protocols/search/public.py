"""Search resources that concern no patient and need no login, such as the entries of a directory."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final
from urllib.parse import urlencode

from consilium.gateway.protocols.search.cursors import Place
from consilium.gateway.protocols.search.pages import search
from consilium.gateway.protocols.search.projection import is_whole, subset_of
from consilium.gateway.protocols.search.query import parse
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.ledger.errors import Refused

AFTER: Final = "_after"
"""The paging parameter: the number of matches that were sent, a dot, and the id of the last one."""


def search_public(
    resources: Sequence[Mapping[str, Any]],
    resource_type: str,
    query_values: Mapping[str, Sequence[str]],
    base: str,
) -> dict[str, Any]:
    """Return one page of a search as a Bundle. This call blocks. Raises Refused `search.*` or `gateway.bad_request`."""
    pairs = [(name, value) for name, values in query_values.items() if name != AFTER for value in values]
    query = parse(resource_type, pairs, base=base)
    resume_position = None
    if AFTER in query_values:
        sent_count, _, last_id = query_values[AFTER][0].partition(".")
        if not (sent_count.isascii() and sent_count.isdigit() and len(sent_count) < 10):
            raise Refused("gateway.bad_request", f"{AFTER}: use the `next` link of the previous page")
        resume_position = Place(resource_type, query.parameters, last_id, int(sent_count))
    entries = [
        Entry(resource["resourceType"], resource["id"], "1", resource, b"", b"", b"", 0)
        for resource in resources
    ]
    page = search([OpenChart(b"", entries, 0)], query, after=resume_position)

    def link(relation: str, *positions: str) -> dict[str, str]:
        parameters = [*query.parameters, *((AFTER, position) for position in positions)]
        return {"relation": relation, "url": f"{base}/{resource_type}?{urlencode(parameters)}".rstrip("?")}

    links = [link("self", *query_values.get(AFTER, ())[:1])]
    if page.next_position is not None:
        links.append(link("next", f"{page.next_position.passed}.{page.next_position.last}"))
    bundle_entries = [
        {
            "fullUrl": f"{base}/{entry.type}/{entry.id}",
            "resource": entry.resource if is_whole(query, entry.type) else subset_of(entry.resource, query),
            "search": {"mode": mode},
        }
        for mode, mode_entries in (("match", page.matches), ("include", page.included))
        for entry in mode_entries
    ]
    bundle = {"resourceType": "Bundle", "type": "searchset", "total": page.total, "link": links}
    return bundle | ({"entry": bundle_entries} if bundle_entries else {})
