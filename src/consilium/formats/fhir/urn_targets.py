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

    def add(self, bundle_id: bytes, urn: str, target: str, resource_key: str, recorded_ms: int) -> None:
        """Record the target of a bundle entry's URN. Versions of one resource share `resource_key`, and the last one
        added wins.
        """
        self._resources.setdefault((bundle_id, urn), set()).add(resource_key)
        self._targets.setdefault(urn, {})[resource_key] = target
        self._first_recorded_ms[resource_key] = min(
            recorded_ms, self._first_recorded_ms.get(resource_key, recorded_ms)
        )

    def resolve(self, urn: str, bundle_ids: Iterable[bytes], recorded_ms: int) -> str | None:
        """Return the target of a URN that occurs in a record written at `recorded_ms`.

        The first of `bundle_ids` that has the URN decides.

        An entry that the chart already had is not recorded again. If none of the bundles has the URN, the resources
        that had it at that time are therefore used. If several resources match, the result is None, because a guess
        could change the drug of an order.
        """
        targets_by_resource = self._targets.get(urn, {})
        resource_keys = next(
            filter(None, (self._resources.get((bundle_id, urn)) for bundle_id in bundle_ids)), None
        )
        if resource_keys is None:
            earlier_keys = {
                resource_key
                for resource_key in targets_by_resource
                if self._first_recorded_ms[resource_key] <= recorded_ms
            }
            resource_keys = earlier_keys or set(targets_by_resource)
        return targets_by_resource[next(iter(resource_keys))] if len(resource_keys) == 1 else None
