"""The explorer's feed of the newest transactions. It names no patient."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from consilium.appkit.route_context import Context
from consilium.appkit.routes import Request
from consilium.client.operations.network.history import in_parts
from consilium.client.rpc import Cursor, RpcClient
from consilium.gateway.workflows.oversight.explorer import (
    HEIGHT_MAX,
    PAGE_ROWS,
    Number,
    load_block,
    transaction_row,
)
from consilium.gateway.workflows.oversight.names import known_names

BATCH_BLOCKS: Final = 25
BATCHES_MAX: Final = 8
"""One page of the feed reads at most this many batches of blocks."""


class FeedPage(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The query of the feed. The page begins in the block `top`, before the transaction with the index `end`."""

    top: Number = HEIGHT_MAX
    end: Number = HEIGHT_MAX


async def list_transactions(context: Context, request: Request) -> dict[str, Any]:
    """Return a page of transactions, newest first.

    An idle network still makes blocks. After a batch of empty blocks, the feed therefore continues at the previous
    block with an event. `has_gaps` reports this, because a skipped block can hold a transaction without events.
    """
    rpc, query = context.session.rpc, request.parameters
    status = await rpc.status()
    top, has_gaps, missing = min(query.top, status["height"]), False, ""
    found: list[tuple[int, int, int, bytes]] = []
    for _ in range(BATCHES_MAX):
        heights = range(top, max(0, top - BATCH_BLOCKS), -1)
        blocks = await in_parts(heights, lambda height: load_block(rpc, height))
        count_before, top = len(found), heights.stop
        for height, block in zip(heights, blocks, strict=True):
            if isinstance(block, str):
                missing, top = block, 0
                break
            transactions = list(enumerate(block.transactions[: query.end if height == query.top else None]))
            time_ms = block.block.header.time_ms
            found += [(height, index, time_ms, item) for index, item in transactions[: -PAGE_ROWS - 2 : -1]]
        if len(found) > PAGE_ROWS or top == 0:
            break
        if len(found) == count_before:
            previous = await _last_height_with_events(rpc, top)
            top, has_gaps = previous, has_gaps or previous < top

    async def row(position: tuple[int, int, int, bytes]) -> dict[str, Any]:
        height, _, time_ms, transaction_id = position
        return await transaction_row(rpc, transaction_id) | {"height": height, "time_ms": time_ms}

    if len(found) > PAGE_ROWS:
        height, index, *_ = found[PAGE_ROWS]
        next_page, missing = FeedPage(height, index + 1), ""
    else:
        next_page = FeedPage(top)
    return {
        "rows": await in_parts(found[:PAGE_ROWS], row),
        "next": msgspec.structs.asdict(next_page) if next_page.top else None,
        "has_gaps": has_gaps,
        "missing": missing,
        "names": await known_names(context, status),
    }


async def _last_height_with_events(rpc: RpcClient, top: int) -> int:
    """Return the highest block up to `top` that has an event, or 0 if there is none."""
    low, high = 0, top
    while low < high:
        middle = (low + high + 1) // 2
        events = await rpc.events(Cursor(middle, -1), 1)
        if events and events[0].cursor.height <= high:
            low = events[0].cursor.height
        else:
            high = middle - 1
    return low
