"""A candidate says that it is ready once it follows the chain, again until it is in, and then no more."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import AddValidator
from consilium.ledger.crypto import SigningKey
from consilium.ledger.transaction import Operation
from consilium.node.consensus import joining as joinings
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.joining import Joining
from consilium.testkit.memory.chain import ChainHarness, FakeSynchroniser, some, until
from tests.support.lost_answers import LostResult, early_and_late
from tests.unit.node.consensus.membership_fixtures import decide

CANDIDATE = SigningKey(some("candidate", 32))


class ActingSubmitter:
    """Commits what it is to submit, in a block of its own."""

    def __init__(self, harness: ChainHarness, executor: Executor) -> None:
        self.harness, self.executor = harness, executor
        self.codes: list[str] = []

    @property
    def institution(self) -> bytes:
        return self.harness.wallets[0].identity

    async def submit(self, operation: Operation) -> str:
        code = self.harness.act(self.executor, self.harness.wallets[0], operation, certify=False).code
        self.codes.append(code)
        return code


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(joinings, "PAUSE_S", 0.001)


async def test_a_candidate_joins_once_it_has_caught_up() -> None:
    harness = ChainHarness(1)
    executor = harness.executor()
    submitter = ActingSubmitter(harness, executor)
    synchroniser, restart = FakeSynchroniser(catching_up=True), SimpleNamespace(verdict="intact")
    joining = Joining(CANDIDATE, submitter, executor, synchroniser, restart)  # type: ignore[arg-type]
    task = asyncio.create_task(joining.run())
    await asyncio.sleep(0.02)
    assert submitter.codes == []
    decide(harness, executor, "p", AddValidator(CANDIDATE.public, submitter.institution))
    joining.members_changed()
    await asyncio.sleep(0.02)
    assert submitter.codes == []
    synchroniser.catching_up = False
    await until(lambda: submitter.codes == ["ok"])
    await until(lambda: not joining._wake.is_set())
    decided = ballot.VALIDATORS.get(executor.store.state)
    assert decided is not None
    assert CANDIDATE.public in [one.key for one in decided.validators]
    joining.members_changed()
    await asyncio.sleep(0.02)
    assert submitter.codes == ["ok"]
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


async def test_a_node_does_not_join_if_its_validator_key_was_approved_for_another_institution() -> None:
    harness = ChainHarness(1, non_validators=1)
    executor = harness.executor()
    submitter = ActingSubmitter(harness, executor)
    decide(harness, executor, "p", AddValidator(CANDIDATE.public, harness.wallets[1].identity))
    joining = Joining(CANDIDATE, submitter, executor, FakeSynchroniser(), SimpleNamespace())  # type: ignore[arg-type]
    assert not joining._is_candidate()


@early_and_late
async def test_governance_ready_takes_effect_once_despite_a_timeout(is_late):
    harness = ChainHarness(1)
    executor = harness.executor()
    ledger = ActingSubmitter(harness, executor)
    submitter = LostResult(ledger.submit, is_late, ledger.institution)
    decide(harness, executor, "p", AddValidator(CANDIDATE.public, ledger.institution))
    joining = Joining(CANDIDATE, submitter, executor, FakeSynchroniser(), SimpleNamespace(verdict="intact"))
    task = asyncio.create_task(joining.run())
    await until(lambda: not joining._is_candidate())
    await asyncio.sleep(10 * joinings.PAUSE_S)
    task.cancel()
    assert (submitter.codes.count("ok"), len(submitter.codes)) == (1, 1 + is_late)
