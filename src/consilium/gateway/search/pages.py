"""Run a query over open charts and return one page of results.

Source: FHIR R4 search.html, http.html#paging.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.charts.provenance import Provenances
from consilium.gateway.search import derived
from consilium.gateway.search.cursors import Place
from consilium.gateway.search.includes import included
from consilium.gateway.search.index import TypeIndex, index_of
from consilium.gateway.search.matching import places
from consilium.gateway.search.query import Query
from consilium.gateway.search.sorting import in_order


@dataclass(slots=True)
class Page:
    """A page of results. `total` counts all matches, and `further` is the next page's position, or None."""

    query: Query
    matches: Sequence[Entry]
    included: Sequence[Entry]
    total: int
    further: Place | None = None


def search(
    charts: Sequence[OpenChart],
    query: Query,
    *,
    after: Place | None = None,
    may: Callable[[str], bool] = lambda _: True,
    provenances: Provenances | None = None,
) -> Page:
    """Return the page after position `after`, or the first page. Includes are limited to types that `may` allows.

    With `provenances`, the search also finds derived Provenances and member institutions. The first search indexes a
    chart, so run this off the event loop. Raises Refused `search.over_limit`.
    """
    if provenances is not None:
        charts = derived.for_matching(charts, query, provenances)
    indexes = [index_of(chart, query.type) for chart in charts]
    found: list[int] = []  # Use plain integers: 10,000 small objects would trigger garbage collection.
    before = 0
    for chart, index in zip(charts, indexes, strict=True):
        found += [before + place for place in places(chart, index, query.criteria)]
        before += len(index.entries)
    if query.summary == "count":
        return Page(query, (), (), len(found))
    ordered = in_order(indexes, found, query.sort)
    start = 0 if after is None else _start(indexes, ordered, after)
    matched = [_entry(indexes, place) for place in ordered[start : start + query.count]]
    along: dict[tuple[bytes, str, str], Entry] = {}
    for chart in charts if query.including else ():
        if own := _of_chart(chart, matched):
            source = chart if provenances is None else derived.for_including(chart, own, query, provenances)
            along |= {
                (one.patient, one.type, one.id): one for one in included(source, own, query.including, may)
            }
    end = start + len(matched)
    further = Place(query.type, query.given, matched[-1].id, end) if matched and end < len(ordered) else None
    return Page(query, matched, list(along.values()), len(ordered), further)


def _entry(indexes: Sequence[TypeIndex], place: int) -> Entry:
    """Return the entry at a position in the concatenation of all indexes."""
    for index in indexes:
        if place < len(index.entries):
            return index.entries[place]
        place -= len(index.entries)
    raise IndexError(place)


def _start(indexes: Sequence[TypeIndex], ordered: Sequence[int], after: Place) -> int:
    """Return the offset after the last match sent, or its former offset if it no longer matches."""
    passed = min(after.passed, len(ordered))
    if passed and _entry(indexes, ordered[passed - 1]).id == after.last:
        return passed
    moved = (number for number, place in enumerate(ordered, 1) if _entry(indexes, place).id == after.last)
    return next(moved, max(passed - 1, 0))


def _of_chart(chart: OpenChart, matched: Sequence[Entry]) -> list[Entry]:
    return [one for one in matched if chart.find(one.type, one.id) is one]
