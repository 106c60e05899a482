"""The operation relay part of the node's API (`node.rpc.api`)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from consilium.client.rpc import Committed


class RelayedOperation(NamedTuple):
    """An operation to relay. Its encoded body includes the signature by `key`."""

    operation: str
    key: bytes
    body: bytes


class RelayApi(Protocol):
    """Submits relayed operations."""

    async def carry(self, chain_id: bytes, acts: Sequence[RelayedOperation]) -> Committed:
        """Submit signed operations in order as one transaction of the institution, and return once it is certified.

        The call is idempotent. Raises Refused `carrying.*`, `carried.*`, `genesis.wrong_network`, `rpc.busy`,
        `rpc.timeout` (retry), or the ledger's error.
        """
        ...
