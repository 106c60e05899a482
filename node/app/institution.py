"""Build the services that a node runs for its institution, outside consensus.

They cover envelope and key share custody, patient discovery, emergency summaries, the local read log, the staff
directory and private data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Any

import structlog

from consilium.appkit import plugins
from consilium.appkit.node_jobs import NodeContext
from consilium.config.loader import Config
from consilium.config.staff_names import StaffNames
from consilium.contracts.access import readings
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.contracts.records.tombstones import patient_erased
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused
from consilium.node.app.application_jobs import ApplicationJobs
from consilium.node.app.earlier_erasures import EarlierErasures
from consilium.node.app.retention_expiry import RetentionExpiry
from consilium.node.app.row_expiry import RowExpiry
from consilium.node.app.startup import NodeResources
from consilium.node.consensus.freshness import Freshness
from consilium.node.consensus.membership import reaches_quorum
from consilium.node.custody.custody import Custody, CustodyLimits
from consilium.node.custody.emergency.oversight import Oversight
from consilium.node.custody.emergency.summaries import SummaryService
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.custody.local_reads.committer import ReadingsCommitter
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.node.custody.local_reads.service import LocalReadService
from consilium.node.custody.lost_erasures.service import LostErasures
from consilium.node.custody.resharing.service import RepairPolicy
from consilium.node.metrics.registry import Metrics
from consilium.node.peers.port import Peers
from consilium.node.services.claimed_accounts import ClaimedAccounts
from consilium.node.services.notifications.service import NotificationService
from consilium.node.services.patient_data.service import PatientDataService
from consilium.node.services.patient_index.exchange_service import ExchangeService
from consilium.node.services.patient_index.key_file import PATIENTS_FOLDER
from consilium.node.services.patient_index.service import PatientIndexService
from consilium.node.services.patient_requests import PatientRequests
from consilium.node.services.private_data.forwarding import PrivateDataForwarder
from consilium.node.services.private_data.repair import PrivateDataRepair
from consilium.node.services.private_data.service import PrivateDataService
from consilium.node.services.private_data.sweep import PrivateDataSweep
from consilium.node.services.restrictions.late_reads import LateReads
from consilium.node.services.staff_directory.service import StaffDirectory
from consilium.node.services.submitter import Submitter
from consilium.runtime.jobs import BackgroundJob, Service
from consilium.storage.chain import ChainStore
from consilium.storage.vault.anchors import AnchorIndex

_log = structlog.get_logger("node")


class Institution:
    """The node's institution services. Without a wallet, a node has no emergency summaries or local reads."""

    def __init__(
        self,
        config: Config,
        resources: NodeResources,
        *,
        peers: Peers,
        submitter: Submitter | None,
        freshness: Freshness,
        metrics: Metrics,
        next_block: Callable[[], asyncio.Event],
        peer_capabilities: Callable[[bytes], str],
        is_fetching_events: Callable[[], bool],
    ) -> None:
        executor, node_public_key = resources.executor, resources.key.public
        self.database = None if resources.wallet is None else LazyDatabase(config, resources.wallet)
        lost_erasures = LostErasures(
            data_dir=config.data_dir,
            chain=executor.store,
            index=AnchorIndex(resources.custody.index),
            database=self.database,
            rulebook=plugins.rulebook(),
            validators=lambda: executor.context.validators,
            submitter=submitter,
            has_recovered=bool(resources.recovery.recoveries),
        )
        store = lost_erasures.chain  # Every service must obey the erasures that a recovery has lost.
        self._config, self._wallet, self._chain = config, resources.wallet, store
        self._clock, self._has_recovered = resources.clock, bool(resources.recovery.recoveries)
        self._summaries: SummaryService | None = None
        if resources.wallet is not None:
            self._summaries = SummaryService(
                folder=config.data_dir / "emergency",
                wallet=resources.wallet,
                chain_id=store.chain_id,
                tip=lambda: store.tip,
                state=lambda: store.state,
                clock=resources.clock,
                idle_ms=lambda: freshness.idle_ms,
            )
        self.patients = PatientIndexService(
            folder=config.data_dir / PATIENTS_FOLDER,
            wallet=resources.wallet,
            database=self.database,
            chain_id=store.chain_id,
            state=lambda: store.state,
            clock=resources.clock,
            questions_per_day=config.patients.questions_per_day,
        )
        self.exchange = ExchangeService(
            self.patients,
            config.data_dir / PATIENTS_FOLDER,
            lambda: [validator.institution for validator in executor.context.validators.validators],
            store.state_rows,
        )
        self._retention = (
            None
            if resources.wallet is None
            else RetentionExpiry(
                store,
                resources.wallet.identity,
                self._erase_from_database,
                self._has_key,
                ends_on_withdrawal=config.database.erase_on_withdrawal,
                has_recovered=bool(resources.recovery.recoveries),
            )
        )
        self.custody = Custody(
            key=node_public_key,
            wallet=resources.wallet,
            executor=executor,
            stores=resources.custody,
            lost_erasures=lost_erasures,
            peers=peers,
            submitter=submitter,
            clear_other_stores=self._remove_expired,
            erase_patient=None if resources.wallet is None else self._erase_patient,
            erase_copies=self._erase_copies,
            erase_notices=self._erase_notices,
            limits=CustodyLimits(
                config.storage.unanchored_grace_s * 1_000,
                config.custodian.release_staleness_max_ms,
                RepairPolicy(config.custodian.repair, config.custodian.repair_delay_ms),
            ),
            freshness=freshness,
            next_block=next_block,
            describe_peer=peer_capabilities,
            metrics=metrics,
            clock_ms=resources.clock,
        )
        self._build_private_data(resources, peers, peer_capabilities, freshness, next_block)
        metrics.letters(lambda: self._private_data_index.totals)
        self.oversight = Oversight(
            key=node_public_key,
            tip=lambda: store.tip,
            state=lambda: store.state,
            validators=lambda: executor.context.validators,
            reaches_quorum=lambda: reaches_quorum(executor, node_public_key, peers.connected()),
            summary_service=self._summaries,
            submitter=submitter,
            on_alarms=metrics.emergencies.record_alarms,
        )
        self._build_patient_services(resources, submitter, metrics, is_fetching_events)
        self.applications = ApplicationJobs(
            NodeContext(lambda: store.state, resources.clock, None if submitter is None else submitter.submit)
        )

    def _build_private_data(
        self,
        resources: NodeResources,
        peers: Peers,
        peer_capabilities: Callable[[bytes], str],
        freshness: Freshness,
        next_block: Callable[[], asyncio.Event],
    ) -> None:
        """Build the services that store, forward, expire and repair private data."""
        config, store, executor = self._config, self._chain, resources.executor
        self._private_data_index = resources.custody.letters
        private_data_service = PrivateDataService(
            chain_id=store.chain_id,
            ledger=LedgerReader(store),
            kinds=lambda: letter_kinds(store),
            vault=self.custody.vault,
            index=self._private_data_index,
            clock=resources.clock,
            confirm=freshness.confirm,
            next_block=next_block,
        )
        self.letters = PrivateDataForwarder(
            private_data_service,
            peers,
            peer_capabilities,
            lambda: {validator.key for validator in executor.context.validators.validators},
            config.node.require_hybrid_calls,
        )
        self._private_data_sweep = PrivateDataSweep(
            chain=store,
            time_ms=lambda: store.tip.time_ms,
            kinds=lambda: letter_kinds(store),
            vault=self.custody.vault,
            index=self._private_data_index,
            is_current=lambda: self.custody.current,
        )
        self.private_data_repair = PrivateDataRepair(
            node_key=resources.key.public,
            service=private_data_service,
            sweep=self._private_data_sweep,
            index=self._private_data_index,
            peers=peers,
            capabilities_of=peer_capabilities,
            validators=lambda: {
                validator.key: validator.institution for validator in executor.context.validators.validators
            },
            is_current=lambda: self.custody.current,
        )

    def _build_patient_services(
        self,
        resources: NodeResources,
        submitter: Submitter | None,
        metrics: Metrics,
        is_fetching_events: Callable[[], bool],
    ) -> None:
        """Build the log of local reads, and the patients' services and the staff directory, which use it."""
        config, store = self._config, self._chain
        self.own_records: LocalReadService | None = None
        self._committer: ReadingsCommitter | None = None
        if resources.wallet is not None and submitter is not None:
            institution_id = resources.wallet.identity
            self.own_records = LocalReadService(
                log=OwnReadingLog(
                    resources.shares_disk, institution_id, readings.log_of(store.state, institution_id)
                ),
                wallet=resources.wallet,
                chain_id=store.chain_id,
                state=lambda: store.state,
                vault=self.custody.own_vault,
                clock=resources.clock,
                is_withheld=self.custody.is_withheld,
            )
            self._committer = ReadingsCommitter(
                read_service=self.own_records,
                tip_ms=lambda: store.tip.time_ms,
                state=lambda: store.state,
                submitter=submitter,
                clock_ms=resources.clock,
                on_backlog=metrics.own_readings,
            )

        self.patient_data: PatientDataService | None = None
        self.patient_requests: PatientRequests | None = None
        self._notifications: NotificationService | None = None
        self._late_reads: LateReads | None = None
        if self.own_records is not None and self.database is not None:
            self.patient_data = PatientDataService(
                reads=self.own_records,
                database=self.database,
                envelope=self.custody.vault.get,
                chain_id=store.chain_id,
                state=lambda: store.state,
                clock=resources.clock,
            )
            self._notifications = NotificationService(config, self.database, store, resources.clock)
            self._late_reads = LateReads(
                self.own_records.institution,
                store,
                self.database,
                self.own_records.log,
                self._notifications.notify,
                resources.clock,
                is_fetching_events,
            )
            self.patient_requests = PatientRequests(
                reads=self.own_records,
                database=self.database,
                vault=self.custody.vault if config.node.role == "validator" else None,
                notifications=self._notifications,
                chain_id=store.chain_id,
                state=lambda: store.state,
                clock=resources.clock,
            )
        self.staff: StaffDirectory | None = None
        if resources.wallet is not None:
            self.staff = StaffDirectory(
                names=StaffNames(config.folder, self._collect_staff_names),
                wallet=resources.wallet,
                chain=store,
                chain_id=store.chain_id,
                readings=None if self.own_records is None else self.own_records.log,
                clock=resources.clock,
                logged_readers=self._logged_readers,
            )

    def own_readings(self) -> dict[str, Any]:
        """Return the commit progress of the local read log, for `NodeApi.status`."""
        return {} if self._committer is None else self._committer.status()

    def private_data_totals(self) -> dict[str, int]:
        """Return the count and size of stored private data, for `NodeApi.status`."""
        return self._private_data_index.totals._asdict()

    def jobs(self) -> list[BackgroundJob]:
        """Declare the background jobs. Each can fail independently."""
        jobs: list[BackgroundJob] = [
            *self.custody.jobs(),
            *self.applications.jobs(),
            self.custody.lost_erasures.requests.job(
                lambda: self.custody.current, self.tell_of_lost_request, needs_copies=self._has_recovered
            ),
            self.oversight.job(),
            Service("private data forwarding", self.letters.run),
            *self.private_data_repair.jobs(),
            self._private_data_sweep.job(),
        ]
        if self._committer is not None:
            jobs.append(self._committer.job())
        if self._late_reads is not None:
            jobs.append(self._late_reads.job())
        if self._notifications is not None:
            jobs += self._notifications.jobs()
        if self.database is not None and self._retention is not None:
            jobs += [
                self._retention.job(self.database, self._clock),
                ClaimedAccounts(self._chain, self.database, self._clock).job(),
                RowExpiry(self.database, self._clock).job(),
                self.exchange.job(),
                self._earlier_erasures(self.database).job(),
            ]
        return jobs

    def tell_of_lost_request(self, requester: bytes) -> None:
        """Ask a person to repeat a request that the ledger does not have. This blocks."""
        if self._notifications is not None:
            self._notifications.tell_of_lost_request(requester)

    def _earlier_erasures(self, database: LazyDatabase) -> EarlierErasures:
        """Build the task that completes earlier erasures. It needs the current state, and creates no database."""
        return EarlierErasures(
            self._config.data_dir,
            self._chain,
            is_ready=lambda: self.custody.current and database.was_created,
            erase_patient=self._erase_from_database,
            erase_copies=self._erase_copies,
        )

    def _collect_staff_names(self) -> None:
        """Add the names of staff who were enrolled by gateways on other machines. After a failure, the names stay
        queued.
        """
        if self.database is not None and self._config.database.url:
            from consilium.database import new_staff

            with suppress(Refused):
                new_staff.collect(self.database(), self._config.folder)

    def _logged_readers(self, patient: bytes) -> set[bytes]:
        """Return the ids in a patient's log of staff's reads. If the database fails, the patient gets fewer names."""
        if self.database is not None and self.database.was_created:
            from consilium.database import staff_reads

            with suppress(Refused):
                database = self.database()
                database.prepare(staff_reads.SCHEMA)
                with database.read() as transaction:
                    return {bytes.fromhex(read.reader) for read in staff_reads.reads_of(transaction, patient)}
        return set()

    def _erase_patient(self, patient: bytes) -> None:
        """Apply a patient's erasure now, and again when the institution's retention periods end."""
        if self._late_reads is not None:
            self._late_reads.report_erased_patient(patient)
        self._erase_from_database(patient)
        if self._retention is not None:
            self._retention.watch(patient)

    def _erase_from_database(self, patient: bytes) -> None:
        """Erase a patient from the institution's database. Files from an earlier release are first migrated into it."""
        # A node starts without the database's libraries.
        from consilium.node.app.erasures import apply_erasure

        if patient_erased(self._chain.state, patient):
            self.patients.erase(patient)
        if self.database is not None and self._wallet is not None:
            apply_erasure(self.database(), self._chain, self._wallet.identity, patient)

    def _has_key(self, patient: bytes) -> bool:
        """Return whether the institution's key store has a patient's own key."""
        if self.database is None:
            return False
        database = self.database()
        return database.keys.of_patient(database.patient_ref(patient)) is not None

    def _erase_copies(self, patient: bytes) -> None:
        """Erase the gateway's and the applications' copies of a patient's erased records."""
        if self.database is not None and self.database.was_created:
            from consilium.node.app.erasures import erase_copies

            erase_copies(self.database(), self._chain, patient)

    def _erase_notices(self, patient: bytes, record_ids: Collection[bytes]) -> None:
        """Remove records from the inbox, which keeps their values although no reader may open them any more."""
        if self.database is not None and self.database.was_created:
            from consilium.database import inbox

            try:
                (database := self.database()).prepare(inbox.SCHEMA)
                with database.write() as transaction:
                    inbox.erase_copies(transaction, patient, frozenset(record_ids).__contains__)
            except Refused as refusal:
                # Replication must continue. The records' own erasure removes them later.
                _log.warning("erasure.notices_kept", code=refusal.code)

    def _remove_expired(self) -> None:
        """Remove erased patients' emergency summaries, expired deposits, and expired entries of the lookup log."""
        if self._summaries is not None:
            self._summaries.delete_withdrawn()
        self.patients.expire(self._chain.tip.time_ms)
        if self.patient_data is not None:
            self.patient_data.expire()


def letter_kinds(store: ChainStore) -> Sequence[LetterKind]:
    """Return the private data types of all contracts. Inactive contracts are included, because their state remains."""
    active_contracts = plugins.rulebook().at(store.state, store.tip.time_ms).contracts
    contracts_by_name = {contract.name: contract for contract in (*plugins.contracts(), *active_contracts)}
    return [kind for contract in contracts_by_name.values() for kind in contract.letters]
