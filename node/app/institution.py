"""Build the services that a node runs for its institution, outside consensus.

They cover envelope and key share custody, patient discovery, emergency summaries, the local read log, the staff
directory and private data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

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
from consilium.node.app.retention_expiry import RetentionExpiry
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
from consilium.node.custody.resharing.service import RepairPolicy
from consilium.node.metrics.registry import Metrics
from consilium.node.peers.port import Peers
from consilium.node.services.claimed_accounts import ClaimedAccounts
from consilium.node.services.notifications.service import NotificationService
from consilium.node.services.patient_data.service import PatientDataService
from consilium.node.services.patient_index.key_file import PATIENTS_FOLDER
from consilium.node.services.patient_index.service import PatientIndexService
from consilium.node.services.patient_requests import PatientRequests
from consilium.node.services.private_data.forwarding import PrivateDataForwarder
from consilium.node.services.private_data.service import PrivateDataService
from consilium.node.services.private_data.sweep import PrivateDataSweep
from consilium.node.services.staff_directory.service import StaffDirectory
from consilium.node.services.submitter import Submitter
from consilium.storage.chain import ChainStore


class Institution:
    """The node's institution services. Without a wallet, a node has no emergency summaries or local reads."""

    def __init__(
        self,
        config: Config,
        parts: NodeResources,
        *,
        peers: Peers,
        submitter: Submitter | None,
        freshness: Freshness,
        metrics: Metrics,
        next_block: Callable[[], asyncio.Event],
        about: Callable[[bytes], str],
    ) -> None:
        executor, store = parts.executor, parts.executor.store
        key = parts.key.public
        self._config, self._wallet, self._chain = config, parts.wallet, store
        self.database = None if parts.wallet is None else LazyDatabase(config, parts.wallet)
        self._summaries: SummaryService | None = None
        if parts.wallet is not None:
            self._summaries = SummaryService(
                folder=config.data_dir / "emergency",
                wallet=parts.wallet,
                chain_id=store.chain_id,
                tip=lambda: store.tip,
                state=lambda: store.state,
                clock=parts.clock,
                idle_ms=lambda: freshness.idle_ms,
            )
        self.patients = PatientIndexService(
            folder=config.data_dir / PATIENTS_FOLDER,
            wallet=parts.wallet,
            database=self.database,
            chain_id=store.chain_id,
            state=lambda: store.state,
            clock=parts.clock,
            questions_per_day=config.patients.questions_per_day,
        )
        self._retention = (
            None
            if parts.wallet is None
            else RetentionExpiry(store, parts.wallet.identity, self._erase_from_database)
        )
        self.custody = Custody(
            key=key,
            wallet=parts.wallet,
            executor=executor,
            stores=parts.custody,
            peers=peers,
            submitter=submitter,
            clear_beside=self._clear,
            erase_patient=None if parts.wallet is None else self._erase_patient,
            limits=CustodyLimits(
                config.storage.unanchored_grace_s * 1_000,
                config.custodian.release_staleness_max_ms,
                RepairPolicy(config.custodian.repair, config.custodian.repair_delay_ms),
            ),
            freshness=freshness,
            next_block=next_block,
            about=about,
            metrics=metrics,
            clock_ms=parts.clock,
        )
        self._letters = parts.custody.letters
        desk = PrivateDataService(
            chain_id=store.chain_id,
            ledger=LedgerReader(store),
            kinds=lambda: letter_kinds(store),
            vault=self.custody.vault,
            index=self._letters,
            clock=parts.clock,
            confirm=freshness.confirm,
            next_block=next_block,
        )
        self.letters = PrivateDataForwarder(
            desk, peers, about, lambda: {one.key for one in executor.context.validators.validators}
        )
        self._letter_sweep = PrivateDataSweep(
            chain=store,
            time_ms=lambda: store.tip.time_ms,
            kinds=lambda: letter_kinds(store),
            vault=self.custody.vault,
            index=self._letters,
            current=lambda: self.custody.current,
        )
        metrics.letters(lambda: self._letters.totals)
        self.oversight = Oversight(
            key=key,
            tip=lambda: store.tip,
            state=lambda: store.state,
            validators=lambda: executor.context.validators,
            reaches_quorum=lambda: reaches_quorum(executor, key, peers.connected()),
            desk=self._summaries,
            submitter=submitter,
            counted=metrics.emergencies.looked,
        )
        self.own_records: LocalReadService | None = None
        self._committer: ReadingsCommitter | None = None
        if parts.wallet is not None and submitter is not None:
            institution = parts.wallet.identity
            self.own_records = LocalReadService(
                log=OwnReadingLog(parts.shares_disk, institution, readings.log_of(store.state, institution)),
                wallet=parts.wallet,
                chain_id=store.chain_id,
                state=lambda: store.state,
                vault=self.custody.vault,
                clock=parts.clock,
            )
            self._committer = ReadingsCommitter(
                desk=self.own_records,
                tip_ms=lambda: store.tip.time_ms,
                state=lambda: store.state,
                submitter=submitter,
                clock_ms=parts.clock,
                counted=metrics.own_readings,
            )

        self.patient_data: PatientDataService | None = None
        self.patient_requests: PatientRequests | None = None
        self._notifications: NotificationService | None = None
        if self.own_records is not None and self.database is not None:
            self.patient_data = PatientDataService(
                reads=self.own_records,
                database=self.database,
                envelope=self.custody.vault.get,
                chain_id=store.chain_id,
                state=lambda: store.state,
                clock=parts.clock,
            )
            self._notifications = NotificationService(config, self.database, store, parts.clock)
            self.patient_requests = PatientRequests(
                reads=self.own_records,
                database=self.database,
                vault=self.custody.vault if config.node.role == "validator" else None,
                notifications=self._notifications,
                chain_id=store.chain_id,
                state=lambda: store.state,
                clock=parts.clock,
            )

        self.jobs = ApplicationJobs(
            NodeContext(lambda: store.state, parts.clock, None if submitter is None else submitter.submit)
        )
        self.staff: StaffDirectory | None = None
        if parts.wallet is not None:
            self.staff = StaffDirectory(
                names=StaffNames(config.folder, self._collect_staff_names),
                wallet=parts.wallet,
                chain=store,
                chain_id=store.chain_id,
                readings=None if self.own_records is None else self.own_records.log,
                clock=parts.clock,
            )

    def own_readings(self) -> dict[str, Any]:
        """Return the commit progress of the local read log, for `NodeApi.status`."""
        return {} if self._committer is None else self._committer.status()

    def letters_kept(self) -> dict[str, int]:
        """Return the count and size of stored private data, for `NodeApi.status`."""
        return self._letters.totals._asdict()

    def parts(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """Return the background tasks by name. Each can fail independently."""
        running = {
            **self.custody.parts(),
            **self.jobs.parts(),
            "oversight": self.oversight.run,
            "private data forwarding": self.letters.run,
            "private data sweep": self._letter_sweep.run,
        }
        if self._committer is not None:
            running["local read log committer"] = self._committer.run
        if self._notifications is not None:
            running |= self._notifications.parts()
        if self._retention is not None:
            running["retention expiry"] = self._retention.run
        if self.database is not None:
            running["claimed accounts"] = ClaimedAccounts(self._chain, self.database).run
        return running

    def _collect_staff_names(self) -> None:
        """Add the staff whom gateways on other machines have enrolled. After a failure, their names stay queued."""
        if self.database is not None and self._config.database.url:
            from consilium.database import new_staff

            with suppress(Refused):
                new_staff.collect(self.database(), self._config.folder)

    def _erase_patient(self, patient: bytes) -> None:
        """Apply a patient's erasure now, and again when the institution's retention periods end."""
        self._erase_from_database(patient)
        if self._retention is not None:
            self._retention.watch(patient)

    def _erase_from_database(self, patient: bytes) -> None:
        """Apply a patient's erasure to the database, into which this first moves an earlier release's files."""
        # A node starts without the database's libraries.
        from consilium.node.app.erasures import apply_erasure

        if patient_erased(self._chain.state, patient):
            self.patients.erase(patient)
        if self.database is not None and self._wallet is not None:
            apply_erasure(self.database(), self._chain, self._wallet.identity, patient)

    def _clear(self) -> None:
        """Remove erased patients' emergency summaries, expired deposits, and expired entries of the lookup log."""
        if self._summaries is not None:
            self._summaries.forget()
        self.patients.expire(self._chain.tip.time_ms)
        if self.patient_data is not None:
            self.patient_data.expire()


def letter_kinds(store: ChainStore) -> Sequence[LetterKind]:
    """Return the private data types of all contracts. Inactive contracts are included, because their state remains."""
    in_force = plugins.rulebook().at(store.state, store.tip.time_ms).contracts
    known = {one.name: one for one in (*plugins.contracts(), *in_force)}
    return [kind for one in known.values() for kind in one.letters]
