"""Assemble an institution's ingestion pipeline for the FHIR endpoint, the connector or another program."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from consilium.client.custody import institutions
from consilium.client.rpc import RpcClient
from consilium.client.rpc.batching import batching_client
from consilium.client.rpc.quorum import Quorum
from consilium.client.rpc.tips import tip_of
from consilium.client.session import Session
from consilium.config.loader import Config
from consilium.contracts.people.identity import CUSTODIAN
from consilium.database import Database, wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.held_parts import HeldParts
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.queue.patients import PatientResolver
from consilium.ingest.queue.pipeline import IngestionPipeline, Recorders, StoredSessions
from consilium.ingest.queue.recorder import QueueRecorder
from consilium.ingest.queue.splitter import BatchSplitter
from consilium.ingest.queue.withdrawals import RecordWithdrawer
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.batching import WAITING_CALLS_MAX, Batcher
from consilium.runtime.clock import monotonic_s

CUSTODIAN_CACHE_S: Final = 60.0
"""How long the list of available custodians is cached."""
INCOMPLETE_CACHE_S: Final = 2.0
"""How long an incomplete list of custodians is cached. The time is short, because a new patient's key shares go only to
the listed custodians.
"""


async def open_pipeline(
    config: Config,
    database: Database,
    session: Session,
    custodians: Sequence[RpcClient],
    stored_sessions: StoredSessions | None = None,
) -> IngestionPipeline:
    """Open the ingestion pipeline of the session's institution. Several processes may share its database.

    New patients' sensitive compartments go to `custodians`, or if that is empty to those that the node can reach.
    With `stored_sessions`, a record names its practitioner even if another process has accepted it.

    Raises:
        Refused: `database.*` or `classification.bad_table`.
    """
    intake_config = config.intake
    inbox = await asyncio.to_thread(Inbox, database, intake_config.waiting_bytes)
    await asyncio.to_thread(wallet_folder.create_folder, config)
    hasher, table, recorders = QueueHasher(session.wallet), table_of(config), Recorders(stored_sessions)
    systems, folder = intake_config.record_number_systems, wallet_folder.folder_of(config)
    journal = await asyncio.to_thread(IntakeJournal, database)
    accounts = Accounts(folder, ManagedWallets(database), journal)
    # The recorder's writes succeed only while this process has the patient's lease.
    fenced_journal = IntakeJournal(database, inbox.leases.require)
    withdrawer = RecordWithdrawer(session, inbox, hasher)
    batching_session = Session(
        batching_client(session.rpc), session.genesis, session.wallet, clock_ms=lambda: session.clock_ms
    )
    return IngestionPipeline(
        inbox,
        BatchSplitter(PatientResolver(batching_session, inbox, hasher, accounts, journal, systems), inbox),
        QueueRecorder(
            batching_session,
            Accounts(folder, ManagedWallets(database, inbox.leases.require), fenced_journal),
            fenced_journal,
            inbox,
            withdrawer,
            custodians=_Custodians(session, custodians).reachable,
            recorder=recorders.find,
            systems=systems,
            table=table,
        ),
        withdrawer,
        recorders,
        HeldParts(await asyncio.to_thread(ReviewQueue, database)),
        Quorum(partial(tip_of, batching_session.rpc)),
    )


class _Custodians:
    """A cache of the other custodians whose nodes are reachable."""

    def __init__(self, session: Session, configured_clients: Sequence[RpcClient]) -> None:
        self._session = session
        self._configured_clients = configured_clients
        self._reachable_clients: dict[bytes, RpcClient] = {}
        self._expires_s = -math.inf
        self._probe_batcher = Batcher(self._probe, WAITING_CALLS_MAX, "rpc.busy")

    async def reachable(self) -> Mapping[bytes, RpcClient]:
        """Return the recently reachable custodians by institution.

        Raises Refused `rpc.*` if the local node is down.
        """
        if monotonic_s() >= self._expires_s:
            await self._probe_batcher.call(None)
        return self._reachable_clients

    async def _probe(self, callers: list[None]) -> list[None]:
        if monotonic_s() >= self._expires_s:
            session = self._session
            clients = self._configured_clients or list(
                (await institutions.discover(session.rpc, CUSTODIAN)).values()
            )
            responding_clients, errors = await institutions.probe(clients)
            self._reachable_clients = {
                institution: client
                for institution, client in responding_clients.items()
                if institution != session.identity
            }
            self._expires_s = monotonic_s() + (INCOMPLETE_CACHE_S if errors else CUSTODIAN_CACHE_S)
        return callers
