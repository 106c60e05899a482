"""Set up the import of a group of patients, in the command's own process or in a worker process."""

from __future__ import annotations

import asyncio
import atexit
import gc
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Final, NamedTuple, cast

from consilium.cli.context.custodians import custodians
from consilium.cli.context.nodes import Target, config_of
from consilium.client.rpc import RpcClient
from consilium.client.rpc.batching import batching_client
from consilium.client.rpc.lockstep import LockstepClient
from consilium.client.session import Session
from consilium.client.wallet import HeldWallet, Wallet
from consilium.database import open_database
from consilium.ingest import bulk
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.classification.part2 import IssuedCredentials
from consilium.ingest.classification.table import Table
from consilium.ingest.intake import Accounts, BundleFile, ExternalAccount, Intake
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.assigned_ids import has_record
from consilium.ingest.queue.import_leases import import_lease
from consilium.ledger.errors import Refused

THREADS_PER_WORKER: Final = 1
"""The number of threads in each worker process. More threads would only compete for the interpreter lock."""


class Connection(NamedTuple):
    """An import's connection to its node.

    `intake` builds the object that records the files (`Intake`). Its argument says whether other patients may be
    imported concurrently.
    """

    session: Session
    lockstep: LockstepClient
    intake: Callable[[bool], Intake]


@dataclass(frozen=True, slots=True)
class Importer:
    """The node, wallets and settings from which an import builds the object that records the files (`Intake`).
    `recorder` is a practitioner's wallet and identity.
    """

    node: Target
    institution: Wallet
    journal: IntakeJournal
    accounts: Accounts | ExternalAccount
    targets: Sequence[Target]
    table: Table
    recorder: tuple[Wallet, bytes] | None = None

    @asynccontextmanager
    async def connect(self, word: OperatorChoice | None = None) -> AsyncIterator[Connection]:
        """Connect to the node and the custodians. Raises Refused `rpc.*`."""
        config, database = self.node.config, self.journal.database
        async with (
            self.node.connect() as (direct_rpc, genesis),
            custodians(direct_rpc, self.targets) as connected_custodians,
        ):
            lockstep = LockstepClient(batching_client(direct_rpc))
            rpc = cast("RpcClient", lockstep)
            other_custodians = [
                connection
                for connection in connected_custodians
                if connection.institution != self.institution.identity
            ]
            # This shared lookup bypasses the lockstep client, because a task that waits for it sends no call.
            issued_credentials = IssuedCredentials(direct_rpc)
            recorder = None
            if self.recorder is not None:
                recorder = Session(rpc, genesis, self.recorder[0], sender=self.recorder[1])

            def intake(is_concurrent: bool) -> Intake:
                return Intake(
                    rpc,
                    genesis,
                    self.institution,
                    self.accounts,
                    self.journal,
                    other_custodians={
                        connection.institution: connection.rpc for connection in other_custodians
                    },
                    vaults=[connection.rpc for connection in other_custodians if connection.takes_envelopes],
                    systems=() if config is None else config.intake.record_number_systems,
                    operator_choice=word,
                    lease=partial(bulk.single_lease if is_concurrent else import_lease, database),
                    is_queued=partial(has_record, database),
                    table=self.table,
                    recorder=recorder,
                    issued=issued_credentials,
                )

            yield Connection(Session(direct_rpc, genesis, self.institution), lockstep, intake)


@dataclass(frozen=True, slots=True, eq=False)
class WorkerSetup:
    """The picklable form of an `Importer`. It has encoded wallets, and a function that opens the accounts."""

    node: Target
    targets: Sequence[Target]
    institution: bytes = field(repr=False)
    open_accounts: Callable[[IntakeJournal], Accounts] = field(repr=False)
    recorder: tuple[bytes, bytes] | None = field(repr=False)

    @classmethod
    def of(cls, importer: Importer, open_accounts: Callable[[IntakeJournal], Accounts]) -> WorkerSetup:
        """Return the setup from which a worker builds the same importer."""
        recorder = (
            None if importer.recorder is None else (importer.recorder[0].encoded(), importer.recorder[1])
        )
        return cls(importer.node, importer.targets, importer.institution.encoded(), open_accounts, recorder)

    def open(self) -> Importer:
        """Open the database and the accounts, which stay open until the process ends."""
        config, institution = config_of(self.node), HeldWallet(Wallet.decoded(self.institution))
        journal = IntakeJournal(open_database(config, institution))
        recorder = None if self.recorder is None else (Wallet.decoded(self.recorder[0]), self.recorder[1])
        accounts = self.open_accounts(journal)
        return Importer(self.node, institution, journal, accounts, self.targets, table_of(config), recorder)


class _Worker(NamedTuple):
    """The state of a worker process, which serves one run."""

    runner: asyncio.Runner
    stack: AsyncExitStack
    connections: list[Connection]


class _LoadedFile(BundleFile):
    """A file whose resources are in memory for as long as it exists."""

    def release(self) -> None:
        """Keep the resources in memory, because a worker cannot load them again."""


def detached(group: bulk.Group) -> bulk.Group:
    """Return a copy of a group of patients' files with their FHIR resources in memory, so that it can be sent to a
    worker process.
    """
    loaded_group = [
        [
            planned_file._replace(
                file=_LoadedFile(planned_file.file.path, planned_file.file.bundle, planned_file.file.sha256)
            )
            for planned_file in files
        ]
        for files in group
    ]
    for files in group:
        for planned_file in files:
            planned_file.file.release()
    return loaded_group


def import_in_worker(setup: WorkerSetup, group: bulk.Group, allow_reimport: bool) -> bulk.GroupResult:
    """Import a group in a worker process. If the database or the node is unavailable, the first file fails."""
    runner, stack, connections = _worker()

    async def run() -> bulk.GroupResult:
        if not connections:
            connections.append(await stack.enter_async_context(setup.open().connect()))
        session, lockstep, intake = connections[0]
        if isinstance(
            session.wallet, HeldWallet
        ):  # The command may have loaded new keys since the last group.
            session.wallet.adopt_keys(Wallet.decoded(setup.institution))
        group_result = bulk.GroupResult()
        await bulk.import_group(
            intake(True), lockstep, group, group_result, include_duplicates=allow_reimport
        )
        return group_result

    try:
        return runner.run(run())
    except Refused as refusal:
        return bulk.GroupResult(failed={group[0][0].position: (refusal.code, refusal.words)})


@cache
def _worker() -> _Worker:
    gc.freeze()  # This excludes the modules that were imported after the process started.
    runner = asyncio.Runner()
    runner.get_loop().set_default_executor(ThreadPoolExecutor(THREADS_PER_WORKER))
    stack = AsyncExitStack()
    atexit.register(lambda: runner.run(stack.aclose()))
    return _Worker(runner, stack, [])
