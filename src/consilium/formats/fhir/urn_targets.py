"""Resolve `urn:` references among records that arrived in different bundles.

A URN names an entry only within its own bundle, so a sender may use it again for another resource.

Source: FHIR R4 bundle.html#references.
"""

from __future__ import annotations

from collections.abc import Iterable


class UrnTargets:
    """An index of the resources to which one author's `urn:` references point."""

    def __init__(self) -> None:
        self._resources: dict[tuple[bytes, str], set[str]] = {}
        self._targets: dict[str, dict[str, str]] = {}
        self._first_recorded_ms: dict[str, int] = {}

    def add(self, bundle: bytes, urn: str, target: str, resource: str, recorded_ms: int) -> None:
        """Record the target of a bundle entry's URN. Versions of one resource share `resource`, and the last one added
        wins.
        """
        self._resources.setdefault((bundle, urn), set()).add(resource)
        self._targets.setdefault(urn, {})[resource] = target
        self._first_recorded_ms[resource] = min(
            recorded_ms, self._first_recorded_ms.get(resource, recorded_ms)
        )

    def resolve(self, urn: str, bundles: Iterable[bytes], recorded_ms: int) -> str | None:
        """Return the target of a URN that occurs in a record written at `recorded_ms`. The first of `bundles` that has
        the URN decides.

        An entry that the chart already had is not recorded again. If none of the bundles has the URN, the resources
        that had it at that time are therefore used. If several resources match, the result is None, because a guess
        could change the drug of an order.
        """
        targets = self._targets.get(urn, {})
        resources = next(filter(None, (self._resources.get((bundle, urn)) for bundle in bundles)), None)
        if resources is None:
            earlier_resources = {
                resource for resource in targets if self._first_recorded_ms[resource] <= recorded_ms
            }
            resources = earlier_resources or set(targets)
        return targets[next(iter(resources))] if len(resources) == 1 else None
