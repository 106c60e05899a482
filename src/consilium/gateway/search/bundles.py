"""Convert a page of search results to a searchset Bundle.

Source: FHIR R4 bundle.html#searchset, search.html#3.1.1.4.5.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import urlencode

from consilium.gateway.charts.chart import Entry
from consilium.gateway.core import partial_results
from consilium.gateway.rest.bundles import bundle_entry, ignored_entries, searchset, with_full_url
from consilium.gateway.search.pages import Page
from consilium.gateway.search.projection import is_whole, shown
from consilium.gateway.search.query import Query

CURSOR: Final = "_cursor"


def bundle_of(
    page: Page,
    base: str,
    address: str,
    cursor: str | None,
    *,
    is_incomplete: bool = False,
    warnings: Sequence[dict[str, Any]] = (),
) -> dict[str, Any]:
    """Return a page's Bundle. `address` is the search URL without its query, and `cursor` leads to the next page."""
    query = page.query
    is_count = query.summary == "count"
    bundle = searchset(
        [
            *(_entry(one, query, base, "match") for one in page.matches),
            *(_entry(one, query, base, "include") for one in page.included),
            *ignored_entries(query.ignored),
            *warnings,
        ],
        f"{address}?{urlencode(query.given)}".rstrip("?"),
        page.total if query.total or is_count else None,
        None if cursor is None else f"{address}?{CURSOR}={cursor}",
        is_incomplete=is_incomplete,
    )
    if is_count:
        warnings = [
            *ignored_entries(query.ignored),
            *warnings,
            *([partial_results.missing_entry()] if is_incomplete else []),
        ]
        del bundle["entry"]
        if warnings:
            bundle["entry"] = [with_full_url(one) for one in warnings]
    return bundle


def _entry(entry: Entry, query: Query, base: str, mode: str) -> dict[str, Any]:
    found = bundle_entry(entry, base, mode)
    return found if is_whole(query, entry.type) else {**found, "resource": shown(entry.resource, query)}
