"""Read blocks, transactions, validators, peers and the mempool in decoded form, for the `chain.*` methods."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from typing import Final

from consilium.appkit.ledger_decoding import body_json, event_json, result_json
from consilium.client.rpc.results import Committed, EventAt
from consilium.client.rpc.values import Cursor, CursorText, Hex16, Hex32, header_value
from consilium.ledger import codec
from consilium.ledger.batch import Batch
from consilium.ledger.block import Header
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import ReceiptLeaf
from consilium.ledger.genesis import Genesis
from consilium.ledger.transaction import Operation, Transaction, transaction_id
from consilium.ledger.validators import ValidatorSet
from consilium.node.rpc import chain_values as values
from consilium.node.rpc.status import NodeStatus
from consilium.runtime.threads import Bulkhead
from consilium.storage.chain import ChainStore, Place

TRANSACTIONS_PER_PAGE: Final = 500
EVENTS_PER_READ: Final = 8
"""Pages are small, because the last one reads into later blocks."""


class ChainView:
    """Describes the chain. Use it from the event loop; it reads the store and decodes in threads of its own."""

    def __init__(self, genesis: Genesis, store: ChainStore, status: NodeStatus) -> None:
        self._genesis = genesis
        self._store = store
        self._status = status
        self._threads = Bulkhead("chain view", "rpc.busy")

    def names(self) -> values.Names:
        """Return the names of the institutions that run validators."""
        return {
            validator.institution.hex(): name
            for validator in self._status.executor.context.validators.validators
            if (name := self._node_name(validator.key))
        }

    async def blocks(self, from_height: int | None, limit: int) -> values.BlockList:
        """Return up to `limit` blocks from a height, or else the newest ones."""
        end = self._store.tip.height + 1
        start = max(0, end - limit) if from_height is None else from_height
        heights = range(start, min(end, start + limit))
        return values.BlockList(
            await self._threads.run(lambda: [self._summary(self._store.header(height)) for height in heights])
        )

    async def block(self, height: int | None, start: int) -> values.BlockDetails:
        """Return a block, by default the newest. Raises Refused `chain.unknown_height`."""
        height = self._store.tip.height if height is None else height
        return await self._threads.run(self._read_block, height, start, self.names())

    async def transaction(self, committed: Committed) -> values.TransactionDetails:
        """Decode a committed transaction. Raises Refused `chain.height_pruned`."""
        return await self._threads.run(self._read_transaction, committed, self.names())

    async def decode_events(self, events: Sequence[EventAt]) -> list[values.DecodedEvent]:
        """Decode the data of events."""
        return await self._threads.run(lambda: [_decoded_event(event_at) for event_at in events])

    async def validators(self, height: int | None) -> values.ValidatorList:
        """Return the validators of a block, by default the next. Raises Refused `chain.*`."""
        context = self._status.executor.context
        if height is None or height == context.height:
            height, validators = context.height, context.validators
        else:
            validators = await self._threads.run(self._read_validators, height)
        entries = [
            values.ValidatorEntry(
                self._node_name(validator.key), Hex32(validator.key), Hex16(validator.institution)
            )
            for validator in validators.validators
        ]
        return values.ValidatorList(height, validators.quorum, entries)

    def peers(self) -> values.PeerList:
        """Return the nodes that may connect to this one."""
        status = self._status
        return values.PeerList(
            [
                values.PeerEntry(
                    name=self._node_name(peer.key),
                    key=Hex32(peer.key),
                    address=None if peer.address is None else str(peer.address),
                    is_validator=peer.key in status.executor.context.validators,
                    connected=peer.connected,
                    duration_s=int(peer.connected_s if peer.connected else peer.away_s),
                    banned_s=int(peer.banned_s),
                    height=status.synchroniser.tip_of(peer.key),
                    bytes_in=peer.bytes_in,
                    bytes_out=peer.bytes_out,
                )
                for peer in status.mesh.peers()
            ]
        )

    def mempool(self, limit: int) -> values.PendingList:
        """Return up to `limit` of the transactions that wait for a block."""
        mempool = self._status.mempool
        waiting = {transaction.id: transaction for transaction in islice(mempool.transactions(), limit)}
        entries = [
            values.PendingTransaction(
                Hex32(transaction.id),
                Hex16(transaction.value.sender),
                [operation.name for operation in transaction.value.operations],
                transaction.value.valid_until,
                len(transaction.raw),
            )
            for transaction in waiting.values()
        ]
        return values.PendingList(mempool.transaction_count, entries, self.names())

    def _node_name(self, key: bytes) -> str:
        node = self._status.node
        return node.name if key == node.key else self._status.names.get(key, "")

    # The methods below block on the disk.

    def _summary(self, header: Header) -> values.BlockSummary:
        transaction_count = None
        if not 0 < header.height < self._store.lowest_whole:
            with suppress(Refused):  # The node may have pruned the block meanwhile.
                transaction_count = len(self._store.transactions(header.height).ids)
        proposer = Hex32(header.primary) if header.height else None
        proposer_name = "" if proposer is None else self._node_name(proposer)
        return values.BlockSummary(
            header.height, Hex32(header.hash), header.time_ms, proposer, proposer_name, transaction_count
        )

    def _read_block(self, height: int, start: int, names: values.Names) -> values.BlockDetails:
        header = self._store.header(height)
        summary, end = self._summary(header), start + TRANSACTIONS_PER_PAGE
        if not height:
            operations = _decoded_operations(self._genesis.operations, ())
            return values.BlockDetails(summary, header_value(header), [], None, names, operations)
        if summary.transaction_count is None:
            return values.BlockDetails(summary, header_value(header), [], None, names)
        leaves, transactions, rows = self._store.leaves(height), self._transactions_by_id(height), []
        for raw_leaf in leaves[start:end]:
            leaf = codec.decode_trusted(raw_leaf, ReceiptLeaf)
            transaction = transactions[leaf.transaction]
            operation_names = [operation.name for operation in transaction.operations]
            rows.append(
                values.TransactionSummary(
                    Hex32(leaf.transaction), Hex16(transaction.sender), operation_names, leaf.code
                )
            )
        return values.BlockDetails(
            summary, header_value(header), rows, end if end < len(leaves) else None, names
        )

    def _read_transaction(self, committed: Committed, names: values.Names) -> values.TransactionDetails:
        transaction = self._transactions_by_id(committed.height)[committed.id]
        return values.TransactionDetails(
            id=Hex32(committed.id),
            height=committed.height,
            time_ms=committed.time_ms,
            certified=committed.certified,
            sender=Hex16(transaction.sender),
            key=Hex32(transaction.key),
            code=committed.leaf.code,
            failed=committed.leaf.failed,
            detail=committed.detail,
            operations=_decoded_operations(transaction.operations, committed.leaf.results),
            events=self._events_of(committed),
            names=names,
        )

    def _events_of(self, committed: Committed) -> list[values.DecodedEvent]:
        """Return a transaction's events, by reading those of its block."""
        events, after = [], Place(committed.height, -1)
        while after.height == committed.height and (page := self._store.events(after, EVENTS_PER_READ)):
            events += [
                _decoded_event(EventAt(Cursor(place.height, place.index), event))
                for place, event in page
                if event.transaction == committed.id
            ]
            after = page[-1][0]
        return events

    def _transactions_by_id(self, height: int) -> dict[bytes, Transaction]:
        transactions = (
            codec.decode_trusted(raw_transaction, Transaction)
            for raw_batch in self._store.batches(height)
            for raw_transaction in codec.decode_trusted(raw_batch, Batch).transactions
        )
        return {transaction_id(transaction): transaction for transaction in transactions}

    def _read_validators(self, height: int) -> ValidatorSet:
        validators_hash = self._store.header(height).validators_hash
        try:
            return self._store.validators(validators_hash)
        except InvariantBroken:
            if not self._store.base or height > self._store.base:
                raise
            raise Refused("chain.before_snapshot", f"this node began at height {self._store.base}") from None


def _decoded_operations(
    operations: Sequence[Operation], results: Sequence[bytes]
) -> list[values.DecodedOperation]:
    """Decode operations with their results, of which a rejected transaction has none."""
    return [
        values.DecodedOperation(
            operation.name, body_json(operation.name, operation.body), result_json(operation.name, result)
        )
        for operation, result in zip(operations, results or [b""] * len(operations), strict=True)
    ]


def _decoded_event(event_at: EventAt) -> values.DecodedEvent:
    event = event_at.event
    return values.DecodedEvent(
        CursorText(event_at.cursor),
        event.kind,
        [Hex16(subject) for subject in event.subjects],
        Hex32(event.transaction),
        event.operation,
        event.time_ms,
        event_json(event.kind, event.data),
    )
