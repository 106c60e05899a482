"""A scripted replica, and shortcuts for tests of the driver and the RPC service."""

from __future__ import annotations

import pytest

from consilium.consensus.io import (
    BatchesHeld,
    Input,
    MessageReceived,
    PeerHeight,
    Started,
    TimerFired,
    WorkPending,
)
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation, Transaction, Verified
from consilium.testkit.memory.chain import ChainHarness, HostedNode, enrolment, wallet_of

KINDS = [Started, MessageReceived, PeerHeight, WorkPending, TimerFired, BatchesHeld]


class Scripted:
    """A machine that answers by a script and remembers its inputs."""

    def __init__(self, answers: dict[type, list[object]] | None = None) -> None:
        self.answers = answers or {}
        self.inputs: list[Input] = []

    def step(self, item: Input, now: object) -> list[object]:
        self.inputs.append(item)
        return self.answers.pop(type(item), [])

    def of(self, kind: type) -> list[object]:
        return [item for item in self.inputs if isinstance(item, kind)]


def scripted(harness: ChainHarness, index: int = 0, **answers: list[object]) -> tuple[HostedNode, Scripted]:
    node = HostedNode(harness, index)
    machine = Scripted({kind: answers[kind.__name__] for kind in KINDS if kind.__name__ in answers})
    node.driver._replica = machine  # type: ignore[assignment]
    return node, machine


def code_of(refused: pytest.ExceptionInfo[Refused]) -> str:
    return refused.value.code


def enrol(harness: ChainHarness, name: str) -> Operation:
    return operation(
        "identity.enrol", enrolment(harness, harness.wallets[0], "practitioner", wallet_of(name))
    )


def commit(
    node: HostedNode, *transactions: Verified[Transaction], author: int = 0, time_ms: int | None = None
) -> None:
    """Commit a block as the driver would."""
    harness = node.harness
    batches = [harness.batch(list(transactions), author=author)] if transactions else []
    done = harness.commit(node.executor, batches, time_ms=time_ms)
    ids = [one.id for one in transactions]
    node.mempool.committed(
        done.block.batches, ids, done.block.height, done.block.header.time_ms, node.executor.seen
    )
    node.submissions.committed(done)
