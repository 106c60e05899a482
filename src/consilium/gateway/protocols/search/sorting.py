"""Sort search results by `_sort`, or else in recording order.

Resources without a value come last in both directions. A resource with several values sorts by the first in sort
order.

Source: FHIR R4 search.html#_sort.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from consilium.gateway.protocols.search import texts
from consilium.gateway.protocols.search.index import TypeIndex
from consilium.gateway.protocols.search.query import SortKey

_COMPARABLE: Final[Mapping[str, Callable[[Sequence[Any]], list[Any]]]] = {
    "date": list,
    "number": lambda amounts: [(amount.low, amount.high) for amount in amounts],
    "quantity": lambda amounts: [(amount.low, amount.high) for amount in amounts],
    "reference": lambda keys: ["/".join(key) for key in keys if key[0]],
    "string": list,
    "token": lambda keys: [code for _, code in keys if code is not None],
    "uri": lambda addresses: [texts.folded(address) for address in addresses],
}


def in_order(
    indexes: Sequence[TypeIndex], positions: Sequence[int], keys: Sequence[SortKey]
) -> Sequence[int]:
    """Sort positions by the keys, most significant first. Positions refer to the concatenation of all indexes."""
    sorted_positions = positions
    for key in reversed(keys):
        sort_values = [sort_value for index in indexes for sort_value in _sort_values(index, key)]
        positions_with_value = [
            position for position in sorted_positions if sort_values[position] is not None
        ]
        positions_with_value.sort(key=sort_values.__getitem__, reverse=key.descending)
        sorted_positions = positions_with_value + [
            position for position in sorted_positions if sort_values[position] is None
        ]
    return sorted_positions


def _sort_values(index: TypeIndex, key: SortKey) -> Sequence[Any]:
    """Return each entry's sort value, or None if it has none."""
    comparable = _COMPARABLE[key.parameter.type]
    extreme = max if key.descending else min
    return index.cached(
        ("first", key.parameter.name, key.descending),
        lambda: [extreme(comparable(values), default=None) for values in index.values(key.parameter)],
    )
