"""Distribute shared resources, such as medications and practitioners, to the charts that reference them.

References are followed transitively. A resource that names another patient is never added, so a ward's patient list
goes into no chart.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from consilium.formats.fhir.definitions import types
from consilium.ingest.validation.references import ABOUT

_USUALLY_SHARED_TYPES: Final = frozenset({"Device", "Group"})
"""Types that can have a patient but usually do not."""


class SharedResource(NamedTuple):
    """A resource without a patient: its spool position, type, names and references."""

    position: int
    kind: str
    names: tuple[str, ...]
    links: tuple[str, ...]


def is_patient_specific(resource_type: str) -> bool:
    """Return whether this resource type always belongs to a patient, even if it references none."""
    return (
        resource_type not in _USUALLY_SHARED_TYPES
        and resource_type in types()
        and not ABOUT.isdisjoint(types()[resource_type].members)
    )


def assign_shared[Owner](
    resources: Sequence[SharedResource],
    links_by_owner: Mapping[Owner, set[str]],
    referenced_owners: Sequence[frozenset[Owner]],
) -> dict[Owner, set[int]]:
    """Return the indexes of the shared resources that belong in each patient's chart.

    `links_by_owner` holds the references in each patient's records, and `referenced_owners` holds the patients whom
    each shared resource references.
    """
    indexes_by_name: dict[str, list[int]] = {}
    for index, resource in enumerate(resources):
        for name in resource.names:
            indexes_by_name.setdefault(name, []).append(index)
    indexes_by_owner: dict[Owner, set[int]] = {}
    for owner, names in links_by_owner.items():
        pending_names = list(names)
        reached_indexes = indexes_by_owner.setdefault(owner, set())
        while pending_names:
            for index in indexes_by_name.get(pending_names.pop(), ()):
                if index not in reached_indexes and referenced_owners[index] <= {owner}:
                    reached_indexes.add(index)
                    pending_names.extend(resources[index].links)
    return indexes_by_owner
