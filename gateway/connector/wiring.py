"""Assemble the FHIR connector's components."""

from __future__ import annotations

import asyncio
import hashlib
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import aiohttp

from consilium.gateway.connector.bulk_export import BulkExportClient
from consilium.gateway.connector.deletions import Deletions
from consilium.gateway.connector.http_client import SourceClient
from consilium.gateway.connector.login import Login
from consilium.gateway.connector.patients import OptedOut, Patients
from consilium.gateway.connector.polling import SearchPoller
from consilium.gateway.connector.reconciliation import Comparing
from consilium.gateway.connector.references import ReferenceCache
from consilium.gateway.connector.refetch import ResourceRefetcher
from consilium.gateway.connector.source import Source
from consilium.gateway.connector.state_store import FOLDER, SyncStateStore
from consilium.gateway.connector.status import StatusWriter
from consilium.gateway.connector.submission import ChangeSubmitter, IngestionPort
from consilium.gateway.connector.sync_loop import SyncComponents, SyncLoop
from consilium.runtime.locks import folder_lock

NAME_DIGITS: Final = 16
ONCE_TRIES_MAX: Final = 5


def folder_of(data: Path, source: Source) -> Path:
    """Return the state folder of a source server."""
    return data / FOLDER / hashlib.sha256(source.base.encode()).hexdigest()[:NAME_DIGITS]


@asynccontextmanager
async def open_connector(
    source: Source,
    road: IngestionPort,
    data: Path,
    secret: bytes,
    opted_out: OptedOut,
    *,
    tls: ssl.SSLContext | None = None,
    is_once: bool = False,
    is_confirmed: bool = False,
) -> AsyncIterator[SyncLoop]:
    """Open a connector for a source server, and yield its sync loop.

    `data` is the node's data folder, and `secret` (32 bytes) is the institution's. `is_once` limits retries, and
    `is_confirmed` allows mass deletions.

    Raises:
        Refused: `store.locked` if another process syncs the same server, or `following.unusable`.
    """
    folder = folder_of(data, source)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with folder_lock(folder):
        known = await asyncio.to_thread(SyncStateStore, folder)
        try:
            connector = aiohttp.TCPConnector(ssl=tls or True)
            async with aiohttp.ClientSession(
                connector=connector, cookie_jar=aiohttp.DummyCookieJar()
            ) as session:
                yield _rounds(session, source, road, known, secret, opted_out, is_once, is_confirmed)
        finally:
            await asyncio.to_thread(known.close)


def _rounds(
    session: aiohttp.ClientSession,
    source: Source,
    road: IngestionPort,
    known: SyncStateStore,
    secret: bytes,
    opted_out: OptedOut,
    is_once: bool,
    is_confirmed: bool,
) -> SyncLoop:
    login = None if source.key is None else Login(session, source, source.key)
    asking = SourceClient(session, source, login, tries_max=ONCE_TRIES_MAX if is_once else 0)
    beside, patients = ReferenceCache(asking), Patients(asking, opted_out)
    handing = ChangeSubmitter(road, known, beside, patients, source.base, secret)
    again = ResourceRefetcher(asking, known, handing)
    status = StatusWriter(known, source.base, handing.told)
    asking.waits = status.waits
    return SyncLoop(
        SyncComponents(
            asking,
            known,
            handing,
            patients,
            again,
            SearchPoller(asking, known, handing),
            BulkExportClient(asking, known, handing, again),
            Deletions(asking, known, again),
            Comparing(asking, known, handing, again, is_confirmed=is_confirmed),
            status,
        )
    )
