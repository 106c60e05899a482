"""Let an application's `Job` work through items, so that a bad item stops only itself.

    async def remind(context: JobContext) -> None:
        await JobItems(context, "recalls.remind").for_each(
            await due_recalls(context), send_reminder, lambda recall: ItemId(recall.id, recall.patient)
        )

If `send_reminder` raises an exception, operators see that recall in `consilium jobs items`, and a later run retries it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from consilium.runtime.retry import Retry

if TYPE_CHECKING:
    from consilium.appkit.route_context import JobContext
    from consilium.database.item_ids import ItemId
    from consilium.database.jobs import BatchWork

RETRY_SOON: Final = Retry(first_s=1.0, max_s=10.0)
ITEM_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class JobItems:
    """One list of a job's items. `name` is `APPLICATION.JOB`, with a suffix if the job has several lists."""

    context: JobContext
    name: str

    def part(self, suffix: str) -> JobItems:
        """Return another list of the same job."""
        return JobItems(self.context, f"{self.name}.{suffix}")

    async def page_size(self, new_items_max: int) -> int:
        """Return how many waiting items to read, so that those which have failed leave room for the others."""
        from consilium.database.jobs import item_loop

        return new_items_max + await item_loop.known_failure_count(self.context.database, self.name)

    def in_batches(self, handle: Callable[[Sequence[bytes]], Awaitable[object]]) -> BatchWork:
        """Return work on encoded items that a run lists only once, such as events. It stores those that fail."""
        from consilium.database.jobs import BatchWork

        return BatchWork(self.context.database, self.name, handle, lambda: self.context.session.clock_ms)

    async def forget_failures(self) -> None:
        """Forget the list's failed items. Call this instead of `for_each` while a setting turns the work off."""
        from consilium.database.jobs import item_loop

        await item_loop.forget_failures(self.context.database, self.name)

    async def for_each[Item](
        self,
        items: Iterable[Item],
        handle: Callable[[Item], Awaitable[object]],
        identify: Callable[[Item], ItemId],
        *,
        is_complete: bool = True,
        items_at_once: int = 1,
        timeout_s: float = ITEM_TIMEOUT_S,
        retry: Retry | Callable[[BaseException], Retry] = RETRY_SOON,
        delay_s_max: float | None = None,
        discard: Callable[[Item], Awaitable[object]] | None = None,
    ) -> int:
        """Handle items, store each failure, and return how many have succeeded. Raises Refused during an outage.

        List a failed item again in every run. It is skipped until its next attempt is due.

        Args:
            handle: Does one item's work. It may run again after a crash, so it must recognise its earlier success.
            is_complete: Whether `items` is all the waiting work. The failures of unlisted items are then forgotten.
            retry: The least delays after a failure, or a function that chooses them for an error. After a bug or a
                final error, the delay also doubles from five seconds to an hour.
            delay_s_max: Limits the delay after any error. Set it for urgent work, such as a cancellation.
            discard: Gives up a failed item at an operator's request. Never offer it for a restriction.
        """
        from consilium.database.jobs import item_loop

        return await item_loop.for_each(
            self.context.database,
            self.name,
            items,
            handle,
            identify=identify,
            clock_ms=lambda: self.context.session.clock_ms,
            is_complete=is_complete,
            items_at_once=items_at_once,
            timeout_s=timeout_s,
            retry=retry,
            delay_s_max=delay_s_max,
            discard=discard,
        )
