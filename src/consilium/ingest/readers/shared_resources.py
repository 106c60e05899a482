"""Distribute shared resources, such as medications and practitioners, to the charts that reference them.

References are followed transitively. A resource that names another patient is never added, so a ward's patient list
goes into no chart.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, TypeVar

from consilium.formats.fhir.definitions import types
from consilium.ingest.validation.references import ABOUT

_OF_HOSPITALS: Final = frozenset({"Device", "Group"})
"""Types that can have a patient but usually do not."""

_Owner = TypeVar("_Owner")


class SharedResource(NamedTuple):
    """A resource without a patient: its spool position, type, names and references."""

    place: int
    kind: str
    names: tuple[str, ...]
    links: tuple[str, ...]


def is_patient_specific(kind: str) -> bool:
    """Return whether this resource type always belongs to a patient, even if it references none."""
    return kind not in _OF_HOSPITALS and kind in types() and not ABOUT.isdisjoint(types()[kind].members)


def share(
    loose: Sequence[SharedResource], wanted: Mapping[_Owner, set[str]], told_of: Sequence[frozenset[_Owner]]
) -> dict[_Owner, set[int]]:
    """Return the indexes of the shared resources that each owner needs.

    `wanted` holds each owner's references, and `blurred_parts` holds the owners that each resource itself references.
    """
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
