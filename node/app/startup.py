"""Open a node's genesis file, keys and stores, and build the objects that depend directly on them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from typing import Final

from consilium.appkit import plugins
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.layout import wallet_path
from consilium.config.loader import Config
from consilium.config.node_key_file import open_node_key
from consilium.config.simulated_clock import node_clock
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.promise import STALE_LOG, Promise
from consilium.consensus.replica import Replica
from consilium.consensus.restart import NEVER
from consilium.ingest.classification.institution_table import table_of
from consilium.ledger.batch import VerifiedBatch
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.weight import BATCH_WEIGHT_MAX
from consilium.node.consensus.decided_blocks import no_known_batch
from consilium.node.consensus.executor import Executor
from consilium.node.custody.custody import CustodyStores
from consilium.node.membership.keys import node_key
from consilium.node.mempool.pool import Mempool, MempoolLimits, is_spent
from consilium.node.recovery import startup as recovery
from consilium.node.recovery.state import RecoveryFile, RecoveryState
from consilium.node.stores import disk
from consilium.node.stores.disk import OpenStores, Stores, note_contradiction, open_envelopes, read_genesis
from consilium.node.stores.encryption import SHARES, VAULT, with_encryption
from consilium.node.stores.fork_record import require_settled_fork
from consilium.node.stores.milestone import predates_milestone
from consilium.node.stores.promises import VoteLogWriter, promise_owner, recall
from consilium.node.sync.snapshots import SnapshotSettings, StagingFolder
from consilium.runtime.clock import ForwardClock, NodeClock, wall_ms, wall_ns
from consilium.runtime.files import exists, load_token
from consilium.runtime.hardening import INSTITUTION_VARIABLE
from consilium.storage.bucket_ring import BucketRing
from consilium.storage.chain import ChainStore
from consilium.storage.kv import KeyValue
from consilium.storage.releases import ReleaseJournal
from consilium.storage.shares import ShareVault
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.encrypted import RESTART_MIGRATION, EncryptedStore
from consilium.storage.vault.filtered import FilteredStore
from consilium.storage.vault.isolated import IsolatedStore
from consilium.storage.vault.private_data import PrivateDataIndex

PASSPHRASE_VARIABLE: Final = INSTITUTION_VARIABLE


@dataclass(frozen=True, slots=True)
class NodeResources:
    """The resources that a thread opens from disk before the event loop's objects are built."""

    genesis: Genesis
    clock: NodeClock
    test_clock: ForwardClock | None
    """The adjustable clock of a test network, or None."""
    key: SigningKey
    token: str
    wallet: InstitutionWallet | None
    stores: Stores
    executor: Executor
    promise: Promise | None
    promised: list[VerifiedBatch]
    """The batches of the proposals in the vote log."""
    vault_disk: IsolatedStore
    shares_disk: IsolatedStore
    encrypted_stores: dict[str, EncryptedStore]
    custody: CustodyStores
    recovery: RecoveryState
    fork_settled_ms: int
    """The time at which the operator last settled a fork, or 0."""

    def test_ahead_ms(self) -> int:
        """Return how far a test network's clock is ahead of this machine's."""
        return 0 if self.test_clock is None else self.test_clock.ahead_ms


def open_parts(config: Config, open_node_stores: OpenStores, stack: ExitStack) -> NodeResources:
    """Open a node's files; `stack` closes them. Raises Refused `config.*`, `store.*`, `promise.*`, `wallet.*`,
    `clock.*`, `recovery.*`, `classification.bad_table`, and Forked if the node has stopped on a fork."""
    table_of(config)  # Report a mistake in the table now, rather than during the next import.
    genesis = read_genesis(config)
    node_key.finish(config)
    wallet = InstitutionWallet.of(config) if config.custodian.wallet_file else None
    key = open_node_key(config, wallet)
    stores = open_node_stores(config, promise_owner(genesis.chain_id, key.public), stack)
    # Open the stores first, because they give the clearest error for a wrong genesis file.
    test_clock = node_clock(config, genesis.chain_id)
    custody_stores = _open_custody_stores(stores, wallet)
    vault_disk = IsolatedStore(FilteredStore(custody_stores[VAULT]))
    shares_disk = IsolatedStore(custody_stores[SHARES], has_copies=False)
    clock = NodeClock(test_clock or wall_ms)
    ring = stack.enter_context(closing(BucketRing(config.data_dir)))
    chain = ChainStore(
        stores.chain, genesis.chain_id, node_cache_bytes=config.storage.trie_cache_bytes, ring=ring
    )
    recovery_file = RecoveryFile(config.data_dir)
    recovery_plans = recovery_file.load().plans
    try:
        recovery.require_follows(chain, recovery_plans)
    except Refused as refusal:
        note_contradiction(config, f"{refusal.code}: {refusal.detail}")
        raise
    vote_log = VoteLogWriter(stores.promises)
    fork_settled_ms = require_settled_fork(config, chain, vote_log, AnchorIndex(vault_disk).rewind, clock())
    executor = Executor(chain, plugins.rulebook(), recovery_plans)
    saved_votes, logged_batches = recall(stores.promises, genesis.chain_id)
    saved_votes = recovery.resume_vote_log(recovery_file, saved_votes, vote_log)
    if predates_milestone(config.folder, executor, key.public, saved_votes):
        saved_votes = STALE_LOG
        vote_log.keep(saved_votes, no_known_batch)
    recovery.rewind_indexes(recovery_file, chain, AnchorIndex(vault_disk).rewind)
    return NodeResources(
        genesis=genesis,
        clock=clock,
        test_clock=test_clock,
        key=key,
        token=load_token(config.token_path),
        wallet=wallet,
        stores=stores,
        executor=executor,
        fork_settled_ms=fork_settled_ms,
        recovery=recovery_file.load(),
        promise=saved_votes,
        promised=logged_batches,
        vault_disk=vault_disk,
        shares_disk=shares_disk,
        encrypted_stores={
            name: store for name, store in custody_stores.items() if isinstance(store, EncryptedStore)
        },
        custody=CustodyStores(
            vault=open_envelopes(config, vault_disk, stack, clock, wallet),
            shares=ShareVault(shares_disk),
            releases=ReleaseJournal(shares_disk),
            index=vault_disk,
            letters=PrivateDataIndex(vault_disk),
        ),
    )


def _open_custody_stores(stores: Stores, wallet: InstitutionWallet | None) -> dict[str, KeyValue]:
    custody_stores = {
        VAULT: with_encryption(stores.vault, wallet, VAULT),
        SHARES: with_encryption(stores.shares, wallet, SHARES),
    }
    for store in custody_stores.values():
        if isinstance(store, EncryptedStore):
            store.begin_migration()
        elif any(
            store.get(key) for key, _ in RESTART_MIGRATION
        ):  # The node had a wallet, and may get it back.
            store.write(RESTART_MIGRATION, sync=True)
    return custody_stores


def make_mempool(config: Config, resources: NodeResources) -> Mempool:
    """Create the mempool, preloaded with the vote log's batches, which peers may request."""
    section = config.mempool
    limits = MempoolLimits(section.transactions_max, section.bytes_max)
    # Start at a unique sequence number, so that rebatching the same transactions gives a new digest.
    first_sequence = wall_ns() // 1_000
    mempool = Mempool(
        resources.key, resources.genesis.chain_id, limits, first_sequence, resources.executor.weigh
    )
    refill(mempool, resources.executor, resources.promise, resources.promised)
    return mempool


def make_replica(config: Config, resources: NodeResources) -> Replica:
    """Create the consensus replica from the chain tip and the vote log."""
    section = config.consensus
    return Replica(
        resources.key if config.node.role == "validator" else None,
        resources.executor.context,
        resources.promise,
        ReplicaConfig(
            view_timeout_ms=section.view_timeout_ms,
            view_timeout_max_ms=section.view_timeout_max_ms,
            clock_bound_ms=section.clock_skew_max_ms,
            proposal_age_max_ms=section.clock_skew_max_ms + section.view_timeout_max_ms,
        ),
        # Abstain until the restart check completes (consensus/restart.py).
        abstain_below=NEVER,
    )


def snapshot_settings(config: Config) -> SnapshotSettings:
    """Translate the configuration into the kernel's snapshot settings."""
    trusted_header = config.sync.trusted_header
    return SnapshotSettings(
        interval_ms=config.storage.snapshot_every_s * 1_000,
        may_fetch=config.sync.mode != "blocks",
        gap_blocks=config.sync.snapshot_gap,
        new_below_height=disk.SHORT_CHAIN_HEIGHTS,
        # An institution lists its patients' records and consents from events, which a snapshot does not contain.
        needs_history=exists(wallet_path(config)),
        trusted_header=bytes.fromhex(trusted_header) if trusted_header else None,
    )


def staging_folder(config: Config) -> StagingFolder:
    """Return the functions that check, open, complete and drop the folder into which this node downloads a snapshot."""
    return StagingFolder(
        exists=partial(disk.is_staging, config),
        open=partial(disk.open_staging, config),
        complete=partial(disk.complete_staging, config),
        drop=partial(disk.drop_staging, config),
    )


def refill(
    mempool: Mempool, executor: Executor, saved_votes: Promise | None, logged_batches: Sequence[VerifiedBatch]
) -> None:
    """Load the batches of the vote log's proposals into a new mempool, because peers that missed them will ask for
    them.
    """
    context = executor.context
    if saved_votes is None or saved_votes.height < context.height:
        return
    mempool.pin(logged_batches, saved_votes.height)
    for batch in logged_batches:
        is_batch_spent = is_spent(batch, context.parent.time_ms, executor.seen)
        is_within_weight = mempool.weight(batch) <= BATCH_WEIGHT_MAX
        if is_within_weight and not is_batch_spent and mempool.may_add(batch.author, len(batch.raw)):
            mempool.add_batch(batch, context.height)
