"""Select the resources in a chart that match a query's criteria.

Indexed criteria are intersected first, and the remaining ones are tested on the result.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.search.index import TypeIndex, index_of
from consilium.gateway.protocols.search.query import Chained, Comparison, Criterion, Missing, ReverseChain
from consilium.gateway.protocols.search.references import ADDRESS
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.pressures import halves_of, panel_id


def matching_positions(chart: OpenChart, index: TypeIndex, criteria: Sequence[Criterion]) -> Sequence[int]:
    """Return the positions of the entries that match all criteria, in chart order."""
    indexed_matches: list[frozenset[int]] = []
    unindexed_criteria: list[Criterion] = []
    for criterion in criteria:
        if isinstance(criterion, Comparison) and criterion.is_look_up:
            indexed_matches.append(_look_up_positions(index, criterion))
        else:
            unindexed_criteria.append(criterion)
    positions: Sequence[int] = range(len(index.entries))
    if indexed_matches:
        indexed_matches.sort(key=len)
        positions = sorted(indexed_matches[0].intersection(*indexed_matches[1:]))
    for criterion in unindexed_criteria:
        positions = _filter_positions(chart, index, criterion, positions)
    return positions


def matching_halves(chart: OpenChart, index: TypeIndex, criteria: Sequence[Criterion]) -> list[Entry]:
    """Return the derived pressures that a search by code, value or id finds, unless it finds their panel."""
    if index.type != "Observation" or not any(
        isinstance(criterion, Comparison)
        and not criterion.negated
        and criterion.parameter.name in ("_id", "code", "code-value-quantity", "combo-code", "value-quantity")
        for criterion in criteria
    ):
        return []
    half_index = index.cached(
        "halves",
        lambda: TypeIndex(index.type, [half for entry in index.entries for half in halves_of(entry)]),
    )
    if not (
        halves := [
            half_index.entries[position] for position in matching_positions(chart, half_index, criteria)
        ]
    ):
        return []
    found_ids = {index.entries[position].id for position in matching_positions(chart, index, criteria)}
    return [half for half in halves if panel_id(half.id) not in found_ids]


def selected_positions(chart: OpenChart, index: TypeIndex, criteria: Sequence[Criterion]) -> Sequence[int]:
    """Return the matching positions, and those of the blood pressure panels in which one value matches."""
    positions = matching_positions(chart, index, criteria)
    if not (panel_ids := {panel_id(half.id) for half in matching_halves(chart, index, criteria)}):
        return positions
    return [*positions, *(position for position, entry in enumerate(index.entries) if entry.id in panel_ids)]


def _look_up_positions(index: TypeIndex, criterion: Comparison) -> frozenset[int]:
    positions_by_value = index.inverted_index(criterion.parameter, criterion.aspect)
    position_sets = [
        positions_by_value.get(predicate.exact, frozenset()) for predicate in criterion.predicates
    ]
    return position_sets[0] if len(position_sets) == 1 else frozenset().union(*position_sets)


def _filter_positions(
    chart: OpenChart, index: TypeIndex, criterion: Criterion, positions: Iterable[int]
) -> list[int]:
    """Filter the positions in `positions` by one criterion, preserving order."""
    match criterion:
        case Comparison(parameter, predicates, aspect, negated):
            values = index.values(parameter, aspect)
            tests = [predicate.holds for predicate in predicates]
            return [
                position
                for position in positions
                if any(test(value) for value in values[position] for test in tests) is not negated
            ]
        case Missing(parameter, is_missing):
            values = index.values(parameter)
            return [position for position in positions if (not values[position]) is is_missing]
        case Chained(parameter, source_criterion):
            target_keys: set[tuple[str, str]] = set()
            for target_type, target_criterion in source_criterion.items():
                related_index = index_of(chart, target_type)
                target_keys.update(
                    (target_type, related_index.entries[position].id)
                    for position in selected_positions(chart, related_index, [target_criterion])
                )
            values = index.values(parameter)
            return [
                position
                for position in positions
                if not target_keys.isdisjoint(values[position])
                or _contains_match(index.entries[position], values[position], source_criterion)
            ]
        case ReverseChain(source, parameter, source_criterion):
            related_index = index_of(chart, source)
            source_references = related_index.values(parameter)
            keys = {
                key
                for position in selected_positions(chart, related_index, [source_criterion])
                for key in source_references[position]
            }
            return [position for position in positions if (index.type, index.entries[position].id) in keys]


def _contains_match(
    entry: Entry, references: Collection[object], criteria_by_type: Mapping[str, Criterion]
) -> bool:
    """Return whether one of an entry's references leads to a contained resource that meets its type's criterion."""
    for resource in parts(entry.resource["contained"]) if "contained" in entry.resource else ():
        resource_type = text(resource.get("resourceType"))
        if resource_type in criteria_by_type and (ADDRESS, f"#{resource.get('id')}") in references:
            single_resource_chart = OpenChart(
                entry.patient, [replace(entry, type=resource_type, resource=resource)], 0
            )
            if matching_positions(
                single_resource_chart,
                index_of(single_resource_chart, resource_type),
                [criteria_by_type[resource_type]],
            ):
                return True
    return False
