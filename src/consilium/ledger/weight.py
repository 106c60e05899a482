"""Execution cost (weight) of operations, and the limits per transaction, batch and block.

One unit is about a microsecond of one core, covering the contract, state trie and storage but not signature
verification. The values were measured once and are now protocol constants, so all nodes count alike. An operation's
static weight depends on its name and body length, so proposals can be checked before execution. State-dependent
costs, such as a reader's number of consents, are charged during execution (`OperationContext.charge`).

docs/internals/consensus.md, "The weight of a block", gives the rules. docs/reference/contracts.md explains how a
contract sets weights.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, TypeAlias

from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation, Transaction, Verified

TRANSACTION_WEIGHT_MAX: Final = 100_000
"""The limit on a transaction's total weight, including state-dependent charges."""
BATCH_WEIGHT_MAX: Final = 250_000
"""The limit on a batch's weight. A heavier batch is never created or stored, so it cannot invalidate a proposal."""
BLOCK_WEIGHT_MAX: Final = 1_000_000
"""The limit on a block's weight. An honest replica never prepares a heavier block.

Transactions that exceed it through state charges are postponed.
"""
NAME_BYTES: Final = 16
"""The unit, in bytes, by which the size of an operation's body adds to its execution cost. It is about the size of one
id.
"""

Weigh: TypeAlias = Callable[[Operation], int]
"""A function that computes an operation's weight from its name and size."""


class Weight(NamedTuple):
    """The weight formula of an operation type: a fixed part, plus `each` per NAME_BYTES of its body."""

    fixed: int
    each: int


def require_light(weight: int) -> None:
    """Raise Refused `transaction.too_heavy` if the weight exceeds the transaction limit."""
    if weight > TRANSACTION_WEIGHT_MAX:
        raise Refused(
            "transaction.too_heavy",
            f"the transaction's weight is {weight}; the limit is {TRANSACTION_WEIGHT_MAX}",
        )


def transaction_weight(transaction: Transaction, weigh: Weigh) -> int:
    """Return a transaction's static weight, excluding state-dependent charges."""
    operations = transaction.operations
    return weigh(operations[0]) if len(operations) == 1 else sum(map(weigh, operations))


def batch_weight(transactions: Iterable[Verified[Transaction]], weigh: Weigh) -> int:
    """Return a batch's static weight, excluding state-dependent charges."""
    return sum(transaction_weight(transaction.value, weigh) for transaction in transactions)
