"""Work through the rows that a query lists, for a table that has no column for the time of the next attempt."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.database import Database, DatabaseTransaction
from consilium.database.jobs import ItemId, failed_items, for_each
from consilium.database.jobs.attempts import ITEM_TIMEOUT_S
from consilium.runtime.retry import Retry

ITEMS_PER_QUERY: Final = 200
FAILED_ITEMS_MAX: Final = 5_000
"""A round ends after passing this many items that it could not finish."""


@dataclass(kw_only=True, eq=False)
class ListedWork[Item]:
    """Handles the listed items with `for_each`, and looks past the failed ones. An idle round costs one query.

    Attributes:
        select: Returns at most a given number of waiting items. It blocks.
        handle: Does an item's work, after which `select` no longer returns it.
    """

    name: str
    database: Database
    clock_ms: Callable[[], int]
    select: Callable[[DatabaseTransaction, int], Sequence[Item]]
    handle: Callable[[Item], Awaitable[object]]
    identify: Callable[[Item], ItemId]
    timeout_s: float = ITEM_TIMEOUT_S
    retry: Retry = failed_items.RETRY
    _may_have_failures: bool = field(default=True, init=False)

    async def run(self) -> None:
        """Run one round. Raises Refused during an outage."""
        earlier_ids, failed_count = set[ItemId](), 0
        while failed_count < FAILED_ITEMS_MAX:
            limit = ITEMS_PER_QUERY + failed_count
            items = await self.database.query_grouped(self._select, limit)
            if items or self._may_have_failures:
                self._may_have_failures = True
                await for_each(
                    self.database,
                    self.name,
                    items,
                    self.handle,
                    identify=self.identify,
                    clock_ms=self.clock_ms,
                    is_complete=len(items) < limit,
                    timeout_s=self.timeout_s,
                    retry=self.retry,
                )
                self._may_have_failures = bool(items)
            if len(items) < limit:
                return
            item_ids = set(map(self.identify, items))
            earlier_ids, failed_count = item_ids, len(item_ids & earlier_ids)

    def _select(self, limit: int) -> Sequence[Item]:
        with self.database.read() as transaction:
            return self.select(transaction, limit)
