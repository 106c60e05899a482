"""Resolve `urn:` references among records that arrived in different bundles.

A URN names an entry only within its own bundle, so a sender may use it again for another resource.

Source: FHIR R4 bundle.html#references.
"""

from __future__ import annotations

from collections.abc import Iterable


class UrnTargets:
    """The targets of one author's URNs."""

    def __init__(self) -> None:
        self._resources: dict[tuple[bytes, str], str] = {}
        self._targets: dict[str, dict[str, str]] = {}

    def add(self, bundle: bytes, urn: str, target: str, resource: str) -> None:
        """Note an entry's target. Versions of one resource share `resource`, and the last one that is added wins."""
        self._resources[bundle, urn] = resource
        self._targets.setdefault(urn, {})[resource] = target

    def resolve(self, urn: str, bundles: Iterable[bytes]) -> str | None:
        """Return the target in the first of the bundles that has the URN.

        An entry that the chart already had is not recorded again, so the only resource with that URN also counts. If
        there are several, the result is None, because a guess could change the drug of an order.
        """
        targets = self._targets.get(urn, {})
        for bundle in bundles:
            if (resource := self._resources.get((bundle, urn))) is not None:
                return targets[resource]
        return next(iter(targets.values())) if len(targets) == 1 else None
