"""Execute and commit decided blocks, and derive the next height's context. This is the only caller of `store.commit`.

Execution, the trie update and the synced write run sequentially in the caller's thread. The window of recent
transaction ids is the same on every node, because it depends only on block times.
"""

from __future__ import annotations

from collections import deque
from collections.abc import KeysView, Sequence
from dataclasses import dataclass

from consilium.consensus.context import HeightContext
from consilium.consensus.generations import RecoveryPlan, certified_in
from consilium.consensus.messages import Decided
from consilium.ledger import codec
from consilium.ledger.batch import VerifiedBatch
from consilium.ledger.block import Block, CommitCertificate
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import ANCESTORS_MAX, Contracts, OperationContext, Outcome, Rules, execute
from consilium.ledger.state import Overlay
from consilium.ledger.transaction import VALIDITY_MAX_MS, Operation, Transaction, Verified
from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.block_size import BlockSizeTarget
from consilium.node.consensus.decided_blocks import VerifiedDecision
from consilium.node.peers import messages
from consilium.node.peers.messages import (
    BLOCKS_PER_RESPONSE_MAX,
    BLOCKS_RESPONSE_BYTES,
    Blocks,
    DecidedBlock,
    decided_bytes,
)
from consilium.runtime.clock import stopwatch_s
from consilium.storage.chain import ChainStore, Tip


@dataclass(frozen=True, slots=True)
class Commit:
    """A committed block, with its prior context, outcome and timings."""

    before: HeightContext
    block: Block
    outcome: Outcome
    tip: Tip
    execute_s: float
    store_s: float


class SeenWindow:
    """The ids of the transactions that blocks included within the validity window. The oldest are dropped first."""

    __slots__ = ("_blocks", "_ids")

    def __init__(self) -> None:
        self._ids: dict[bytes, None] = {}
        self._blocks: deque[tuple[int, tuple[bytes, ...]]] = deque()

    def add(self, time_ms: int, transaction_ids: Sequence[bytes]) -> None:
        """Add a block's transaction ids, and drop those that have left the validity window."""
        self._ids.update(dict.fromkeys(transaction_ids))
        self._blocks.append((time_ms, tuple(transaction_ids)))
        while self._blocks and self._blocks[0][0] + VALIDITY_MAX_MS <= time_ms:
            for transaction_id in self._blocks.popleft()[1]:
                self._ids.pop(transaction_id, None)

    @property
    def ids(self) -> KeysView[bytes]:
        """A live view of the ids, in which a lookup needs no Python call."""
        return self._ids.keys()

    def __contains__(self, identifier: object) -> bool:
        return identifier in self._ids

    def __len__(self) -> int:
        return len(self._ids)


class Executor:
    """Executes blocks on the chain store. Only one thread at a time may call `commit`; any thread may read.

    `recoveries` is the lineage of recovery plans that the node knew when it started.
    """

    def __init__(self, store: ChainStore, rules: Rules, recoveries: tuple[RecoveryPlan, ...] = ()) -> None:
        self.store = store
        self._recoveries = recoveries
        self._rules = rules
        self.seen = SeenWindow()
        self.block_size = BlockSizeTarget()
        seen_blocks = list(store.seen_since(store.tip.time_ms - VALIDITY_MAX_MS))
        for seen_block in reversed(seen_blocks):
            self.seen.add(seen_block.time_ms, seen_block.ids)
        self._contracts = rules.at(store.state, store.tip.time_ms)
        self.missing: Refused | None = None
        """The error that blocks execution if this program lacks a contract version that the next block needs."""
        self._heights = self._context_after(store.tip, store.certificate(store.tip.height))
        self._authorised: tuple[Tip, set[tuple[bytes, bytes]]] = store.tip, set()
        """A cache of the (sender, key) pairs that are authorised at a tip."""

    @property
    def contracts(self) -> Contracts:
        """The contracts for the next block. The object stays the same until the active versions change."""
        return self._contracts

    def weigh(self, operation: Operation) -> int:
        """Return an operation's weight in the next block (`ledger.weight`)."""
        return self._contracts.weight(operation)

    @property
    def context(self) -> HeightContext:
        """The context of the height that is being decided."""
        return self._heights[0]

    def commit_all(self, decisions: Sequence[VerifiedDecision]) -> list[Commit]:
        """Execute and write consecutive decided blocks, with one sync at the end.

        If a contract version is missing, only the earlier blocks are written, possibly without a sync. A crash
        leaves a prefix of whole blocks. Raises InvariantBroken like `commit`.
        """
        last_index, commits = len(decisions) - 1, list[Commit]()
        for index, decision in enumerate(decisions):
            if self.missing is not None:
                break
            commits.append(
                self.commit(decision.block, decision.certificate, decision.batches, sync=index == last_index)
            )
        return commits

    def commit(
        self,
        block: Block,
        certificate: CommitCertificate,
        batches: Sequence[VerifiedBatch],
        *,
        sync: bool = True,
    ) -> Commit:
        """Execute a decided block on the tip and write it in one batch. With `sync`, the write is durable on return.

        Raises Refused `rules.missing` if this program cannot execute the block, and InvariantBroken if the block
        contradicts this node's chain or state, or if the disk fails.
        """
        if self.missing is not None:
            raise Refused(self.missing.code, self.missing.detail)
        context, next_validators = self._heights
        if [batch.digest for batch in batches] != block.batches:
            raise InvariantBroken(f"cannot commit block {block.height} without its batches")
        started_s = stopwatch_s()
        outcome = execute(
            chain_id=context.chain_id,
            height=block.height,
            time_ms=block.header.time_ms,
            transactions=[transaction for batch in batches for transaction in batch.transactions],
            state=self.store.state,
            seen=self.seen.ids,
            contracts=self._contracts,
            validators=next_validators,
            ancestor=self._ancestor,
        )
        update = self.store.prepare(outcome)
        executed_s = stopwatch_s()
        raw_batches = [batch.raw for batch in batches]
        tip = self.store.commit(block, certificate, raw_batches, outcome, update, sync)
        stored_s = stopwatch_s()
        self.seen.add(block.header.time_ms, [transaction.id for transaction in outcome.transactions])
        try:
            self._contracts = self._rules.at(self.store.state, tip.time_ms)
        except Refused as refusal:
            self.missing = refusal
        self._heights = self._context_after(tip, certificate)
        self.block_size.committed(len(outcome.transactions), stored_s - started_s)
        return Commit(context, block, outcome, tip, executed_s - started_s, stored_s - executed_s)

    def rehearse(self, transaction: Verified[Transaction], time_ms: int) -> Outcome:
        """Dry-run a transaction alone in the next block at this block time, without storing anything.

        Blocks on disk I/O.
        """
        context, next_validators = self._heights
        return execute(
            chain_id=context.chain_id,
            height=context.height,
            time_ms=time_ms,
            transactions=[transaction],
            state=self.store.state_at(context.height - 1),
            seen=(),
            contracts=self._contracts,
            validators=next_validators,
            ancestor=self._ancestor,
        )

    def refuse_unauthorised(self, transaction: Verified[Transaction]) -> None:
        """Raise Refused `identity.*` if the key is not authorised to sign for the sender at the current tip.

        Admission checks this so that unknown senders cannot fill blocks with rejected transactions. Execution
        repeats the check authoritatively.
        """
        signed_transaction, (tip, authorised_pairs) = transaction.value, self._authorised
        if tip is not self.store.tip:
            tip, authorised_pairs = self._authorised = self.store.tip, set()
        if (signed_transaction.sender, signed_transaction.key) in authorised_pairs:
            return
        context = OperationContext(
            state=Overlay(self.store.state),
            height=self.context.height,
            time_ms=tip.time_ms,
            chain_id=self.context.chain_id,
            sender=signed_transaction.sender,
            key=signed_transaction.key,
            transaction=transaction.id,
        )
        self._contracts.authorise(context)
        authorised_pairs.add((signed_transaction.sender, signed_transaction.key))

    def validators_at(self, height: int) -> ValidatorSet | None:
        """Return the validator set of the current or next height, or None for any other height."""
        context, next_validators = self._heights
        if height == context.height:
            return context.validators
        return next_validators if height == context.height + 1 else None

    def coming_validators(self) -> tuple[ValidatorSet, ValidatorSet]:
        """Return the validator sets of the next block and the one after it."""
        context, next_validators = self._heights
        return context.validators, next_validators if next_validators is not None else context.validators

    def encoded_tip(self) -> bytes:
        """Return the encoded `Tip` message for the newest committed block."""
        tip = self.store.tip
        return codec.encode(messages.Tip(tip.height, tip.block_hash))

    def encoded_blocks(self, first_height: int, count: int) -> bytes | None:
        """Return an encoded `Blocks` message starting at `first_height`, or None if there is nothing to send.

        The message is empty if that height was pruned, so that the requester tries another peer immediately.
        """
        if max(1, first_height) < self.store.lowest_whole:
            return codec.encode(Blocks([]))
        blocks: list[DecidedBlock] = []
        total_bytes = 0
        last_height = min(self.store.tip.height, first_height + min(count, BLOCKS_PER_RESPONSE_MAX) - 1)
        for height in range(max(self.store.lowest_whole, first_height), last_height + 1):
            try:
                certificate = self.store.certificate(height)
                batches = self.store.batches(height)
            except Refused:  # The block was pruned after the range was computed.
                break
            if certificate is None:
                break
            decided_block = DecidedBlock(self.store.block(height), certificate, batches)
            total_bytes += decided_bytes(decided_block)
            if blocks and total_bytes > BLOCKS_RESPONSE_BYTES:
                break  # one block alone may be larger; it always fits the limit of the message
            blocks.append(decided_block)
        return codec.encode(Blocks(blocks)) if blocks else None

    def decided(self, height: int) -> Decided | None:
        """Return a committed block with its certificate but without its batches, or None if it has no certificate
        here.
        """
        certificate = self.store.certificate(height) if 1 <= height <= self.store.tip.height else None
        return None if certificate is None else Decided(self.store.block(height), certificate)

    def _ancestor(self, height: int) -> bytes | None:
        tip_height = self.store.tip.height
        if not max(0, tip_height + 1 - ANCESTORS_MAX) <= height <= tip_height:
            return None
        return self.store.header(height).hash

    def _context_after(
        self, tip: Tip, certificate: CommitCertificate | None
    ) -> tuple[HeightContext, ValidatorSet]:
        parent = self.store.header(tip.height)
        context = HeightContext(
            height=tip.height + 1,
            chain_id=self.store.chain_id,
            parent=parent,
            validators=self.store.validators(parent.next_validators_hash),
            next_validators_hash=tip.next_validators_hash,
            state_root=tip.state_root,
            receipts_root=tip.receipts_root,
            history_root=tip.history.root(),
            generation=max([certified_in(certificate), *(plan.generation for plan in self._recoveries)]),
            recoveries=self._recoveries,
        )
        return context, self.store.validators(tip.next_validators_hash)
