"""The job that restricts the chart's copies of a conversation that was hidden after it had been filed."""

from __future__ import annotations

from functools import partial
from typing import Final

from consilium.appkit import ItemId, JobContext, JobItems
from consilium.applications.messages.database import threads
from consilium.applications.messages.model import Thread
from consilium.applications.messages.routes.access import store_of
from consilium.database import DatabaseTransaction

THREADS_PER_RUN_MAX: Final = 32


def has_hidden_thread(transaction: DatabaseTransaction, _now_ms: int) -> bool:
    """Return whether `restrict_hidden` has work."""
    return bool(threads.newly_hidden(transaction, 1))


async def restrict_hidden(context: JobContext) -> None:
    """Give the category `restricted` to the filed messages of each newly hidden thread."""
    store, job_items = store_of(context), JobItems(context, "messages.restrict")
    limit = await job_items.page_size(THREADS_PER_RUN_MAX)
    hidden_threads = await store.run(partial(threads.newly_hidden, limit=limit))

    async def restrict(thread: Thread) -> None:
        references = await store.run(partial(threads.filed_references, thread=thread))
        await context.restrict(*references)
        await store.run(partial(threads.mark_restricted, thread=thread, references=references), write=True)

    await job_items.for_each(
        hidden_threads,
        restrict,
        lambda thread: ItemId(thread.id.encode(), bytes.fromhex(thread.patient)),
        is_complete=len(hidden_threads) < limit,
    )
