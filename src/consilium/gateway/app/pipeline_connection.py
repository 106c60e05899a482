"""Open the ingestion pipeline with its database and node clients, in a gateway or in its recorder process."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import NamedTuple, Protocol

from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.config.sections.values import time_zone_of
from consilium.database import Database, open_database
from consilium.formats import strict
from consilium.gateway.protocols.smart.session_keys import stored_session
from consilium.ingest.queue import wiring
from consilium.ingest.queue.pipeline import IngestionPipeline
from consilium.ledger.genesis import Genesis
from consilium.runtime.clock import named_clock, wall_ms


class NodeAddress(Protocol):
    """A node that is reachable by RPC. A recorder process receives it through `pickle`."""

    @property
    def url(self) -> str:
        """The node's URL."""

    def client(self) -> RpcClient:
        """Return an RPC client for the node."""


class PipelineConnection(NamedTuple):
    """An open pipeline that is not recording yet.

    `custodians` are the configured custodians, starting with the institution's own node.
    """

    database: Database
    institution: Session
    custodians: Sequence[RpcClient]
    pipeline: IngestionPipeline


@asynccontextmanager
async def connect_pipeline(
    config: Config, genesis: Genesis, wallet: Wallet, node: NodeAddress, custodians: Sequence[NodeAddress]
) -> AsyncIterator[PipelineConnection]:
    """Open an institution's pipeline. Raises the same errors as `open_database` and `open_pipeline`."""
    async with AsyncExitStack() as stack:
        stack.enter_context(strict.serving_in_zone(time_zone_of(config.node.time_zone)))
        database = await asyncio.to_thread(open_database, config, wallet)
        stack.push_async_callback(asyncio.to_thread, database.close)
        rpc = await stack.enter_async_context(node.client())
        other_clients = [
            await stack.enter_async_context(custodian.client())
            for custodian in custodians
            if custodian.url != node.url
        ]
        institution = Session(rpc, genesis, wallet, clock_ms=named_clock(genesis.chain_id) or wall_ms)
        custodian_clients = [rpc, *other_clients] if custodians else []
        pipeline = await wiring.open_pipeline(
            config, database, institution, custodian_clients, partial(stored_session, database, institution)
        )
        yield PipelineConnection(database, institution, custodian_clients, pipeline)
