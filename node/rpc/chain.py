"""The `chain.*` methods, which `consilium chain` calls. The portal listener offers none of them."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.rpc.values import CursorText
from consilium.ledger.errors import Refused
from consilium.node.rpc.chain_values import EventList
from consilium.node.rpc.dispatch import Context, Empty, Method
from consilium.node.rpc.params import BlockParams, EventsParams, Height, TransactionParams, cursor_of

ROWS_MAX: Final = 1_000

Limit = Annotated[int, msgspec.Meta(ge=1, le=ROWS_MAX)]


class BlockListParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    from_height: Height | None = None
    limit: Limit = 20


class BlockPageParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    height: Height | None = None
    start: Annotated[int, msgspec.Meta(ge=0)] = 0


class MempoolParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    limit: Limit = 100


async def blocks(context: Context, params: BlockListParams) -> Any:
    return await context.api.chain.blocks(params.from_height, params.limit)


async def block(context: Context, params: BlockPageParams) -> Any:
    return await context.api.chain.block(params.height, params.start)


async def transaction(context: Context, params: TransactionParams) -> Any:
    if bytes(params.id) == context.api.genesis.chain_id:  # The events of the genesis have this id.
        raise Refused(
            "transaction.unknown", "this is the id of the genesis, which `consilium chain block 0` shows"
        )
    return await context.api.chain.transaction(await context.api.transaction(bytes(params.id)))


async def events(context: Context, params: EventsParams) -> Any:
    api, after = context.api, cursor_of(params.after)
    kinds = None if params.kinds is None else frozenset(params.kinds)
    page = await api.events(after, params.limit, kinds, params.subject and bytes(params.subject))
    next_cursor = CursorText(page[-1].cursor if page else after)
    return EventList(
        await api.chain.decode_events(page), next_cursor, len(page) >= params.limit, api.chain.names()
    )


async def validators(context: Context, params: BlockParams) -> Any:
    return await context.api.chain.validators(params.height)


async def peers(context: Context, _: Empty) -> Any:
    return context.api.chain.peers()


async def mempool(context: Context, params: MempoolParams) -> Any:
    return context.api.chain.mempool(params.limit)


ROWS: Final = (
    Method("chain.blocks", "List consecutive blocks, by default the newest.", BlockListParams, blocks),
    Method(
        "chain.block", "Return a block with its transactions' senders and outcomes.", BlockPageParams, block
    ),
    Method(
        "chain.transaction", "Return a transaction with decoded operations.", TransactionParams, transaction
    ),
    Method("chain.events", "List events with decoded data.", EventsParams, events),
    Method("chain.validators", "List the validators at a height.", BlockParams, validators),
    Method("chain.peers", "List the node's peers and their connections.", Empty, peers),
    Method("chain.mempool", "List the transactions that wait for a block.", MempoolParams, mempool),
)
"""Rows of `methods.METHODS`."""
