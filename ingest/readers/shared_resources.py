"""What several charts need: drugs, practitioners, places, whatever does not say whom it is about.

It goes to each patient whose records refer to it, over any number of steps, but never to one where it names another: a
list of a ward's patients is in nobody's chart.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, TypeVar

from consilium.formats.fhir.definitions import types
from consilium.ingest.validation.references import ABOUT

_OF_HOSPITALS: Final = frozenset({"Device", "Group"})
"""They may be a patient's, and mostly are not."""

_Owner = TypeVar("_Owner")


class Loose(NamedTuple):
    """A resource that does not say whom it is about: its place, its type, what it is called and refers to."""

    place: int
    kind: str
    names: tuple[str, ...]
    links: tuple[str, ...]


def is_somebodys(kind: str) -> bool:
    """Whether resources of a type are about a patient, also where they do not say so."""
    return kind not in _OF_HOSPITALS and kind in types() and not ABOUT.isdisjoint(types()[kind].members)


def share(
    loose: Sequence[Loose], wanted: Mapping[_Owner, set[str]], told_of: Sequence[frozenset[_Owner]]
) -> dict[_Owner, set[int]]:
    """The numbers of the resources that each owner needs. `wanted` are the names that the owner's records refer to,
    `told_of` the owners whom each resource itself names."""
    by_name: dict[str, list[int]] = {}
    for number, one in enumerate(loose):
        for name in one.names:
            by_name.setdefault(name, []).append(number)
    found: dict[_Owner, set[int]] = {}
    for owner, names in wanted.items():
        waiting = list(names)
        met = found.setdefault(owner, set())
        while waiting:
            for number in by_name.get(waiting.pop(), ()):
                if number not in met and told_of[number] <= {owner}:
                    met.add(number)
                    waiting.extend(loose[number].links)
    return found
