"""Fixtures and sample data that `test_membership.py` shares with other test modules."""

from __future__ import annotations

from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import Propose
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.transaction import Operation
from consilium.node.consensus.executor import Executor
from consilium.testkit.memory.chain import ChainHarness, some


def propose(label: str, change: ballot.Change) -> Operation:
    return operation("governance.propose", Propose(some(label), change))


def decide(harness: ChainHarness, executor: Executor, label: str, change: ballot.Change) -> None:
    """Institution 0 proposes, and as many more as are needed approve."""
    first, *rest = harness.wallets
    leaf = harness.act(executor, first, propose(label, change), certify=False)
    vote = operation("governance.vote", ballot.Vote(some(label), True))
    while codec.decode(leaf.results[0], ballot.VoteCounted, 256).outcome == "open":
        leaf = harness.act(executor, rest.pop(0), vote, certify=False)
