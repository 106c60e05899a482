"""Build the parts of a node that run outside the kernel, and list their background jobs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from consilium.config.loader import Config
from consilium.contracts.network.ballot import newest_key
from consilium.ledger.validators import ValidatorSet
from consilium.node.app.institution import Institution
from consilium.node.app.kernel import Kernel
from consilium.node.app.members import Members
from consilium.node.app.startup import (
    NodeResources,
)
from consilium.node.app.storage_encryption import StorageEncryption
from consilium.node.backup.service import BackupService
from consilium.node.consensus.duplicate_key import DuplicateKeyWatch
from consilium.node.consensus.membership import (
    connected_validator_count,
    describe_absent_validators,
)
from consilium.node.consensus.quorum_watch import QuorumWatch
from consilium.node.consensus.validator_status import ValidatorStatusTracker
from consilium.node.membership.addresses import AddressExchange
from consilium.node.membership.fault_tolerance import FaultToleranceWatch
from consilium.node.membership.invitations.admission_poller import AdmissionPoller
from consilium.node.membership.invitations.handler import InvitationHandler
from consilium.node.membership.invitations.progress import Ledger
from consilium.node.membership.keys import node_key
from consilium.node.membership.keys.activation import KeyActivation
from consilium.node.membership.keys.expiry import ExpiryWatch
from consilium.node.membership.licences import LicenceWatch
from consilium.node.membership.moves import MoveExchange
from consilium.node.membership.ports import MembershipPorts
from consilium.node.metrics.registry import Metrics
from consilium.node.portal.signed_entries import SignedEntries
from consilium.node.services.event_history import EventHistory
from consilium.node.services.proxy.forwarding import InstitutionCalls
from consilium.node.services.restrictions.service import PendingRestrictions
from consilium.node.stores.erasure_backlog import ErasureBacklog
from consilium.node.stores.housekeeping import Housekeeper
from consilium.node.witnessing.publisher import Publisher
from consilium.runtime.jobs import BackgroundJob, Service


class Services:
    """The institution's services, backups, invitations, storage maintenance and the operator's warnings.

    `current_config` returns the configuration after any reloads, and `reload_peers` rereads its peers from the file.
    `answer_call` answers an encrypted call to this node's institution.
    """

    def __init__(
        self,
        resources: NodeResources,
        kernel: Kernel,
        members: Members,
        metrics: Metrics,
        *,
        current_config: Callable[[], Config],
        reload_peers: Callable[[], Awaitable[Config]],
        answer_call: Callable[[bytes], Awaitable[bytes | None]],
    ) -> None:
        config, executor, store = current_config(), resources.executor, resources.executor.store
        node_public_key, mesh = resources.key.public, kernel.mesh
        is_validator = config.node.role == "validator"
        institution_id = None if resources.wallet is None else resources.wallet.identity

        def validators() -> ValidatorSet:
            return executor.context.validators

        self._resources, self._kernel, self._members = resources, kernel, members
        self.quorum_watch = QuorumWatch(
            lambda: connected_validator_count(executor, node_public_key, mesh.connected()),
            lambda: describe_absent_validators(executor, node_public_key, mesh.connected(), members.names),
            validators,
            validates=is_validator,
        )
        self.fault_tolerance = FaultToleranceWatch(
            node_public_key,
            members.all_names,
            executor,
            mesh,
            kernel.peers.send,
            kernel.router.vote_heights,
            kernel.synchroniser.tip_of,
            is_catching_up=lambda: kernel.synchroniser.catching_up,
            is_silent=lambda: bool(kernel.restart.silent),
        )
        self.duplicate_key_watch = DuplicateKeyWatch()
        self.key_watch = node_key.KeyWatch(config, node_public_key, executor)
        self.invitations = InvitationHandler(
            config=config,
            chain_id=resources.genesis.chain_id,
            ledger=lambda: Ledger(store.state, store.tip.time_ms, validators(), members.all_names()),
            submitter=kernel.submitter,
            expect=mesh.expect,
            reload=reload_peers,
        )
        membership_ports = MembershipPorts(
            node_key=resources.key,
            chain_id=resources.genesis.chain_id,
            peers=kernel.peers,
            capabilities_of=mesh.about_peer,
            validator_keys=lambda: validators().keys,
            newest_key=lambda key: newest_key(store.state, key),
            config=current_config,
            reload=reload_peers,
        )
        self.addresses = AddressExchange(membership_ports, members.names)
        self.moves = MoveExchange(membership_ports)
        self.event_history = EventHistory(
            store,
            kernel.peers,
            mesh.about_peer,
            validators,
            is_wanted=is_validator or resources.wallet is not None or config.sync.fetch_events,
        )
        self.admission = AdmissionPoller(config, resources.wallet)
        self.validator_status = ValidatorStatusTracker(node_public_key, executor, validates=is_validator)
        self.validator_status.refresh()
        self.institution = Institution(
            config,
            resources,
            peers=kernel.peers,
            submitter=kernel.submitter,
            freshness=kernel.freshness,
            metrics=metrics,
            next_block=lambda: kernel.waiters.next_block,
            peer_capabilities=mesh.about_peer,
            is_fetching_events=self.event_history.is_fetching,
        )
        self.custody = self.institution.custody
        self.custody.is_cut_off = lambda: self.quorum_watch.is_cut_off
        self._build_storage_services(config)
        wallet, database = resources.wallet, self.institution.database
        self.restrictions: PendingRestrictions | None = None
        if wallet is not None and database is not None:
            self.restrictions = PendingRestrictions(
                wallet=wallet,
                chain=store,
                database=database,
                submissions=kernel.submissions,
                is_cut_off=lambda: self.quorum_watch.is_cut_off,
                notify=self.institution.tell_of_lost_request,
                clock_ms=resources.clock,
            )
            kernel.submissions.on_admitted = self.restrictions.watch
            kernel.submissions.is_pending = self.restrictions.is_pending
        self.expiry = ExpiryWatch(current_config, store, validators, institution_id)
        self.licences = LicenceWatch(store, validators, members.all_names)
        self.signed_entries = SignedEntries(
            resources.key, store, kernel.peers, lambda: kernel.waiters.next_block
        )
        self.calls = InstitutionCalls(
            node_public_key,
            institution_id,
            answer_call,
            kernel.peers,
            mesh.about_peer,
            lambda: validators().validators,
            config.node.require_hybrid_calls,
        )

    def _build_storage_services(self, config: Config) -> None:
        """Build the services that back up, watch, prune and encrypt the node's stores, and publish checkpoints."""
        resources, store = self._resources, self._resources.executor.store
        self.backups = BackupService(
            config,
            resources.stores,
            self.institution.database,
            resources.executor.store,
            self.custody.holds_share,
        )
        self.erasure_backlog = ErasureBacklog(store)
        self.checkpoints = Publisher(config, store, resources.clock)
        self.housekeeper = Housekeeper(
            store,
            resources.stores.chain,
            config.data_dir,
            config.storage.keep_blocks,
            lambda: resources.vault_disk.failure or resources.shares_disk.failure,
            config.storage.write_buffer_bytes,
        )
        wallet, database = resources.wallet, self.institution.database
        self.encryption = (
            None
            if wallet is None or database is None
            else StorageEncryption(
                config, wallet, resources.encrypted_stores, resources.custody.vault, database
            )
        )

    def jobs(self) -> list[BackgroundJob]:
        """Declare the jobs that run outside consensus. The status shows their names."""
        kernel, wallet, store = self._kernel, self._resources.wallet, self._resources.executor.store
        optional_jobs = [
            None
            if wallet is None
            else Service("institution's wallet", wallet.run, problem=wallet.problem_code),
            None if wallet is None else KeyActivation(wallet, store).job(),
            None if self.encryption is None else self.encryption.job(),
            None if self.restrictions is None else self.restrictions.job(),
            None if kernel.reporter is None else Service("evidence reporter", kernel.reporter.run),
            None if kernel.joining is None else Service("joining", kernel.joining.run),
            self.checkpoints.job() if self.checkpoints.is_enabled else None,
        ]
        return [
            *(job for job in optional_jobs if job is not None),
            *self.expiry.jobs(),
            self.licences.job(),
            self.erasure_backlog.job(),
            Service("checker", kernel.checker.run),
            Service("rule watch", kernel.rule_watch.run),
            self.invitations.job(),
            *self.addresses.jobs(),
            *self.moves.jobs(),
            *self.event_history.jobs(),
            self.admission.job(),
            kernel.recovery.job(),
            *self.institution.jobs(),
            self.backups.journal_job(),
            self.backups.restore_job(lambda: self.custody.current, self._reapply_erasures),
            self.backups.status_job(),
            self._members.names_job(),
            Service("call forwarding", self.calls.run),
            Service("signed entries", self.signed_entries.requests.run),
        ]

    def _reapply_erasures(self) -> None:
        from consilium.node.app.erasures import reapply_erasures  # It imports the database's libraries.

        database, wallet = self.institution.database, self._resources.wallet
        if database is not None and wallet is not None:
            reapply_erasures(database(), self._resources.executor.store, wallet.identity)
