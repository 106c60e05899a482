"""Evidence is queued within bounds, told once, and tried again while that may help."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from consilium.consensus.evidence import Evidence
from consilium.contracts.network import ballot
from consilium.contracts.registry import operation
from consilium.ledger import codec
from consilium.ledger.transaction import Operation
from consilium.node.consensus.evidence_reporter import (
    KNOWN_MAX,
    QUEUED_MAX,
    TRIES_MAX,
    EvidenceQueue,
    EvidenceReporter,
)
from consilium.node.services.submitter import Submitter
from consilium.testkit.memory.chain import ChainHarness, HostedNode, contradiction, until
from consilium.testkit.memory.service import running
from tests.support.lost_answers import LostResult, early_and_late


class ScriptedSubmitter:
    def __init__(self, *answers: str) -> None:
        self.answers = list(answers)
        self.submitted: list[Operation] = []

    async def submit(self, operation: Operation) -> str:
        self.submitted.append(operation)
        return self.answers.pop(0) if self.answers else "ok"


def reporter_of(
    harness: ChainHarness, submitter: object, index: int = 0
) -> tuple[EvidenceReporter, HostedNode]:
    node = HostedNode(harness, index)
    made = EvidenceReporter(
        harness.keys[index].public,
        node.evidence,
        submitter,  # type: ignore[arg-type]
        node.executor,
        turn_s=0.0,
        pause_s=0.0,
    )
    return made, node


async def reported(
    reporter: EvidenceReporter, *evidence: Evidence, until_submitted: int, submitter: ScriptedSubmitter
) -> None:
    task = asyncio.create_task(reporter.run())
    queue = reporter._queue
    for one in evidence:
        queue.add(one)
    await until(lambda: len(submitter.submitted) >= until_submitted and queue._waiting.empty())
    for _ in range(20):
        await asyncio.sleep(0)
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


async def test_duplicate_evidence_is_submitted_once() -> None:
    harness = ChainHarness(4)
    submitter = ScriptedSubmitter()
    reporter, _ = reporter_of(harness, submitter)
    one, other = contradiction(harness, 3, 5), contradiction(harness, 3, 6)
    again = contradiction(harness, 3, 5, view=2)
    await reported(reporter, one, one, again, other, until_submitted=2, submitter=submitter)
    bodies = [codec.decode(said.body, ballot.ReportEvidence, 1024).evidence for said in submitter.submitted]
    assert bodies == [one, other]


@pytest.mark.parametrize("final", ["ok", "governance.evidence_known", "governance.not_validator"])
async def test_submission_is_retried_until_the_result_is_final(final: str) -> None:
    harness = ChainHarness(4)
    submitter = ScriptedSubmitter("mempool.full", "rpc.timeout", "governance.evidence_expired", final)
    reporter, _ = reporter_of(harness, submitter)
    await reported(reporter, contradiction(harness, 3, 5), until_submitted=4, submitter=submitter)
    assert len(submitter.submitted) == 4


async def test_submission_stops_after_the_maximum_number_of_attempts() -> None:
    harness = ChainHarness(4)
    submitter = ScriptedSubmitter(*["mempool.full"] * 50)
    reporter, _ = reporter_of(harness, submitter)
    await reported(reporter, contradiction(harness, 3, 5), until_submitted=TRIES_MAX, submitter=submitter)
    assert len(submitter.submitted) == TRIES_MAX


async def test_evidence_that_the_ledger_has_is_not_submitted() -> None:
    harness = ChainHarness(4)
    submitter = ScriptedSubmitter()
    reporter, node = reporter_of(harness, submitter)
    evidence = contradiction(harness, 3, 1)
    said = operation("governance.report_evidence", ballot.ReportEvidence(evidence))
    assert harness.act(node.executor, harness.wallets[0], said).code == "ok"
    other = contradiction(harness, 3, 2)
    await reported(reporter, evidence, other, until_submitted=1, submitter=submitter)
    assert [codec.decode(one.body, ballot.ReportEvidence, 1024).evidence for one in submitter.submitted] == [
        other
    ]


async def test_no_evidence_is_submitted_beyond_a_validators_fault_limit() -> None:
    """Each report would be refused, and be in a block all the same: from every node, for every height of a liar."""
    harness = ChainHarness(4)
    submitter = ScriptedSubmitter()
    reporter, node = reporter_of(harness, submitter)
    for height in range(1, ballot.FAULTS_MAX + 1):
        said = operation(
            "governance.report_evidence", ballot.ReportEvidence(contradiction(harness, 3, height))
        )
        assert harness.act(node.executor, harness.wallets[0], said).code == "ok"
    other = contradiction(harness, 2, 1)
    await reported(reporter, contradiction(harness, 3, 17), other, until_submitted=1, submitter=submitter)
    assert [codec.decode(one.body, ballot.ReportEvidence, 1024).evidence for one in submitter.submitted] == [
        other
    ]


async def test_a_node_does_not_report_evidence_against_itself() -> None:
    """Others quote a node's own words to it: a validator that came back from an old copy may meet what it forgot."""
    harness = ChainHarness(4)
    submitter = ScriptedSubmitter()
    reporter, node = reporter_of(harness, submitter, index=3)
    assert not node.evidence.add(contradiction(harness, 3, 5))
    other = contradiction(harness, 2, 5)
    await reported(reporter, other, until_submitted=1, submitter=submitter)
    assert codec.decode(submitter.submitted[0].body, ballot.ReportEvidence, 1024).evidence == other


async def test_the_evidence_queue_is_bounded() -> None:
    harness = ChainHarness(4)
    queue = EvidenceQueue(bytes(32))
    taken = [queue.add(contradiction(harness, 3, height)) for height in range(QUEUED_MAX + 5)]
    assert taken == [True] * QUEUED_MAX + [False] * 5
    assert queue.seen == QUEUED_MAX + 5
    for height in range(KNOWN_MAX + 5):
        while not queue._waiting.empty():
            queue._waiting.get_nowait()
        queue.add(contradiction(harness, 2, height))
    assert len(queue._queued_ids) == KNOWN_MAX


def test_each_validator_has_a_distinct_position_in_the_reporting_order() -> None:
    harness = ChainHarness(4)
    accused = harness.keys[1].public
    turns = [
        reporter_of(harness, ScriptedSubmitter(), index)[0]._reporting_position(accused)
        for index in (0, 2, 3)
    ]
    assert turns == [2, 0, 1]


async def test_an_equivocation_that_the_replica_detects_reaches_the_ledger() -> None:
    """From the driver's report to the state, by way of the submitter and the pool."""
    harness = ChainHarness(1)
    node = HostedNode(harness)
    submitter = Submitter(
        harness.wallets[0],
        harness.chain_id,
        node.submissions,
        lambda: node.executor.store.tip.time_ms,
        node.clock.now_ms,
    )
    queue = EvidenceQueue(bytes(32))
    reporter = EvidenceReporter(bytes(32), queue, submitter, node.executor, turn_s=0.0, pause_s=0.01)
    async with running(node):
        telling = asyncio.create_task(reporter.run())
        evidence = contradiction(harness, 0, 1)
        queue.add(evidence)
        place = (evidence.validator, (1).to_bytes(8, "big"), b"\x01")
        await until(lambda: ballot.PROVED_FAULTS.get(node.executor.store.state, *place) is not None)
        assert await submitter.submit(
            operation("governance.report_evidence", ballot.ReportEvidence(evidence))
        ) == ("governance.evidence_known")
        telling.cancel()
        with suppress(asyncio.CancelledError):
            await telling


@early_and_late
async def test_governance_report_evidence_takes_effect_once_despite_a_timeout(is_late):
    harness = ChainHarness(4)
    submitter = LostResult(
        lambda report: harness.act(node.executor, harness.wallets[0], report).code, is_late
    )
    reporter, node = reporter_of(harness, submitter)
    await reporter._submit(contradiction(harness, 3, 1))
    assert submitter.codes == ["ok"] + ["governance.evidence_known"] * is_late
