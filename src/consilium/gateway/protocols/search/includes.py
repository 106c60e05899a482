"""Resolve `_include` and `_revinclude` within a chart.

Source: FHIR R4 search.html#include.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from consilium.gateway.protocols.search.index import index_of, values_of
from consilium.gateway.protocols.search.query import IncludeRule
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.ledger.errors import Refused

ROUNDS_MAX: Final = 4
"""The maximum depth of `:iterate`."""
INCLUDED_MAX: Final = 2_000


def included(
    chart: OpenChart, matches: Sequence[Entry], rules: Sequence[IncludeRule], may_read: Callable[[str], bool]
) -> list[Entry]:
    """Return the distinct resources to include, limited to the types that `may_read` allows. Raises
    `search.over_limit`.
    """
    seen_keys = {(entry.type, entry.id) for entry in matches}
    included_entries: list[Entry] = []
    frontier = list(matches)
    for depth in range(ROUNDS_MAX):
        next_frontier: list[Entry] = []
        for rule in rules:
            if depth and not rule.iterate:
                continue
            for entry in _follow_rule(chart, frontier, rule):
                key = (entry.type, entry.id)
                if key not in seen_keys and may_read(entry.type):
                    seen_keys.add(key)
                    next_frontier.append(entry)
        included_entries += next_frontier
        if len(included_entries) > INCLUDED_MAX:
            raise Refused(
                "search.over_limit",
                f"more than {INCLUDED_MAX} resources would be included: ask for a smaller _count, "
                "or use $everything",
            )
        frontier = next_frontier
        if not frontier:
            break
    return included_entries


def _follow_rule(chart: OpenChart, frontier: Sequence[Entry], rule: IncludeRule) -> Iterator[Entry]:
    if rule.reverse:
        index = index_of(chart, rule.type)
        for parameter in rule.parameters:
            positions_by_reference = index.inverted_index(parameter)
            for entry in frontier:
                if rule.target in ("", entry.type):
                    yield from (
                        index.entries[position]
                        for position in positions_by_reference.get((entry.type, entry.id), ())
                    )
        return
    for entry in frontier:
        if entry.type != rule.type:
            continue
        for parameter in rule.parameters:
            for resource_type, identifier in values_of(entry, parameter):
                target = chart.find(resource_type, identifier) if rule.target in ("", resource_type) else None
                if target is not None:
                    yield target
