"""Fixtures and sample data that `test_governance.py` shares with other test modules."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import VoteCounted
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext, Outcome, ReceiptLeaf
from consilium.ledger.genesis import FOUNDER
from consilium.ledger.state import Overlay
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.testkit import contracts as w
from consilium.testkit.contracts import Actor, ContractHarness

FOUNDERS = [w.actor(f"founder {number}") for number in range(4)]
A, B, C, D = FOUNDERS
NEW_NODE = w.actor("a new node")
SMALL_ORDER_KEYS = [
    bytes(32),
    (1).to_bytes(32, "little"),
    bytes.fromhex("ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f"),
    bytes.fromhex("c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a"),
    bytes.fromhex("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"),
]


class Council(ContractHarness):
    """Four institutions with a validator each; `validators` are those that vote at the next height."""

    def __init__(self, runs: Sequence[int] = (1, 1, 1, 1)) -> None:
        self._runs = runs
        super().__init__()
        for one in FOUNDERS:
            body = identity.FoundInstitution(one.key.public, one.encryption_key, w.some_point(one.name), [])
            self._found(body)
        self.coming = self.validators

    def __post_init__(self) -> None:
        super().__post_init__()
        self.validators = ValidatorSet(
            [
                Validator(w.actor(f"node {place} of {one.name}").key.public, one.id)
                for one, count in zip(FOUNDERS, self._runs, strict=True)
                for place in range(count)
            ]
        )

    def _found(self, body: identity.FoundInstitution) -> None:
        """Straight into the state, as genesis would."""
        overlay = Overlay(self.state)
        context = OperationContext(overlay, 0, w.START_MS, self.chain_id, FOUNDER, bytes(32), self.chain_id)
        identity.register_institution(body, context)
        self.state.apply(overlay.changes())

    def block(self, transactions: Sequence[Any]) -> Outcome:
        outcome = super().block(transactions)
        self.validators = outcome.next_validators
        return outcome

    def node(self, of: Actor, place: int = 0) -> Actor:
        return w.actor(f"node {place} of {of.name}")

    def counted(self, leaf: ReceiptLeaf) -> VoteCounted:
        return codec.decode(leaf.results[0], VoteCounted, 256)

    def decide(self, label: str, change: ballot.Change, *voters: Actor) -> VoteCounted:
        first, *rest = voters
        last = self.counted(self.ok(first, w.proposing(label, change)))
        for voter in rest:
            assert last.outcome == "open"
            last = self.counted(self.ok(voter, w.voting(label)))
        return last

    def kinds(self) -> list[str]:
        return [event.kind for event in self.events]


def keys_of(council: Council) -> set[bytes]:
    return set(council.validators.keys)
