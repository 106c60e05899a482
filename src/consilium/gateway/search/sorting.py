"""Sort search results by `_sort`, or else in recording order.

Resources without a value come last in both directions. A resource with several values sorts by the first in sort
order.

Source: FHIR R4 search.html#_sort.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from consilium.gateway.search import texts
from consilium.gateway.search.index import TypeIndex
from consilium.gateway.search.query import SortKey

_COMPARABLE: Final[Mapping[str, Callable[[Sequence[Any]], list[Any]]]] = {
    "date": list,
    "number": lambda amounts: [(one.low, one.high) for one in amounts],
    "quantity": lambda amounts: [(one.low, one.high) for one in amounts],
    "reference": lambda keys: ["/".join(one) for one in keys if one[0]],
    "string": list,
    "token": lambda keys: [code for _, code in keys if code is not None],
    "uri": lambda addresses: [texts.folded(one) for one in addresses],
}


def in_order(indexes: Sequence[TypeIndex], places: Sequence[int], keys: Sequence[SortKey]) -> Sequence[int]:
    """Sort positions by the keys, most significant first. Positions refer to the concatenation of all indexes."""
    ordered = places
    for key in reversed(keys):
        first = [one for index in indexes for one in _firsts(index, key)]
        valued = [place for place in ordered if first[place] is not None]
        valued.sort(key=first.__getitem__, reverse=key.descending)
        ordered = valued + [place for place in ordered if first[place] is None]
    return ordered


def _firsts(index: TypeIndex, key: SortKey) -> Sequence[Any]:
    """Return each entry's sort value, or None if it has none."""
    comparable = _COMPARABLE[key.parameter.type]
    extreme = max if key.descending else min
    return index.kept(
        ("first", key.parameter.name, key.descending),
        lambda: [extreme(comparable(one), default=None) for one in index.values(key.parameter)],
    )
