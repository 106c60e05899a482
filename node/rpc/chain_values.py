"""The results of the `chain.*` methods, which describe the chain in JSON for people and scripts."""

from __future__ import annotations

from typing import Any

import msgspec

from consilium.client.rpc.values import CursorText, HeaderValue, Hex16, Hex32

Names = dict[str, str]
"""The names of institutions by hexadecimal id. The node knows no names of people."""


class BlockSummary(msgspec.Struct, frozen=True):
    """A block in a list. `transaction_count` is null if the node has pruned the block or began after it."""

    height: int
    hash: Hex32
    time_ms: int
    proposer: Hex32 | None
    proposer_name: str
    transaction_count: int | None


class BlockList(msgspec.Struct, frozen=True):
    """Consecutive blocks, oldest first."""

    blocks: list[BlockSummary]


class TransactionSummary(msgspec.Struct, frozen=True):
    """A transaction in a block."""

    id: Hex32
    sender: Hex16
    operations: list[str]
    code: str


class DecodedOperation(msgspec.Struct, frozen=True):
    """An operation. `body` is null if no installed contract can read it, and `result` also if there is none."""

    name: str
    body: dict[str, Any] | None
    result: dict[str, Any] | None


class BlockDetails(msgspec.Struct, frozen=True):
    """A block with a page of its transactions. `next` is the `start` of the next page.

    Block 0 has `genesis_operations` instead of transactions.
    """

    block: BlockSummary
    header: HeaderValue
    transactions: list[TransactionSummary]
    next: int | None
    names: Names
    genesis_operations: list[DecodedOperation] = []


class DecodedEvent(msgspec.Struct, frozen=True):
    """An event. `data` is null if no installed contract can read it."""

    cursor: CursorText
    kind: str
    subjects: list[Hex16]
    transaction: Hex32
    operation: int
    time_ms: int
    data: dict[str, Any] | None


class TransactionDetails(msgspec.Struct, frozen=True):
    """A committed transaction with its outcome and events."""

    id: Hex32
    height: int
    time_ms: int
    certified: bool
    sender: Hex16
    key: Hex32
    code: str
    failed: int | None
    detail: str
    operations: list[DecodedOperation]
    events: list[DecodedEvent]
    names: Names


class EventList(msgspec.Struct, frozen=True):
    """A page of events. `next` is the cursor for the next page, and `more` says whether one may already exist."""

    events: list[DecodedEvent]
    next: CursorText
    more: bool
    names: Names


class ValidatorEntry(msgspec.Struct, frozen=True):
    """A validator, with the name of its node if this node knows it."""

    name: str
    key: Hex32
    institution: Hex16


class ValidatorList(msgspec.Struct, frozen=True):
    """The validators that decide the block at `height`, and how many of them must agree."""

    height: int
    quorum: int
    validators: list[ValidatorEntry]


class PeerEntry(msgspec.Struct, frozen=True):
    """Another node. `duration_s` is how long it has been connected or disconnected, and it reports its own `height`."""

    name: str
    key: Hex32
    address: str | None
    is_validator: bool
    connected: bool
    duration_s: int
    banned_s: int
    height: int
    bytes_in: int
    bytes_out: int


class PeerList(msgspec.Struct, frozen=True):
    """The nodes that may connect to this one."""

    peers: list[PeerEntry]


class PendingTransaction(msgspec.Struct, frozen=True):
    """A transaction that waits for a block. It expires at `valid_until`."""

    id: Hex32
    sender: Hex16
    operations: list[str]
    valid_until: int
    size: int


class PendingList(msgspec.Struct, frozen=True):
    """The first of the `total` transactions in this node's mempool."""

    total: int
    transactions: list[PendingTransaction]
    names: Names
