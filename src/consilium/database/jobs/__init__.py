"""The background jobs that work through items, so that a bad item stops only itself.

A `Follower` handles the ledger's events, a `WorkQueue` handles a table's due rows, `for_each` handles the items that a
periodic job has listed, and `BatchWork` handles many items at once. All of them store what has failed (`failed_items`),
and try it again. `runtime.jobs` runs them.
"""

from consilium.database.item_ids import ItemId
from consilium.database.jobs.batches import BatchWork
from consilium.database.jobs.follower import Follower
from consilium.database.jobs.item_loop import for_each
from consilium.database.jobs.work_queue import WorkQueue

__all__ = ["BatchWork", "Follower", "ItemId", "WorkQueue", "for_each"]
