"""An in-memory index of one patient's fingerprints, which groups them into the versions of each resource."""

from __future__ import annotations

from collections.abc import Iterable

from consilium.ingest.matching.fingerprints import RecordFingerprint

Versions = list[RecordFingerprint]
"""The versions of one resource, oldest first."""


class RecordIndex:
    """Indexes fingerprints in the order of the journal. A later fingerprint of a record replaces the earlier one.

    Attributes:
        resources: The versions of every resource.
        contents: A record with each content hash.
        originals: The record that holds each original.
        replaced: The latest time at which each group was replaced, as `sent_ms` and `sequence`.
    """

    def __init__(self, fingerprints: Iterable[RecordFingerprint] = ()) -> None:
        self.resources: list[Versions] = []
        self.contents: dict[bytes, RecordFingerprint] = {}
        self.originals: dict[bytes, RecordFingerprint] = {}
        self.replaced: dict[bytes, tuple[int, int]] = {}
        self._versions: dict[bytes, Versions] = {}
        for one in fingerprints:
            self.add(one)

    def find(self, *names: bytes) -> Versions:
        """Return the versions of the resource with the first known ledger id, key or name, or an empty list."""
        for name in names:
            if name in self._versions:
                return self._versions[name]
        return []

    def add(self, one: RecordFingerprint, versions: Versions | None = None) -> None:
        """Add a fingerprint to its resource's `versions`, which by default are looked up."""
        if not one.name:
            self.replaced[one.group] = max(self.replaced.get(one.group, (0, 0)), (one.sent_ms, one.sequence))
            return
        versions = versions or self.find(one.record, one.earlier, one.key, one.name)
        # A resource has no versions left if a batch has dropped its only one.
        named = self._versions
        if not versions and named.get(one.key) is not versions and named.get(one.name) is not versions:
            self.resources.append(versions)
        for position, old in enumerate(versions):
            if one.record and old.record == one.record:
                versions[position] = one
                break
        else:
            versions.append(one)
        for name in (one.record, one.key, one.name):
            if name:
                named[name] = versions
        if one.record and not one.withdrawal:
            self.contents[one.content] = one
        if one.is_original:
            self.originals[one.source] = one

    @property
    def birth_date(self) -> str:
        """The birth date in the chart's most recently added Patient that has one, or an empty text."""
        return next(
            (one[-1].birth_date for one in reversed(self.resources) if one and one[-1].birth_date), ""
        )


def last_record(versions: Versions) -> RecordFingerprint | None:
    """Return the newest version that is on the ledger, or None."""
    return next((one for one in reversed(versions) if one.record), None)
