"""Resolve `_include` and `_revinclude` within a chart.

Source: FHIR R4 search.html#include.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.search.index import index_of, values_of
from consilium.gateway.search.query import IncludeRule
from consilium.ledger.errors import Refused

ROUNDS_MAX: Final = 4
"""The maximum depth of `:iterate`."""
INCLUDED_MAX: Final = 2_000


def included(
    chart: OpenChart, matched: Sequence[Entry], including: Sequence[IncludeRule], may: Callable[[str], bool]
) -> list[Entry]:
    """Return the distinct resources to include, limited to the types that `may` allows. Raises `search.over_limit`."""
    known = {(one.type, one.id) for one in matched}
    found: list[Entry] = []
    reached = list(matched)
    for further in range(ROUNDS_MAX):
        following: list[Entry] = []
        for rule in including:
            if further and not rule.again:
                continue
            for one in _led_to(chart, reached, rule):
                key = (one.type, one.id)
                if key not in known and may(one.type):
                    known.add(key)
                    following.append(one)
        found += following
        if len(found) > INCLUDED_MAX:
            raise Refused(
                "search.over_limit",
                f"more than {INCLUDED_MAX} resources would be included: ask for a smaller _count",
            )
        reached = following
        if not reached:
            break
    return found


def _led_to(chart: OpenChart, reached: Sequence[Entry], rule: IncludeRule) -> Iterator[Entry]:
    if rule.reverse:
        index = index_of(chart, rule.type)
        for parameter in rule.parameters:
            places = index.places(parameter)
            for one in reached:
                if rule.target in ("", one.type):
                    yield from (index.entries[place] for place in places.get((one.type, one.id), ()))
        return
    for one in reached:
        if one.type != rule.type:
            continue
        for parameter in rule.parameters:
            for kind, identifier in values_of(one, parameter):
                target = chart.find(kind, identifier) if rule.target in ("", kind) else None
                if target is not None:
                    yield target
