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
        for fingerprint in fingerprints:
            self.add(fingerprint)

    def find(self, *lookup_keys: bytes) -> Versions:
        """Look up a resource by each ledger id, key or name in turn. Return the first match's versions, or an empty
        list.
        """
        for lookup_key in lookup_keys:
            if lookup_key in self._versions:
                return self._versions[lookup_key]
        return []

    def seek(self, lookup_keys: Iterable[bytes]) -> None:
        """Announce a scan of `resources` for these keys. Only an index of part of a chart needs to know them."""

    def add(self, fingerprint: RecordFingerprint, versions: Versions | None = None) -> None:
        """Add a fingerprint to a resource's list of versions. If the caller passes no list, the index looks it up."""
        if not fingerprint.name:
            self.replaced[fingerprint.group] = max(
                self.replaced.get(fingerprint.group, (0, 0)), (fingerprint.sent_ms, fingerprint.sequence)
            )
            return
        versions = versions or self.find(
            fingerprint.record, fingerprint.earlier, fingerprint.key, fingerprint.name
        )
        # A resource has no versions left if a batch has dropped its only one.
        versions_by_name = self._versions
        if (
            not versions
            and versions_by_name.get(fingerprint.key) is not versions
            and versions_by_name.get(fingerprint.name) is not versions
        ):
            self.resources.append(versions)
        for position, version in enumerate(versions):
            if fingerprint.record and version.record == fingerprint.record:
                versions[position] = fingerprint
                break
        else:
            versions.append(fingerprint)
        for lookup_key in (fingerprint.record, fingerprint.key, fingerprint.name):
            if lookup_key:
                versions_by_name[lookup_key] = versions
        if fingerprint.record and not fingerprint.withdrawal:
            self.contents[fingerprint.content] = fingerprint
        if fingerprint.is_original:
            self.originals[fingerprint.source] = fingerprint

    @property
    def birth_date(self) -> str:
        """The birth date in the chart's most recently added Patient that has one, or an empty text."""
        return next(
            (
                versions[-1].birth_date
                for versions in reversed(self.resources)
                if versions and versions[-1].birth_date
            ),
            "",
        )


def last_record(versions: Versions) -> RecordFingerprint | None:
    """Return the newest version that is on the ledger, or None."""
    return next((version for version in reversed(versions) if version.record), None)
