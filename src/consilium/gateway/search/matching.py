"""Select the resources in a chart that match a query's criteria.

Indexed criteria are intersected first, and the remaining ones are tested on the result.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from consilium.formats.fhir.values import parts, text
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.search.index import TypeIndex, index_of
from consilium.gateway.search.query import Chained, Comparison, Criterion, Missing, ReverseChain
from consilium.gateway.search.references import ADDRESS


def places(chart: OpenChart, index: TypeIndex, criteria: Sequence[Criterion]) -> Sequence[int]:
    """Return the positions of the entries that match all criteria, in chart order."""
    known: list[frozenset[int]] = []
    others: list[Criterion] = []
    for criterion in criteria:
        if isinstance(criterion, Comparison) and criterion.is_look_up:
            known.append(_known(index, criterion))
        else:
            others.append(criterion)
    found: Sequence[int] = range(len(index.entries))
    if known:
        known.sort(key=len)
        found = sorted(known[0].intersection(*known[1:]))
    for criterion in others:
        found = _meeting(chart, index, criterion, found)
    return found


def _known(index: TypeIndex, criterion: Comparison) -> frozenset[int]:
    of_value = index.places(criterion.parameter, criterion.aspect)
    found = [of_value.get(one.exact, frozenset()) for one in criterion.wanted]
    return found[0] if len(found) == 1 else frozenset().union(*found)


def _meeting(chart: OpenChart, index: TypeIndex, criterion: Criterion, among: Iterable[int]) -> list[int]:
    """Filter the positions in `among` by one criterion, preserving order."""
    match criterion:
        case Comparison(parameter, wanted, aspect, negated):
            values = index.values(parameter, aspect)
            tests = [one.holds for one in wanted]
            return [
                place
                for place in among
                if any(test(value) for value in values[place] for test in tests) is not negated
            ]
        case Missing(parameter, is_missing):
            values = index.values(parameter)
            return [place for place in among if (not values[place]) is is_missing]
        case Chained(parameter, there):
            names: set[tuple[str, str]] = set()
            for kind, one in there.items():
                those = index_of(chart, kind)
                names.update((kind, those.entries[place].id) for place in places(chart, those, [one]))
            values = index.values(parameter)
            return [
                place
                for place in among
                if not names.isdisjoint(values[place])
                or _contains_match(index.entries[place], values[place], there)
            ]
        case ReverseChain(source, parameter, there):
            those = index_of(chart, source)
            referring = those.values(parameter)
            keys = {key for place in places(chart, those, [there]) for key in referring[place]}
            return [place for place in among if (index.type, index.entries[place].id) in keys]


def _contains_match(entry: Entry, references: Collection[object], there: Mapping[str, Criterion]) -> bool:
    """Return whether one of an entry's references leads to a contained resource that meets its type's criterion."""
    for resource in parts(entry.resource["contained"]) if "contained" in entry.resource else ():
        kind = text(resource.get("resourceType"))
        if kind in there and (ADDRESS, f"#{resource.get('id')}") in references:
            alone = OpenChart(entry.patient, [replace(entry, type=kind, resource=resource)], 0)
            if places(alone, index_of(alone, kind), [there[kind]]):
                return True
    return False
