"""Assemble the FHIR connector's components."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final

from consilium.database import Database
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.connector.bulk_export import BulkExportClient
from consilium.gateway.protocols.connector.deletions import Deletions
from consilium.gateway.protocols.connector.http_client import SourceClient
from consilium.gateway.protocols.connector.large_files import LargeFiles
from consilium.gateway.protocols.connector.login import Login
from consilium.gateway.protocols.connector.patients import OptedOut, Patients
from consilium.gateway.protocols.connector.polling import SearchPoller
from consilium.gateway.protocols.connector.reconciliation import Reconciler
from consilium.gateway.protocols.connector.references import ReferenceCache
from consilium.gateway.protocols.connector.refetch import ResourceRefetcher
from consilium.gateway.protocols.connector.skipped import SkippedResources
from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.state_store import SyncStateStore
from consilium.gateway.protocols.connector.status import StatusWriter
from consilium.gateway.protocols.connector.submission import ChangeSubmitter, IngestionPort
from consilium.gateway.protocols.connector.sync_loop import SyncComponents, SyncLoop
from consilium.ledger.errors import Refused
from consilium.runtime.net.outbound import DIRECT, Outbound

LOCK_TIMEOUT_S: Final = 1.0
"""How long to wait for the source server's sync lock, which a status command may hold briefly."""
ONCE_TRIES_MAX: Final = 5


@asynccontextmanager
async def open_connector(
    source: Source,
    pipeline: IngestionPort,
    database: Database,
    secret: bytes,
    opted_out: OptedOut,
    *,
    tls: ssl.SSLContext | None = None,
    outbound: Outbound = DIRECT,
    is_once: bool = False,
    is_confirmed: bool = False,
    audit: AuditTrail | None = None,
    large_files: LargeFiles | None = None,
) -> AsyncIterator[SyncLoop]:
    """Open a connector for a source server, and yield its sync loop.

    `secret` (32 bytes) is the institution's. `is_once` limits retries, and
    `is_confirmed` allows mass deletions. Without `large_files`, a resource that is too large waits for review.

    Raises:
        Refused: `store.locked` if another process syncs the same server, or `database.*`.
    """
    state_store = await asyncio.to_thread(SyncStateStore.open, database, source.base)
    async with AsyncExitStack() as stack:
        try:
            await stack.enter_async_context(database.exclusive(state_store.lock_name, LOCK_TIMEOUT_S))
        except Refused as refusal:
            if refusal.code != "database.locked":
                raise
            raise Refused("store.locked", f"another connector is following {source.base}") from None
        session = await stack.enter_async_context(outbound.session(tls))
        last_status = await asyncio.to_thread(state_store.status)
        skipped = await asyncio.to_thread(SkippedResources, database, source.base)
        login = None if source.key is None else Login(session, source, source.key)
        client = SourceClient(session, source, login, tries_max=ONCE_TRIES_MAX if is_once else 0)
        reference_cache, patients = ReferenceCache(client), Patients(client, opted_out)
        submitter = ChangeSubmitter(
            pipeline, state_store, reference_cache, patients, source.base, secret, skipped, audit, large_files
        )
        refetcher = ResourceRefetcher(client, state_store, submitter)
        status = StatusWriter(state_store, source.base, submitter.stats, last_status.get("round_ms"))
        client.on_retry = status.record_retry
        yield SyncLoop(
            SyncComponents(
                client,
                state_store,
                submitter,
                patients,
                refetcher,
                SearchPoller(client, state_store, submitter),
                BulkExportClient(client, state_store, submitter, refetcher),
                Deletions(client, state_store, refetcher),
                Reconciler(client, state_store, submitter, refetcher, is_confirmed=is_confirmed),
                status,
            )
        )
