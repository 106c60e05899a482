"""Fixtures and sample data that `test_rule_watch.py` shares with other test modules."""

from __future__ import annotations

from consilium.contracts.network.rules import Equipped
from consilium.ledger import codec
from consilium.ledger.transaction import Operation
from consilium.testkit.contracts import NORTH, ContractHarness


class Speaker:
    """Puts what the node says on the ledger."""

    def __init__(self, world: ContractHarness) -> None:
        self.world = world
        self.said: list[Operation] = []

    async def submit(self, operation: Operation) -> str:
        self.said.append(operation)
        return self.world.leaf(NORTH, codec.decode(operation.body, Equipped, 1_024)).code
