"""A chain in memory, with real blocks, seals and contracts.

`ChainHarness` holds the founders' keys, and builds certified blocks on request. `HostedNode` is one node of that
chain: store, executor, mempool, replica and driver. It records outgoing messages instead of sending them.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from consilium.appkit import plugins
from consilium.client.wallet import Wallet, file as wallets
from consilium.consensus.context import HeightContext, make_block
from consilium.consensus.evidence import Evidence, make_evidence
from consilium.consensus.io import Now
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.messages import sign_commit
from consilium.consensus.replica import Replica
from consilium.contracts.people import identity
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.batch import VerifiedBatch, seal_batch
from consilium.ledger.block import Block, CommitCertificate, Seal, sign_seal
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault
from consilium.ledger.execution import LEAF_BYTES_MAX, ReceiptLeaf, execute_genesis
from consilium.ledger.genesis import GENESIS_VERSION, Genesis, genesis_block
from consilium.ledger.state import MemoryState
from consilium.ledger.transaction import Operation, Transaction, Verified, sign_transaction
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.consensus.driver import Driver
from consilium.node.consensus.evidence_reporter import EvidenceQueue
from consilium.node.consensus.executor import Commit, Executor
from consilium.node.consensus.inbox import Inbox
from consilium.node.membership.genesis.ceremony import first_rules
from consilium.node.mempool.pool import Mempool, MempoolLimits
from consilium.node.mempool.signatures import Checker
from consilium.node.metrics.registry import Metrics
from consilium.node.peers.messages import DecidedBlock
from consilium.node.rpc.commit_waiters import CommitWaiters
from consilium.node.rpc.submissions import Submissions
from consilium.node.stores.promises import VoteLogWriter
from consilium.p2p.frame import Lane
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry
from consilium.storage.chain import ChainStore, create_chain
from consilium.storage.kv import MemoryKV
from consilium.storage.promise import MemoryVoteLog

START_MS = 1_700_000_000_000
BLOCK_MS = 1_000
VALID_MS = 120_000


def some(label: str, size: int = 16) -> bytes:
    """Return pseudorandom bytes that are derived from the label."""
    return hashlib.sha256(label.encode()).digest()[:size]


def wallet_of(name: str) -> Wallet:
    """Return a wallet that is the same in every run."""
    contents = wallets._Contents(name, "", some(f"root/{name}", 32), (), None, ())
    return Wallet(contents)


async def until(condition: Callable[[], object], timeout_s: float = 20.0) -> None:
    """Poll a condition that no event announces. Raises TimeoutError after `timeout_s`."""

    async def is_met() -> bool:
        return bool(condition())

    async with asyncio.timeout(timeout_s):
        await Retry(first_s=0.001).poll(is_met)


def kv_of(executor: Executor) -> MemoryKV:
    """Return an executor's in-memory key-value store."""
    store = executor.store._store
    if not isinstance(store, MemoryKV):
        raise TypeError("the harness keeps its chains in memory")
    return store


@dataclass
class FakeClock:
    """A wall clock that the test controls. Monotonic time moves with it."""

    wall_ms: int = START_MS

    def __call__(self) -> Now:
        return Now(self.wall_ms - START_MS, self.wall_ms)

    def now_ms(self) -> int:
        return self.wall_ms


@dataclass
class FakeOutlet:
    """A fake network outlet that records sent messages in `log`, which other fakes may share."""

    peers: frozenset[bytes] = frozenset()
    log: list[tuple[Any, ...]] = field(default_factory=list)
    full: bool = False
    faults: list[tuple[bytes, PeerFault]] = field(default_factory=list)

    def fault(self, peer_key: bytes, fault: PeerFault) -> None:
        self.faults.append((peer_key, fault))

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane = Lane.BULK) -> bool:
        if self.full or peer_key not in self.peers:
            return False
        self.log.append(("send", peer_key, kind, body))
        return True

    def broadcast(self, kind: int, body: bytes, lane: Lane) -> int:
        self.log.append(("broadcast", None, kind, body))
        return len(self.peers)

    def connected(self) -> frozenset[bytes]:
        return self.peers

    def sent(self, kind: int, peer: bytes | None = None) -> list[bytes]:
        """Return the bodies of the messages of this kind that were sent to the peer, or broadcast if `peer` is None."""
        return [entry[3] for entry in self.log if entry[1] == peer and entry[2] == kind]

    def recipients(self, kind: int) -> list[bytes]:
        """Return the peers that were sent a message of this kind, in order."""
        return [entry[1] for entry in self.log if entry[0] == "send" and entry[2] == kind]


ORDINARY_ROLES: identity.Roles = ["author", "custodian", "manager"]


class ChainHarness:
    """A network of `n` institutions with a wallet and a validator each, plus `non_validators` with only a wallet."""

    def __init__(
        self,
        n: int = 1,
        network: str = "harness",
        non_validators: int = 0,
        roles: identity.Roles = ORDINARY_ROLES,
        *,
        by_first_release: bool = False,
    ) -> None:
        self.wallets = [wallet_of(f"institution {index}") for index in range(n + non_validators)]
        keys = [SigningKey(some(f"validator {index}", 32)) for index in range(n)]
        self.genesis = Genesis(
            GENESIS_VERSION,
            network,
            START_MS,
            [
                Validator(key.public, wallet.identity)
                for key, wallet in zip(keys, self.wallets[:n], strict=True)
            ],
            [
                *(operation("identity.found", _founding(wallet, roles)) for wallet in self.wallets),
                *([] if by_first_release else first_rules()),
            ],
        )
        self.chain_id = self.genesis.chain_id
        self.validators: ValidatorSet = self.genesis.validator_set
        self.keys = sorted(keys, key=lambda key: key.public)
        """In the order of the validator set."""
        self._counter = 0

    def store(self, kv: MemoryKV | None = None) -> ChainStore:
        """Open the chain in `kv`, or create a new one that has only the genesis block."""
        if kv is None:
            kv = MemoryKV()
            outcome = execute_genesis(self.genesis, MemoryState(), plugins.registry())
            create_chain(kv, genesis_block(self.genesis), outcome, self.validators)
        return ChainStore(kv, self.chain_id, node_cache_bytes=1 << 20, value_cache_bytes=1 << 20)

    def executor(self, kv: MemoryKV | None = None) -> Executor:
        return Executor(self.store(kv), plugins.rulebook())

    def transaction(
        self,
        wallet: Wallet,
        *operations: Operation,
        valid_until: int = START_MS + VALID_MS,
        nonce: int | None = None,
        sender: bytes | None = None,
    ) -> Verified[Transaction]:
        self._counter += 1
        return sign_transaction(
            wallet.signing,
            chain_id=self.chain_id,
            sender=wallet.identity if sender is None else sender,
            nonce=(self._counter if nonce is None else nonce).to_bytes(16, "big"),
            valid_until=valid_until,
            operations=list(operations) or [Operation("no.such", b"")],
        )

    def batch(
        self, transactions: Sequence[Verified[Transaction]], author: int = 0, sequence: int | None = None
    ) -> VerifiedBatch:
        self._counter += 1
        sequence_number = self._counter if sequence is None else sequence
        return seal_batch(self.keys[author], self.chain_id, sequence_number, list(transactions))

    def certificate(self, block: Block, view: int = 0) -> CommitCertificate:
        seals = [
            Seal(index, sign_seal(key, self.chain_id, block.height, view, block.hash))
            for index, key in enumerate(self.keys)
        ]
        return CommitCertificate(block.height, view, block.hash, seals[: self.validators.quorum])

    def decide(
        self, context: HeightContext, batches: Sequence[VerifiedBatch] = (), *, time_ms: int | None = None
    ) -> DecidedBlock:
        """Build and certify the next block with these batches."""
        at_ms = context.parent.time_ms + BLOCK_MS if time_ms is None else time_ms
        block = make_block(context, [batch.digest for batch in batches], at_ms, context.primary(0))
        return DecidedBlock(block, self.certificate(block), [batch.raw for batch in batches])

    def commit(
        self,
        executor: Executor,
        batches: Sequence[VerifiedBatch] = (),
        *,
        time_ms: int | None = None,
    ) -> Commit:
        """Commit the next block with these batches."""
        decided_block = self.decide(executor.context, batches, time_ms=time_ms)
        return executor.commit(decided_block.block, decided_block.certificate, list(batches))

    def act(
        self, executor: Executor, wallet: Wallet, *operations: Operation, certify: bool = True
    ) -> ReceiptLeaf:
        """Commit a transaction in a block of its own, and by default the block that certifies it."""
        valid_until = executor.store.tip.time_ms + VALID_MS
        transaction = self.transaction(wallet, *operations, valid_until=valid_until)
        commit = self.commit(executor, [self.batch([transaction])])
        if certify:
            self.commit(executor)
        return codec.decode(commit.outcome.leaves[0], ReceiptLeaf, LEAF_BYTES_MAX)


def enrolment(
    harness: ChainHarness, sponsor: Wallet, kind: identity.EnrolledKind, newcomer: Wallet
) -> identity.Enrol:
    """Return the operation body with which `sponsor` enrols the owner of a wallet."""
    digest = identity.enrolment_digest(
        chain_id=harness.chain_id,
        sponsor=sponsor.identity,
        kind=kind,
        key=newcomer.signing.public,
        encryption_key=newcomer.encryption_public,
    )
    proof = newcomer.signing.sign(digest)
    return identity.Enrol(kind, newcomer.signing.public, newcomer.encryption_public, proof)


def _founding(wallet: Wallet, roles: identity.Roles) -> identity.FoundInstitution:
    return identity.FoundInstitution(wallet.signing.public, wallet.encryption_public, wallet.point, roles)


def contradiction(harness: ChainHarness, validator_index: int, height: int, view: int = 0) -> Evidence:
    first_commit, second_commit = (
        sign_commit(harness.keys[validator_index], harness.chain_id, height, view, bytes([label]) * 32)
        for label in (1, 2)
    )
    return make_evidence(first_commit, second_commit)


@dataclass
class FakePeers:
    """Fake peers that pass outgoing messages to `sends` and record reported faults."""

    sends: Callable[[bytes, int, bytes], bool]
    present: Callable[[], frozenset[bytes]]
    faults: list[tuple[bytes, PeerFault]] = field(default_factory=list)

    def connected(self) -> frozenset[bytes]:
        return self.present()

    def send(self, peer: bytes, kind: int, body: bytes) -> bool:
        return self.sends(peer, kind, body)

    def fault(self, peer: bytes, fault: PeerFault) -> None:
        self.faults.append((peer, fault))


@dataclass
class FakeSynchroniser:
    """A fake synchroniser that records the heights reported for each peer."""

    hints: list[tuple[bytes, int]] = field(default_factory=list)
    catching_up: bool = False
    best_known: int = 0

    def hint(self, peer: bytes, height: int, *, is_guess: bool = False) -> None:
        self.hints.append((peer, height))

    def tip_of(self, peer: bytes) -> int:
        return max((height for hint_peer, height in self.hints if hint_peer == peer), default=0)


class RecordingVoteLog:
    """An in-memory vote log that appends an entry to `log` for each durable write."""

    def __init__(self, promises: MemoryVoteLog, log: list[tuple[Any, ...]]) -> None:
        self._writer = VoteLogWriter(promises)
        self._log = log

    def keep(self, promise: object, batches: object) -> None:
        self._writer.keep(promise, batches)  # type: ignore[arg-type]
        self._log.append(("kept", None, -1, promise))


class HostedNode:
    """An in-memory node for validator `index`, or an observer if it is None. Await `driver.run()` to start it."""

    def __init__(
        self,
        harness: ChainHarness,
        index: int | None = 0,
        *,
        limits: MempoolLimits | None = None,
        config: ReplicaConfig | None = None,
        kv: MemoryKV | None = None,
        clock: FakeClock | None = None,
    ) -> None:
        self.harness = harness
        self.key = harness.keys[index] if index is not None else SigningKey(some("observer", 32))
        self.clock = clock or FakeClock(START_MS + BLOCK_MS)
        self.executor = harness.executor(kv)
        self.mempool = Mempool(self.key, harness.chain_id, limits or MempoolLimits(), 1, self.executor.weigh)
        self.promises = MemoryVoteLog()
        self.outlet = FakeOutlet(frozenset(key.public for key in harness.keys) - {self.key.public})
        self.log = self.outlet.log
        self.commits: list[Commit] = []
        self.committed_s: dict[int, float] = {}
        """By height, the loop's time at which the driver committed the block."""
        self.replica = Replica(
            self.key if index is not None else None,
            self.executor.context,
            None,
            config or ReplicaConfig(view_timeout_ms=60_000, view_timeout_max_ms=60_000),
        )
        self.inbox = Inbox()
        self.synchroniser = FakeSynchroniser()
        self.evidence = EvidenceQueue(self.key.public)
        self.driver = Driver(
            replica=self.replica,
            executor=self.executor,
            mempool=self.mempool,
            vote_log=RecordingVoteLog(self.promises, self.log),
            outlet=self.outlet,
            clock=self.clock,
            inbox=self.inbox,
            synchroniser=self.synchroniser,
            evidence=self.evidence,
            on_commit=self._committed,
            seal_delay_s=0.0,
        )
        self.waiters = CommitWaiters()
        self.submissions = Submissions(
            executor=self.executor,
            mempool=self.mempool,
            driver=self.driver,
            checker=Checker(),
            waiters=self.waiters,
            metrics=Metrics(),
        )

    def _committed(self, commit: Commit) -> None:
        self.commits.append(commit)
        self.committed_s[commit.block.height] = monotonic_s()
        self.submissions.committed(commit)

    @property
    def height(self) -> int:
        return self.executor.store.tip.height
