"""Run a query over open charts and return one page of results.

Source: FHIR R4 search.html, http.html#paging.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from consilium.gateway.protocols.search import derived
from consilium.gateway.protocols.search.cursors import Place
from consilium.gateway.protocols.search.includes import included
from consilium.gateway.protocols.search.index import TypeIndex, index_of
from consilium.gateway.protocols.search.matching import matching_halves, matching_positions
from consilium.gateway.protocols.search.query import Query
from consilium.gateway.protocols.search.sorting import in_order
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.pressures import panel_id
from consilium.gateway.shared.charts.provenance import Provenances


@dataclass(slots=True)
class Page:
    """A page of results. `total` counts all matches, and `next_position` is where the next page starts, or None."""

    query: Query
    matches: Sequence[Entry]
    included: Sequence[Entry]
    total: int
    next_position: Place | None = None


def search(
    charts: Sequence[OpenChart],
    query: Query,
    *,
    after: Place | None = None,
    may_read: Callable[[str], bool] = lambda _: True,
    provenances: Provenances | None = None,
    covers: Callable[[Entry], bool] = lambda _: True,
) -> Page:
    """Return the page after position `after`, or the first page. Includes are limited to types that `may_read` allows.

    With `provenances`, the search also finds derived Provenances and member institutions. The first search indexes a
    chart, so run this off the event loop. Raises Refused `search.over_limit`.

    `covers` applies granular scopes to the Observations that are derived from blood pressure panels.
    """
    if provenances is not None:
        charts = derived.for_matching(charts, query, provenances)
    indexes = [index_of(chart, query.type) for chart in charts]
    positions: list[int] = []  # Use plain integers: 10,000 small objects would trigger garbage collection.
    chart_offset = 0
    halves: list[Entry] = []
    for chart, index in zip(charts, indexes, strict=True):
        positions += [
            chart_offset + position for position in matching_positions(chart, index, query.criteria)
        ]
        chart_offset += len(index.entries)
        halves += filter(covers, matching_halves(chart, index, query.criteria))
    indexes.append(TypeIndex(query.type, halves))
    positions += range(chart_offset, chart_offset + len(halves))
    if len(charts) > 1:
        positions = _distinct_positions(charts, indexes, positions)
    if query.summary == "count":
        return Page(query, (), (), len(positions))
    sorted_positions = in_order(indexes, positions, query.sort)
    start = 0 if after is None else _resume_offset(indexes, sorted_positions, after)
    matches = [_entry_at(indexes, position) for position in sorted_positions[start : start + query.count]]
    included_by_key: dict[tuple[bytes, str, str], Entry] = {}
    for chart in charts if query.including else ():
        if chart_matches := _matches_in_chart(chart, matches):
            include_chart = (
                chart
                if provenances is None
                else derived.for_including(chart, chart_matches, query, provenances)
            )
            included_by_key |= {
                (entry.patient, entry.type, entry.id): entry
                for entry in included(include_chart, chart_matches, query.including, may_read)
            }
    end = start + len(matches)
    next_position = (
        Place(query.type, query.parameters, matches[-1].id, end)
        if matches and end < len(sorted_positions)
        else None
    )
    return Page(query, matches, list(included_by_key.values()), len(sorted_positions), next_position)


def _distinct_positions(
    charts: Sequence[OpenChart], indexes: Sequence[TypeIndex], positions: Sequence[int]
) -> list[int]:
    """Count a resource once if it matches under several accounts of one person, and prefer its own account."""
    entries = [entry for index in indexes for entry in index.entries]
    accounts = [chart.patient for chart, index in zip(charts, indexes, strict=False) for _ in index.entries]
    positions_by_resource: dict[tuple[bytes, str], int] = {}
    for position in positions:
        entry = entries[position]
        is_in_own_account = position < len(accounts) and accounts[position] == entry.patient
        if is_in_own_account or (entry.patient, entry.id) not in positions_by_resource:
            positions_by_resource[entry.patient, entry.id] = position
    return sorted(positions_by_resource.values())


def _entry_at(indexes: Sequence[TypeIndex], position: int) -> Entry:
    """Return the entry at a position in the concatenation of all indexes."""
    for index in indexes:
        if position < len(index.entries):
            return index.entries[position]
        position -= len(index.entries)
    raise IndexError(position)


def _resume_offset(
    indexes: Sequence[TypeIndex], sorted_positions: Sequence[int], resume_position: Place
) -> int:
    """Return the offset at which the next page starts, which is just after the last resource of the previous page.

    If that resource no longer matches the search, return the offset that it had.
    """
    sent_count = min(resume_position.passed, len(sorted_positions))
    if sent_count and _entry_at(indexes, sorted_positions[sent_count - 1]).id == resume_position.last:
        return sent_count
    new_offsets = (
        offset
        for offset, position in enumerate(sorted_positions, 1)
        if _entry_at(indexes, position).id == resume_position.last
    )
    return next(new_offsets, max(sent_count - 1, 0))


def _matches_in_chart(chart: OpenChart, matches: Sequence[Entry]) -> list[Entry]:
    """Return the matches that belong to a chart, with each derived pressure replaced by its panel."""
    return [
        stored_entry
        for entry in matches
        if (stored_entry := chart.find(entry.type, entry.id) or chart.find(entry.type, panel_id(entry.id)))
        and (stored_entry is entry or stored_entry.id != entry.id)
    ]
