"""Faults that leave the outcome of a transaction unknown to the client, for the in-memory network."""

from __future__ import annotations

from consilium.client.rpc import Submission
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork

FAILOVER_CODES = (
    "mempool.full",
    "transaction.expired",
    "transaction.too_far_ahead",
    "identity.key_not_authorised",
)
"""What a second node may answer if it is full, is ahead of the first node, or lags behind it."""


def fail_over(care: MemoryNetwork, code: str) -> None:
    """Commit the next transaction at one node, lose its response, and let a second node answer with `code`."""
    submit = care.rpc.submit

    async def second_node(transactions):
        care.rpc.submit = submit
        (admitted,) = await submit(transactions)
        await care.service.wait(admitted.id, 20, certified=True)
        return [Submission(admitted.id, code, "the second node's answer")]

    care.rpc.urls = care.lagging_rpc.urls = ("first", "second")
    care.rpc.submit = second_node


def lose_response(care: MemoryNetwork, method: str = "wait") -> None:
    """Let the next call of an RPC method time out."""
    care.rpc.fail[method] = [Refused("rpc.timeout", "no response")]
