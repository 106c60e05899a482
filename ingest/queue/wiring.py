"""Assemble an institution's ingestion pipeline for the FHIR endpoint, the connector or another program."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Final

from consilium.client.custody import institutions
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.config.loader import Config
from consilium.contracts.people.identity import CUSTODIAN
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.matching.journal import JOURNAL_FILE, IntakeJournal
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.contents import QueueCipher
from consilium.ingest.queue.database import INBOX_FILE
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.queue.patients import PatientResolver
from consilium.ingest.queue.pipeline import IngestionPipeline, Recorders
from consilium.ingest.queue.recorder import QueueRecorder
from consilium.ingest.queue.splitter import BatchSplitter
from consilium.ingest.queue.withdrawals import RecordWithdrawer
from consilium.runtime.clock import monotonic_s

LOCK_FOLDER: Final = "receiving"
"""The folder in the node's `data` folder that the recording process locks."""
KNOWN_S: Final = 60.0
"""How long the list of available custodians is cached."""
INCOMPLETE_S: Final = 2.0
"""How long it is cached if a custodian is missing: a new patient's key shares go only to those on the list."""


@asynccontextmanager
async def open_pipeline(
    config: Config, session: Session, custodians: Sequence[RpcClient]
) -> AsyncIterator[IngestionPipeline]:
    """Open the ingestion pipeline of the session's institution. Several processes may open it, but only one records.

    New patients' sensitive compartments go to `custodians`, or if that is empty to those that the node can reach.

    Raises:
        Refused: `receiving.unusable` or `classification.bad_table`.
    """
    section = config.intake
    inbox = await asyncio.to_thread(Inbox, config.folder / INBOX_FILE, section.waiting_bytes)
    try:
        journal = IntakeJournal(config.folder / JOURNAL_FILE)
        sealing = QueueCipher(session.wallet)
        folder = config.folder / section.patients_folder if section.patients_folder else None
        accounts = Accounts(folder, journal)
        table = table_of(config)
        withdrawing = RecordWithdrawer(session, inbox, sealing, journal, table)
        recorders = Recorders()
        systems = section.record_number_systems
        yield IngestionPipeline(
            inbox,
            sealing,
            BatchSplitter(
                PatientResolver(session, inbox, sealing, accounts, journal, systems), inbox, sealing
            ),
            QueueRecorder(
                session,
                accounts,
                journal,
                inbox,
                withdrawing,
                custodians=_Custodians(session, custodians).answering,
                recorder=recorders.find,
                systems=systems,
                table=table,
            ),
            withdrawing,
            recorders,
            config.data_dir / LOCK_FOLDER,
        )
    finally:
        await asyncio.to_thread(inbox.close)


class _Custodians:
    """A cache of the other custodians whose nodes are reachable."""

    def __init__(self, session: Session, named: Sequence[RpcClient]) -> None:
        self._session = session
        self._named = named
        self._known: dict[bytes, RpcClient] = {}
        self._expires_s = -math.inf

    async def answering(self) -> Mapping[bytes, RpcClient]:
        """Return the recently reachable custodians by institution.

        Raises Refused `rpc.*` if the local node is down.
        """
        if monotonic_s() >= self._expires_s:
            session = self._session
            clients = self._named or list((await institutions.discover(session.rpc, CUSTODIAN)).values())
            found, errors = await institutions.probe(clients)
            self._known = {one: client for one, client in found.items() if one != session.identity}
            self._expires_s = monotonic_s() + (INCOMPLETE_S if errors else KNOWN_S)
        return self._known
