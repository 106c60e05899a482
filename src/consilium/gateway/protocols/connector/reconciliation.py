"""Compare the source server's resource ids with the local state, to find missed changes and deletions.

This is expensive, so a type is compared again only after ten times the last duration, and not before SOON_S
(LATER_S if the server's history reports deletions). If a large share of a type disappears, a wrong or emptied
database is more likely than real deletions, so nothing is withdrawn until an operator confirms it.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.gateway.protocols.connector.http_client import SourceClient
from consilium.gateway.protocols.connector.pages import Page
from consilium.gateway.protocols.connector.refetch import BATCH_SIZE, ResourceRefetcher
from consilium.gateway.protocols.connector.search import Search
from consilium.gateway.protocols.connector.state_store import SyncStateStore, SyncStatus
from consilium.gateway.protocols.connector.submission import ChangeSubmitter
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

SOON_S: Final = 600.0
LATER_S: Final = 6 * 60 * 60.0
INTERVAL_FACTOR: Final = 10
GONE_MAX: Final = 100
"""Deletions need confirmation if they exceed both this number and 1/GONE_PART of the type's resources."""
GONE_PART: Final = 5


class Reconciler:
    """Reconciles resource ids. `is_confirmed` allows mass deletions."""

    def __init__(
        self,
        client: SourceClient,
        state_store: SyncStateStore,
        submitter: ChangeSubmitter,
        refetcher: ResourceRefetcher,
        *,
        is_confirmed: bool = False,
    ) -> None:
        self._client = client
        self._state_store = state_store
        self._submitter = submitter
        self._refetcher = refetcher
        self._is_confirmed = is_confirmed

    async def is_due(self, resource_type: str) -> bool:
        """Return whether a type is due for reconciliation."""
        return bool(
            wall_s() >= await asyncio.to_thread(self._state_store.get_value, f"compare {resource_type}", 0.0)
        )

    async def compare(self, resource_type: str, every_s: float = SOON_S) -> int:
        """Submit a type's missed changes and deletions, and return their number.

        Raises:
            Refused: `following.*`, or as `ChangeSubmitter.submit`.
        """
        began_s, change_count = wall_s(), 0
        await asyncio.to_thread(self._state_store.clear_present)
        async for page in Search(self._client, resource_type, _elements="id,meta").pages():
            await asyncio.to_thread(
                self._state_store.mark_present, [version.name for version in page.versions]
            )
            change_count += await self._refetcher.refetch(await self._find_missed(page))
        change_count += await self._submit_deletions(resource_type)
        took_s = wall_s() - began_s
        due_s = wall_s() + max(every_s, INTERVAL_FACTOR * took_s)
        await asyncio.to_thread(self._state_store.set_value, f"compare {resource_type}", due_s)
        return change_count

    async def _find_missed(self, page: Page) -> list[str]:
        """Return the resources on a page that are new or differ from the submitted version."""
        states_by_name = await asyncio.to_thread(
            self._state_store.find, [version.name for version in page.versions]
        )
        erased_names = await asyncio.to_thread(
            self._state_store.erased_names, [version.name for version in page.versions]
        )
        missed_names = []
        for version in page.versions:
            if version.name in erased_names:
                continue
            state = states_by_name.get(version.name)
            if (
                state is None
                or state.fate in (SyncStatus.GONE, SyncStatus.LEAVING)
                or (version.version_tag and self._submitter.hash_version(version) != state.mark)
            ):
                missed_names.append(version.name)
        return missed_names

    async def _submit_deletions(self, resource_type: str) -> int:
        missing_count, total_count = await asyncio.to_thread(self._state_store.count_missing, resource_type)
        if missing_count > GONE_MAX and missing_count * GONE_PART > total_count and not self._is_confirmed:
            raise Refused("following.many_gone", f"{resource_type}: {missing_count} of {total_count}")
        change_count, after_name = 0, ""
        while missing_names := await asyncio.to_thread(
            self._state_store.missing_names, resource_type, after_name, BATCH_SIZE
        ):
            after_name = missing_names[-1]
            change_count += await self._refetcher.refetch(missing_names)
        return change_count
