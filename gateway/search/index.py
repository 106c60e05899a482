"""What a chart's resources have for each search parameter, found out when it is first asked for.

A search of a chart that was searched before reads no resource: it looks values up, or compares them. What is kept here
goes with the chart.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Any, Final, TypeVar

from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.search import dates, quantities, references, texts, tokens
from consilium.gateway.search.parameters import Parameter, Path

Values = Sequence[tuple[Any, ...]]
"""For each entry of a type, what it has."""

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
    """The resources of one type in a chart, and what they have. Two threads that ask for the same at once find it out
    twice, and nothing worse."""

    def __init__(self, resource_type: str, entries: Sequence[Entry]) -> None:
        self.type = resource_type
        self.entries = entries
        self._kept: dict[Hashable, Any] = {}

    def kept(self, key: Hashable, find_out: Callable[[], T]) -> T:
        """What was found out about these resources, or is now."""
        if key not in self._kept:
            self._kept[key] = find_out()
        found: T = self._kept[key]
        return found

    def values(self, parameter: Parameter, aspect: str = PLAIN) -> Values:
        """What each entry has for a parameter. `aspect` is what a modifier looks at instead."""
        return self.kept(("values", parameter.name, aspect), lambda: self._read(parameter, aspect))

    def _read(self, parameter: Parameter, aspect: str) -> Values:
        known: dict[tuple[Any, ...], tuple[Any, ...]] = {}  # most have what others have too: it is kept once
        read = (values_of(one, parameter, aspect) for one in self.entries)
        return [known.setdefault(values, values) for values in read]

    def places(self, parameter: Parameter, aspect: str = PLAIN) -> Mapping[Hashable, frozenset[int]]:
        """The entries that have a value, by value."""
        return self.kept(("places", parameter.name, aspect), lambda: _places(self.values(parameter, aspect)))


def _places(values: Values) -> Mapping[Hashable, frozenset[int]]:
    places: dict[Hashable, list[int]] = {}
    for place, of_one in enumerate(values):
        for value in set(of_one):
            places.setdefault(value, []).append(place)
    known: dict[
        frozenset[int], frozenset[int]
    ] = {}  # a code with and without its system leads to the same entries
    sets = ((value, frozenset(those)) for value, those in places.items())
    return {value: known.setdefault(those, those) for value, those in sets}


def values_of(entry: Entry, parameter: Parameter, aspect: str = PLAIN) -> tuple[Any, ...]:
    """What one resource has for a parameter. Nothing, where its author's system wrote there what is no FHIR: others'
    mistakes must not keep a chart from being searched."""
    try:
        found = tuple(_read(parameter, aspect, entry.resource, entry.resource))
        hash(found)
    except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError):
        return ()
    return found


def _read(parameter: Parameter, aspect: str, within: Any, resource: Any) -> Iterator[Any]:
    """What an element has for a parameter. A composite has, for each place with all of its parts, their
    values."""
    for path in parameter.paths:
        for element in path.elements(resource if path.from_resource else within):
            if parameter.components:
                parts = tuple(tuple(_read(part, aspect, element, resource)) for part in parameter.components)
                if all(parts):
                    yield parts
            else:
                yield from _READERS[parameter.type, aspect](parameter, path, element)


def index_of(chart: OpenChart, resource_type: str) -> TypeIndex:
    """That of one type of a chart."""
    key = (TypeIndex, resource_type)
    found: TypeIndex | None = chart.index.get(key)
    if found is None:
        found = chart.index.setdefault(key, TypeIndex(resource_type, chart.of_types([resource_type])))
    return found
