"""The road of an institution, opened beside its node by whoever brings records: the FHIR endpoint, or a program."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Final

from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.config.loader import Config
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.matching.journal import JOURNAL_FILE, IntakeJournal
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.contents import Sealing
from consilium.ingest.queue.database import INBOX_FILE
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.queue.patients import People
from consilium.ingest.queue.pipeline import Receiving, Recorders
from consilium.ingest.queue.recorder import Recording
from consilium.ingest.queue.splitter import Sorting
from consilium.ingest.queue.withdrawals import Withdrawing
from consilium.ledger.errors import Refused

LOCK_FOLDER: Final = "receiving"
"""In the node's `data`, locked by whoever records."""
STATUS_S: Final = 3.0
KNOWN_S: Final = 60.0
"""So long it is not asked again which custodians answer."""


@asynccontextmanager
async def opened(
    config: Config, session: Session, custodians: Sequence[RpcClient]
) -> AsyncIterator[Receiving]:
    """The road of the institution whose `session` it is, at its own node. `custodians` are clients of further nodes, to
    which new patients' sensitive compartments are given. Several processes may open it; what waits is recorded by one
    of them. Raises Refused `receiving.unusable`, `classification.bad_table`."""
    section = config.intake
    inbox = await asyncio.to_thread(Inbox, config.folder / INBOX_FILE, section.waiting_bytes)
    try:
        journal = IntakeJournal(config.folder / JOURNAL_FILE)
        sealing = Sealing(session.wallet)
        folder = config.folder / section.patients_folder if section.patients_folder else None
        accounts = Accounts(folder, journal)
        table = table_of(config)
        withdrawing = Withdrawing(session, inbox, sealing, journal, table)
        recorders = Recorders()
        systems = section.record_number_systems
        yield Receiving(
            inbox,
            sealing,
            Sorting(People(session, inbox, sealing, accounts, journal, systems), inbox, sealing),
            Recording(
                session,
                accounts,
                journal,
                inbox,
                withdrawing,
                custodians=_Custodians(custodians, session.identity).answering,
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
    """Further custodians by institution, as far as their nodes answer."""

    def __init__(self, clients: Sequence[RpcClient], own: bytes) -> None:
        self._clients = clients
        self._own = own
        self._known: dict[bytes, RpcClient] = {}
        self._asked_s = -KNOWN_S

    async def answering(self) -> Mapping[bytes, RpcClient]:
        """Those that answered within the last minute."""
        if time.monotonic() - self._asked_s >= KNOWN_S:
            self._asked_s = time.monotonic()
            found = await asyncio.gather(*map(_institution, self._clients))
            self._known = {
                institution: client
                for institution, client in zip(found, self._clients, strict=True)
                if institution is not None and institution != self._own
            }
        return self._known


async def _institution(client: RpcClient) -> bytes | None:
    try:
        async with asyncio.timeout(STATUS_S):
            named = (await client.status())["institution"]
    except (Refused, TimeoutError):
        return None
    return bytes.fromhex(named) if isinstance(named, str) else None
