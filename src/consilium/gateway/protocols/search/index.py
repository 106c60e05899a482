"""Lazy per-chart indexes of search parameter values.

Each parameter is extracted on first use and cached for the chart's lifetime, so later searches parse no resources.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Any, Final

from consilium.gateway.protocols.search import dates, quantities, references, texts, tokens
from consilium.gateway.protocols.search.parameters import Parameter, Path
from consilium.gateway.shared.charts.chart import Entry, OpenChart

Values = Sequence[tuple[Any, ...]]
"""A parameter's values for each entry of a type."""

IDENTIFIER: Final = "identifier"
OF_TYPE: Final = "of-type"
TEXT: Final = "text"
WRITTEN: Final = "exact"
PLAIN: Final = ""

Reader = Callable[[Parameter, Path, Any], Iterator[Any]]


def _folded(values: Iterator[str]) -> Iterator[str]:
    return (texts.folded(text) for text in values)


def _identifiers(value: Any) -> Iterator[tokens.Key]:
    if isinstance(value, Mapping) and "identifier" in value:
        yield from tokens.read(value["identifier"], "Identifier")


_READERS: Final[Mapping[tuple[str, str], Reader]] = {
    ("date", PLAIN): lambda _, path, value: dates.read(value, path.data_type),
    ("number", PLAIN): lambda _, path, value: quantities.read(value, path.data_type),
    ("quantity", PLAIN): lambda _, path, value: quantities.read(value, path.data_type),
    ("reference", PLAIN): lambda parameter, path, value: references.read(
        value, path.data_type, parameter.targets
    ),
    ("reference", IDENTIFIER): lambda _, path, value: _identifiers(value),
    ("string", PLAIN): lambda _, path, value: _folded(texts.read(value, path.data_type)),
    ("string", WRITTEN): lambda _, path, value: texts.read(value, path.data_type),
    ("token", PLAIN): lambda _, path, value: tokens.read(value, path.data_type, path.systems),
    ("token", OF_TYPE): lambda _, path, value: tokens.typed_identifiers(value, path.data_type),
    ("token", TEXT): lambda _, path, value: _folded(tokens.texts(value, path.data_type)),
    ("uri", PLAIN): lambda _, path, value: iter((str(value),)),
}


class TypeIndex:
    """The index of one resource type in a chart. It needs no lock: racing threads only duplicate work."""

    def __init__(self, resource_type: str, entries: Sequence[Entry]) -> None:
        self.type = resource_type
        self.entries = entries
        self._cache: dict[Hashable, Any] = {}

    def cached[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        """Return the cached value for `key`, computing it on first use."""
        if key not in self._cache:
            self._cache[key] = compute()
        cached_value: T = self._cache[key]
        return cached_value

    def values(self, parameter: Parameter, aspect: str = PLAIN) -> Values:
        """Return each entry's values for a parameter. `aspect` selects the variant that a modifier needs."""
        return self.cached(("values", parameter.name, aspect), lambda: self._read(parameter, aspect))

    def _read(self, parameter: Parameter, aspect: str) -> Values:
        # Many entries have equal values, so share the tuples.
        interned_values: dict[tuple[Any, ...], tuple[Any, ...]] = {}
        values_per_entry = (values_of(entry, parameter, aspect) for entry in self.entries)
        return [interned_values.setdefault(values, values) for values in values_per_entry]

    def inverted_index(self, parameter: Parameter, aspect: str = PLAIN) -> Mapping[Hashable, frozenset[int]]:
        """Return the inverted index from each value to its entries' positions."""
        return self.cached(
            ("places", parameter.name, aspect), lambda: _build_inverted_index(self.values(parameter, aspect))
        )


def _build_inverted_index(values: Values) -> Mapping[Hashable, frozenset[int]]:
    positions_by_value: dict[Hashable, list[int]] = {}
    for position, entry_values in enumerate(values):
        for value in set(entry_values):
            positions_by_value.setdefault(value, []).append(position)
    interned_sets: dict[
        frozenset[int], frozenset[int]
    ] = {}  # Share equal sets: a code with and without its system has the same entries.
    sets = ((value, frozenset(positions)) for value, positions in positions_by_value.items())
    return {value: interned_sets.setdefault(positions, positions) for value, positions in sets}


def values_of(entry: Entry, parameter: Parameter, aspect: str = PLAIN) -> tuple[Any, ...]:
    """Return a resource's values for a parameter. Invalid FHIR gives no values, so that it cannot break the search."""
    try:
        values = tuple(_read(parameter, aspect, entry.resource, entry.resource))
        hash(values)
    except ArithmeticError, AttributeError, LookupError, TypeError, ValueError:
        return ()
    return values


def _read(parameter: Parameter, aspect: str, parent_element: Any, resource: Any) -> Iterator[Any]:
    """Yield a parameter's values in an element. A composite yields one tuple per element that has all components."""
    for path in parameter.paths:
        for element in path.elements(resource if path.from_resource else parent_element):
            if parameter.components:
                parts = tuple(tuple(_read(part, aspect, element, resource)) for part in parameter.components)
                if all(parts):
                    yield parts
            else:
                yield from _READERS[parameter.type, aspect](parameter, path, element)


def index_of(chart: OpenChart, resource_type: str) -> TypeIndex:
    """Return a chart's index for a resource type, creating it if necessary."""
    key = (TypeIndex, resource_type)
    type_index: TypeIndex | None = chart.index.get(key)
    if type_index is None:
        type_index = chart.index.setdefault(key, TypeIndex(resource_type, chart.of_types([resource_type])))
    return type_index
