"""Search resources that concern no patient and need no login, such as the entries of a directory."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final
from urllib.parse import urlencode

from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.search.cursors import Place
from consilium.gateway.search.pages import search
from consilium.gateway.search.projection import is_whole, shown
from consilium.gateway.search.query import parse
from consilium.ledger.errors import Refused

AFTER: Final = "_after"
"""The paging parameter: the number of matches that were sent, a dot, and the id of the last one."""


def search_public(
    resources: Sequence[Mapping[str, Any]], kind: str, given: Mapping[str, Sequence[str]], base: str
) -> dict[str, Any]:
    """Return one page of a search as a Bundle. This call blocks. Raises Refused `search.*` or `gateway.bad_request`."""
    pairs = [(name, value) for name, values in given.items() if name != AFTER for value in values]
    query = parse(kind, pairs, base=base)
    after = None
    if AFTER in given:
        passed, _, last = given[AFTER][0].partition(".")
        if not (passed.isascii() and passed.isdigit() and len(passed) < 10):
            raise Refused("gateway.bad_request", f"{AFTER}: use the `next` link of the previous page")
        after = Place(kind, query.given, last, int(passed))
    entries = [Entry(one["resourceType"], one["id"], "1", one, b"", b"", b"", 0) for one in resources]
    page = search([OpenChart(b"", entries, 0)], query, after=after)

    def link(relation: str, *positions: str) -> dict[str, str]:
        parameters = [*query.given, *((AFTER, one) for one in positions)]
        return {"relation": relation, "url": f"{base}/{kind}?{urlencode(parameters)}".rstrip("?")}

    links = [link("self", *given.get(AFTER, ())[:1])]
    if page.further is not None:
        links.append(link("next", f"{page.further.passed}.{page.further.last}"))
    found = [
        {
            "fullUrl": f"{base}/{one.type}/{one.id}",
            "resource": one.resource if is_whole(query, one.type) else shown(one.resource, query),
            "search": {"mode": mode},
        }
        for mode, some in (("match", page.matches), ("include", page.included))
        for one in some
    ]
    bundle = {"resourceType": "Bundle", "type": "searchset", "total": page.total, "link": links}
    return bundle | ({"entry": found} if found else {})
