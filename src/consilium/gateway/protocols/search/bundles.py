"""Convert a page of search results to a searchset Bundle.

Source: FHIR R4 bundle.html#searchset, search.html#3.1.1.4.5.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import urlencode

from consilium.gateway.protocols.rest.bundles import bundle_entry, ignored_entries, searchset, with_full_url
from consilium.gateway.protocols.search.pages import Page
from consilium.gateway.protocols.search.projection import is_whole, subset_of
from consilium.gateway.protocols.search.query import Query
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core import partial_results

CURSOR: Final = "_cursor"


def bundle_of(
    page: Page,
    base: str,
    search_url: str,
    cursor: str | None,
    *,
    is_incomplete: bool = False,
    warnings: Sequence[dict[str, Any]] = (),
) -> dict[str, Any]:
    """Return a page's Bundle. `search_url` is the search URL without its query, and `cursor` leads to the next page."""
    query = page.query
    is_count = query.summary == "count"
    bundle = searchset(
        [
            *(_entry(entry, query, base, "match") for entry in page.matches),
            *(_entry(entry, query, base, "include") for entry in page.included),
            *ignored_entries(query.ignored),
            *warnings,
        ],
        f"{search_url}?{urlencode(query.parameters)}".rstrip("?"),
        page.total if query.total or is_count else None,
        None if cursor is None else f"{search_url}?{CURSOR}={cursor}",
        is_incomplete=is_incomplete,
    )
    if is_count:
        warnings = [
            *ignored_entries(query.ignored),
            *warnings,
            *([partial_results.missing_entry()] if is_incomplete else []),
            *partial_results.outage_entries(),
        ]
        del bundle["entry"]
        if warnings:
            bundle["entry"] = [with_full_url(warning) for warning in warnings]
    return bundle


def _entry(entry: Entry, query: Query, base: str, mode: str) -> dict[str, Any]:
    full_entry = bundle_entry(entry, base, mode)
    return (
        full_entry
        if is_whole(query, entry.type)
        else {**full_entry, "resource": subset_of(entry.resource, query)}
    )
