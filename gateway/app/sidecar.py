"""Set-up that the FHIR endpoint and the FHIR connector share: node clients, session and ingestion pipeline."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.loader import Config
from consilium.database import Database, open_database
from consilium.gateway.audit.feed import AuditFeed
from consilium.gateway.audit.syslog import SyslogServer
from consilium.gateway.audit.trail import AuditTrail
from consilium.gateway.smart.session_keys import stored_session
from consilium.ingest.queue import wiring as receiving
from consilium.ingest.queue.pipeline import IngestionPipeline, background_recording
from consilium.ledger.genesis import Genesis
from consilium.runtime.clock import named_clock, wall_ms


class NodeAddress(Protocol):
    """A node that is reachable by RPC."""

    @property
    def url(self) -> str:
        """The node's URL."""

    def client(self) -> RpcClient:
        """Return an RPC client for the node."""


@dataclass(frozen=True, slots=True)
class SidecarConfig:
    """The configuration of a sidecar process and its node.

    `custodians` and `institutions` (queried for patient discovery) are nodes that the operator specified. If they
    are empty, the process reaches all institutions through its own node. `names` maps institutions to their names.
    """

    config: Config
    genesis: Genesis
    institution: InstitutionWallet
    node: NodeAddress
    custodians: Sequence[NodeAddress]
    institutions: Sequence[NodeAddress] = ()
    names: Names = field(default_factory=lambda: NO_NAMES)


@dataclass(frozen=True, slots=True)
class SidecarConnections:
    """A sidecar's live connections: its session, the configured custodians (own node first), the ingestion
    pipeline and the institution's database.

    If a task in `running` ends, the process must exit.
    """

    institution: Session
    custodians: Sequence[RpcClient]
    road: IngestionPipeline
    running: Sequence[asyncio.Task[None]]
    database: Database
    audit: AuditFeed | None = None

    @property
    def trail(self) -> AuditTrail | None:
        """Where the process stores its audit events, or None if no audit feed is configured."""
        return None if self.audit is None else self.audit.trail


@asynccontextmanager
async def connect_sidecar(beside: SidecarConfig) -> AsyncIterator[SidecarConnections]:
    """Open the database, connect to the node, and run the ingestion pipeline, wallet reloader and audit feed.

    Raises the same errors as `open_database` and `open_pipeline`.
    """
    async with AsyncExitStack() as stack:
        database = await asyncio.to_thread(open_database, beside.config, beside.institution)
        stack.push_async_callback(asyncio.to_thread, database.close)
        rpc = await stack.enter_async_context(beside.node.client())
        others = [
            await stack.enter_async_context(one.client())
            for one in beside.custodians
            if one.url != beside.node.url
        ]
        clock_ms = named_clock(beside.genesis.chain_id) or wall_ms
        institution = Session(rpc, beside.genesis, beside.institution, clock_ms=clock_ms)
        named = [rpc, *others] if beside.custodians else []
        road = await receiving.open_pipeline(
            beside.config, database, institution, named, partial(stored_session, database, institution)
        )
        recording = await stack.enter_async_context(background_recording(road))
        wallet = asyncio.create_task(beside.institution.run(), name="institution.wallet")
        stack.push_async_callback(end_task, wallet)
        running, audit = [recording, wallet], None
        if beside.config.telemetry.audit_address:
            siem = SyslogServer(beside.config.telemetry, beside.config.folder)
            audit = await database.run(AuditFeed, database, siem, institution.identity)
            running.append(asyncio.create_task(audit.run(), name="gateway.audit"))
            stack.push_async_callback(end_task, running[-1])
        yield SidecarConnections(institution, named, road, running, database, audit)


async def end_task(task: asyncio.Task[Any]) -> None:
    """Cancel a task and wait for it to finish."""
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
