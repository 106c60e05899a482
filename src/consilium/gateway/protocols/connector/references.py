"""Fetch and cache the shared resources that records reference: practitioners, medications, locations, binaries.

They are submitted with the records. Otherwise a reader would see a prescription without its medication.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consilium.gateway.protocols.connector.http_client import SourceClient
from consilium.gateway.protocols.connector.versions import Version, belongs_to_patient, version_of
from consilium.ledger.errors import Refused
from consilium.runtime.cache import BoundedCache

CACHE_BYTES_MAX: Final = 64 * 1024 * 1024
CACHE_ENTRIES_MAX: Final = 200_000
DEPTH_MAX: Final = 3
"""The maximum reference depth, as from a prescription to its medication to the manufacturer."""
SHARED_PER_BATCH_MAX: Final = 500
"""The maximum number of shared resources per batch."""
_ABSENT: Final = frozenset({400, 403, 404, 405, 410, 501})
_NEVER_SHARED: Final = frozenset({"Bundle", "Group"})


class ReferenceCache:
    """An LRU cache of shared resources, which tracks those already submitted for each patient."""

    def __init__(self, client: SourceClient) -> None:
        self._client = client
        self._versions_by_name: BoundedCache[str, Version | None] = BoundedCache(CACHE_BYTES_MAX, _size)
        self._submitted: BoundedCache[tuple[str, str, bytes], None] = BoundedCache(CACHE_ENTRIES_MAX)

    def add(self, version: Version) -> None:
        """Cache a resource that the server returned."""
        self._versions_by_name[version.name] = version

    async def needed_for(self, patient_reference: str, records: Iterable[Version]) -> list[Version]:
        """Return the shared resources that these records need and that were not yet submitted for the patient."""
        referenced_names = list(dict.fromkeys(name for version in records for name in version.links))
        shared_by_name: dict[str, Version] = {}
        for _ in range(DEPTH_MAX):
            new_names = [
                name for name in referenced_names if name not in shared_by_name and _is_shared(name)
            ][: SHARED_PER_BATCH_MAX - len(shared_by_name)]
            shared_versions = [
                version
                for name in new_names
                if (version := await self.find(name)) is not None and version.is_shared
            ]
            shared_by_name |= {version.name: version for version in shared_versions}
            referenced_names = [name for version in shared_versions for name in version.links]
        return [
            version
            for version in shared_by_name.values()
            if (patient_reference, version.name, _fingerprint(version)) not in self._submitted
        ]

    def mark_submitted(self, patient_reference: str, versions: Iterable[Version]) -> None:
        """Record that these shared resources were submitted for a patient."""
        self._submitted.update(
            dict.fromkeys((patient_reference, version.name, _fingerprint(version)) for version in versions)
        )

    async def find(self, reference: str) -> Version | None:
        """Return a resource from the cache or the server, or None if it is unavailable.

        Raises Refused `following.*`.
        """
        if reference in self._versions_by_name:
            return self._versions_by_name[reference]
        response = await self._client.read(
            f"{self._client.source.base}/{reference}", accepted_statuses=_ABSENT
        )
        try:
            version = (
                version_of(response.raw, self._client.source.base) if response.status not in _ABSENT else None
            )
        except Refused:
            version = None
        self._versions_by_name[reference] = version
        return version


def _is_shared(reference: str) -> bool:
    resource_type = reference.partition("/")[0]
    return resource_type not in _NEVER_SHARED and not belongs_to_patient(resource_type)


def _fingerprint(version: Version) -> bytes:
    return version.version_tag.encode() or version.raw


def _size(version: Version | None) -> int:
    """Estimate an entry's memory use. The minimum also limits the number of entries."""
    return max(CACHE_BYTES_MAX // CACHE_ENTRIES_MAX, 0 if version is None else 4 * len(version.raw))
