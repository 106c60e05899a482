"""Lazy per-chart indexes of search parameter values.

Each parameter is extracted on first use and cached for the chart's lifetime, so later searches parse no resources.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Any, Final, TypeVar

from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.search import dates, quantities, references, texts, tokens
from consilium.gateway.search.parameters import Parameter, Path

Values = Sequence[tuple[Any, ...]]
"""A parameter's values for each entry of a type."""

IDENTIFIER: Final = "identifier"
TEXT: Final = "text"
WRITTEN: Final = "exact"
PLAIN: Final = ""

T = TypeVar("T")
Reader = Callable[[Parameter, Path, Any], Iterator[Any]]


def _folded(values: Iterator[str]) -> Iterator[str]:
    return (texts.folded(one) for one in values)


def _identifiers(value: Any) -> Iterator[tokens.Key]:
    if isinstance(value, Mapping) and "identifier" in value:
        yield from tokens.read(value["identifier"], "Identifier")


_READERS: Final[Mapping[tuple[str, str], Reader]] = {
    ("date", PLAIN): lambda _, path, value: dates.read(value, path.data_type),
    ("number", PLAIN): lambda _, path, value: quantities.read(value, path.data_type),
    ("quantity", PLAIN): lambda _, path, value: quantities.read(value, path.data_type),
    ("reference", PLAIN): lambda one, path, value: references.read(value, path.data_type, one.targets),
    ("reference", IDENTIFIER): lambda _, path, value: _identifiers(value),
    ("string", PLAIN): lambda _, path, value: _folded(texts.read(value, path.data_type)),
    ("string", WRITTEN): lambda _, path, value: texts.read(value, path.data_type),
    ("token", PLAIN): lambda _, path, value: tokens.read(value, path.data_type, path.systems),
    ("token", TEXT): lambda _, path, value: _folded(tokens.texts(value, path.data_type)),
    ("uri", PLAIN): lambda _, path, value: iter((str(value),)),
}


class TypeIndex:
    """The index of one resource type in a chart. It needs no lock: racing threads only duplicate work."""

    def __init__(self, resource_type: str, entries: Sequence[Entry]) -> None:
        self.type = resource_type
        self.entries = entries
        self._kept: dict[Hashable, Any] = {}

    def kept(self, key: Hashable, find_out: Callable[[], T]) -> T:
        """Return the cached value for `key`, computing it on first use."""
        if key not in self._kept:
            self._kept[key] = find_out()
        found: T = self._kept[key]
        return found

    def values(self, parameter: Parameter, aspect: str = PLAIN) -> Values:
        """Return each entry's values for a parameter. `aspect` selects the variant that a modifier needs."""
        return self.kept(("values", parameter.name, aspect), lambda: self._read(parameter, aspect))

    def _read(self, parameter: Parameter, aspect: str) -> Values:
        # Many entries have equal values, so share the tuples.
        known: dict[tuple[Any, ...], tuple[Any, ...]] = {}
        read = (values_of(one, parameter, aspect) for one in self.entries)
        return [known.setdefault(values, values) for values in read]

    def places(self, parameter: Parameter, aspect: str = PLAIN) -> Mapping[Hashable, frozenset[int]]:
        """Return the inverted index from each value to its entries' positions."""
        return self.kept(("places", parameter.name, aspect), lambda: _places(self.values(parameter, aspect)))


def _places(values: Values) -> Mapping[Hashable, frozenset[int]]:
    places: dict[Hashable, list[int]] = {}
    for place, of_one in enumerate(values):
        for value in set(of_one):
            places.setdefault(value, []).append(place)
    known: dict[
        frozenset[int], frozenset[int]
    ] = {}  # Share equal sets: a code with and without its system has the same entries.
    sets = ((value, frozenset(those)) for value, those in places.items())
    return {value: known.setdefault(those, those) for value, those in sets}


def values_of(entry: Entry, parameter: Parameter, aspect: str = PLAIN) -> tuple[Any, ...]:
    """Return a resource's values for a parameter. Invalid FHIR gives no values, so that it cannot break the search."""
    try:
        found = tuple(_read(parameter, aspect, entry.resource, entry.resource))
        hash(found)
    except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError):
        return ()
    return found


def _read(parameter: Parameter, aspect: str, within: Any, resource: Any) -> Iterator[Any]:
    """Yield a parameter's values in an element. A composite yields one tuple per element that has all components."""
    for path in parameter.paths:
        for element in path.elements(resource if path.from_resource else within):
            if parameter.components:
                parts = tuple(tuple(_read(part, aspect, element, resource)) for part in parameter.components)
                if all(parts):
                    yield parts
            else:
                yield from _READERS[parameter.type, aspect](parameter, path, element)


def index_of(chart: OpenChart, resource_type: str) -> TypeIndex:
    """Return a chart's index for a resource type, creating it if necessary."""
    key = (TypeIndex, resource_type)
    found: TypeIndex | None = chart.index.get(key)
    if found is None:
        found = chart.index.setdefault(key, TypeIndex(resource_type, chart.of_types([resource_type])))
    return found
