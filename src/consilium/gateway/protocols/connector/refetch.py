"""Re-read individual resources that were deleted, held or rejected, or that may have moved to another patient.

A deletion is confirmed at the resource's own URL, because a list can miss resources that change during paging.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from consilium.gateway.protocols.connector.http_client import GONE, SourceClient
from consilium.gateway.protocols.connector.state_store import ResourceState, SyncStateStore
from consilium.gateway.protocols.connector.submission import ChangeSubmitter
from consilium.gateway.protocols.connector.versions import Version, version_of
from consilium.ledger.errors import Refused

CONCURRENT_READS_MAX: Final = 8
BATCH_SIZE: Final = 200
_HIDDEN: Final = frozenset({400, 403, 405, 501})
"""The statuses returned by servers that support search but not read."""


class ResourceRefetcher:
    """Re-reads resources by reference and submits their current state."""

    def __init__(self, client: SourceClient, state_store: SyncStateStore, submitter: ChangeSubmitter) -> None:
        self._client = client
        self._state_store = state_store
        self._submitter = submitter
        self._read_slots = asyncio.Semaphore(CONCURRENT_READS_MAX)

    async def refetch(self, references: Sequence[str], *, is_reported_deleted: bool = False) -> int:
        """Submit the current version or the deletion of each resource, and return the number of changes.

        With `is_reported_deleted`, the server has reported the deletions, so unreadable resources also count as
        deleted.

        Raises:
            Refused: `following.*`, or as `ChangeSubmitter.submit`.
        """
        change_count = 0
        for start in range(0, len(references), BATCH_SIZE):
            batch_names = references[start : start + BATCH_SIZE]
            read_results = await asyncio.gather(*map(self._read, batch_names))
            versions = [read_result for read_result in read_results if isinstance(read_result, Version)]
            deleted_names = [
                reference
                for reference, read_result in zip(batch_names, read_results, strict=True)
                if read_result is None
            ]
            if is_reported_deleted:
                deleted_names += [
                    reference
                    for reference, read_result in zip(batch_names, read_results, strict=True)
                    if read_result is False
                ]
            change_count += await self._submitter.submit(
                versions, is_retry=True
            ) + await self._submitter.submit_deletions(deleted_names)
        return change_count

    async def retry_unsettled(self) -> int:
        """Retry held and rejected resources, because an opt-out may have ended or an error may have been fixed."""
        return await self._refetch_all(self._state_store.unsettled)

    async def refetch_patient(self, patient_reference: str) -> int:
        """Re-read all resources of a patient who was merged into another."""
        return await self._refetch_all(
            lambda after_name, limit: self._state_store.states_of_patient(
                patient_reference, after_name, limit
            )
        )

    async def _refetch_all(self, list_page: Callable[[str, int], list[ResourceState]]) -> int:
        after_name, change_count = "", 0
        while states := await asyncio.to_thread(list_page, after_name, BATCH_SIZE):
            after_name = states[-1].name
            change_count += await self.refetch([state.name for state in states])
        return change_count

    async def _read(self, reference: str) -> Version | bool | None:
        """Read a resource. Return None if it was deleted, or False if the server does not reveal its state."""
        async with self._read_slots:
            response = await self._client.read(
                f"{self._client.source.base}/{reference}", accepted_statuses=GONE | _HIDDEN
            )
        if response.status in GONE:
            return None
        try:
            version = (
                version_of(response.raw, self._client.source.base) if response.status not in _HIDDEN else None
            )
        except Refused:
            return False
        return version if version is not None and version.name == reference else False
