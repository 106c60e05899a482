"""What a running node does with acts of people at home: the part of `node.rpc.api` that is theirs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from consilium.client.rpc import Committed


class HomeAct(NamedTuple):
    """An operation with its encoded body, in which the act is that the holder of `key` signed."""

    operation: str
    key: bytes
    body: bytes


class CarryingDesk(Protocol):
    """Hands them in."""

    async def carry(self, chain_id: bytes, acts: Sequence[HomeAct]) -> Committed:
        """Have the ledger decide acts that were signed for this network, as one transaction of the institution, in
        their order; certified on return. The same acts again get the same answer.

        Raises Refused `carrying.*`, `carried.*`, `genesis.wrong_network`, `rpc.busy`, `rpc.timeout` (ask again), and
        as the ledger refuses."""
        ...
