"""Replay cases on real networks, in time order, because a network's clock only moves forward.

Small cases share a network. A large case has its own, whose clock advances by days and only if an answer depends on
it. Steps on different entities run concurrently, so a large case also measures speed.
"""

from __future__ import annotations

import asyncio
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from consilium.client.transactions.error_origin import refused_by
from consilium.ledger.errors import Refused
from consilium.testkit.cases import Adapter, Case, NotReplayable, Step
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.cases.comparing import StepOutcome, differences, judge
from scripts.tooling.cases.reading import Asked, KnownCase

DAY_MS: Final = 86_400_000
LEAD_MS: Final = 60_000
"""How long before the first step a network's clock begins, which leaves time for the network to start."""
QUIET: Final = {"log": {"level": "warning"}}
STEP_TIMEOUT_S: Final = 600.0
"""The timeout for one replayed step. It is long because a step may wait for all other steps of its file, as a
remittance waits for its claims.
"""
ORIGIN_LABELS: Final = {"client": "client", "ledger": "ledger", "reader": "other"}
"""The name that the report uses for each origin of an error."""

Progress = Callable[[str], None]


@dataclass
class Outcome:
    """The result of replaying one case.

    `answers` has the outcome of each step in order, `differing` lists the deviations from the expected answers, and
    `trouble` says why the case could not be replayed.
    """

    case: KnownCase
    answers: list[tuple[Step, StepOutcome]] = field(default_factory=list)
    differing: list[dict[str, Any]] = field(default_factory=list)
    trouble: str = ""


@dataclass
class Replayed:
    """The outcomes of all cases in a folder, with the step timings of the large cases."""

    outcomes: list[Outcome]
    large_steps: int = 0
    large_seconds: float = 0.0


async def replay(
    cases: Sequence[KnownCase],
    adapter: type[Adapter],
    progress: Progress,
    keep: Path | None = None,
    open_network: Callable[..., AbstractAsyncContextManager[LocalCluster]] = LocalCluster,
) -> Replayed:
    """Replay the small cases on one network, and each large case on its own.

    If `keep` is given, the networks' folders are left in it.
    """
    outcomes = {case: Outcome(case, trouble=case.trouble) for case in cases}
    replayed = Replayed(list(outcomes.values()))
    ready_cases = [case for case in cases if case.asked and not case.trouble]
    small_cases = [case for case in ready_cases if not case.is_large]
    groups = ([small_cases] if small_cases else []) + [[case] for case in ready_cases if case.is_large]
    for number, group in enumerate(groups):
        timed_steps = order_by_time([outcomes[case] for case in group], adapter)
        if not timed_steps:
            continue
        step_count = sum(len(case.asked) for case in group)
        progress(f"network {number + 1} of {len(groups)}: {len(group)} cases, {step_count} steps")
        folder = None if keep is None else keep / f"network-{number}"
        begins_ms = max(0, timed_steps[0][0] - LEAD_MS)
        network = open_network(
            adapter.nodes, folder, keep=folder is not None, settings=QUIET, begins_ms=begins_ms
        )
        async with network as cluster:
            seconds = await _on_one_network(cluster, timed_steps, adapter, progress)
        if group[0].is_large:
            replayed.large_steps += step_count
            replayed.large_seconds += seconds
    return replayed


def order_by_time(outcomes: Iterable[Outcome], adapter: type[Adapter]) -> list[tuple[int, Outcome, Asked]]:
    """Order the steps of all cases by time, keeping each case's own order.

    A step with no time, or an earlier one, follows the previous step. Steps before a case's first time happen at
    that time.
    """
    timed_steps: list[tuple[int | None, Outcome, Asked]] = []
    for outcome in outcomes:
        try:
            step_times_ms = [_time_ms(expectation.step, adapter) for expectation in outcome.case.asked]
        except (NotReplayable, Refused) as error:
            outcome.trouble = str(error)
            continue
        at_ms = next((time_ms for time_ms in step_times_ms if time_ms is not None), None)
        for expectation, step_ms in zip(outcome.case.asked, step_times_ms, strict=True):
            at_ms = step_ms if at_ms is None else max(at_ms, step_ms or 0)
            timed_steps.append((at_ms, outcome, expectation))
    known_times_ms = [at_ms for at_ms, _, _ in timed_steps if at_ms is not None]
    first_ms = min(known_times_ms, default=time.time_ns() // 1_000_000)
    return sorted(
        (
            (first_ms if step_ms is None else step_ms, outcome, expectation)
            for step_ms, outcome, expectation in timed_steps
        ),
        key=lambda timed_step: timed_step[0],
    )


def group_by_time(
    timed_steps: Sequence[tuple[int, Outcome, Asked]], adapter: type[Adapter]
) -> Iterator[list[tuple[int, Outcome, Asked]]]:
    """Group the steps that can run together. Each group runs at the time of its last step.

    Small test cases group steps with equal times. A large case groups steps whose answers do not depend on the exact
    day.
    """
    group: list[tuple[int, Outcome, Asked]] = []
    until_ms = 0
    for timed_step in timed_steps:
        at_ms, outcome, expectation = timed_step
        if group and at_ms >= until_ms:
            yield group
            group = []
        step_until_ms = at_ms + 1
        if outcome.case.is_large:
            step_until_ms = (
                adapter.lasts_ms(replace(expectation.step, at_ms=at_ms)) or (at_ms // DAY_MS + 1) * DAY_MS
            )
        until_ms = min(until_ms, step_until_ms) if group else step_until_ms
        group.append(timed_step)
    if group:
        yield group


def _time_ms(step: Step, adapter: type[Adapter]) -> int | None:
    return adapter.time_ms(step) if step.at_ms is None else step.at_ms


async def _on_one_network(
    cluster: LocalCluster,
    timed_steps: Sequence[tuple[int, Outcome, Asked]],
    adapter: type[Adapter],
    progress: Progress,
) -> float:
    """Replay the steps on one cluster, and return how many seconds they took."""
    outcomes = list({id(outcome): outcome for _, outcome, _ in timed_steps}.values())
    for client in cluster.clients[1:]:  # A step at one node must see the earlier steps at the others.
        client.share_writes(cluster.clients[0])
    replayer = adapter(cluster)
    try:
        await replayer.begin([outcome.case.asked[0].step.case for outcome in outcomes])
        return await _replay(cluster, replayer, timed_steps, outcomes, progress)
    finally:
        await replayer.end()


async def _replay(
    cluster: LocalCluster,
    replayer: Adapter,
    timed_steps: Sequence[tuple[int, Outcome, Asked]],
    outcomes: Sequence[Outcome],
    progress: Progress,
) -> float:
    started_s = time.monotonic()
    for steps in group_by_time(timed_steps, type(replayer)):
        await _reach(cluster, steps[-1][0] // replayer.whole_ms * replayer.whole_ms)
        progress(f"{time.strftime('%Y-%m-%d', time.gmtime(steps[-1][0] / 1000))}: {len(steps)} steps")
        await _run_concurrently(replayer, steps)
    seconds = time.monotonic() - started_s
    for outcome in outcomes:
        if not outcome.trouble:
            await _compare_facts(replayer, outcome)
    return seconds


async def _reach(cluster: LocalCluster, time_ms: int) -> None:
    """Advance the ledger to a time. A new block is needed even if the clocks are already past it."""
    session = cluster.session(0)
    missing_ms = time_ms - session.clock_ms
    if missing_ms > 0 or await session.tip_ms() < time_ms:
        await cluster.pass_time(seconds=max(0, missing_ms) / 1000)


async def _run_concurrently(replayer: Adapter, steps: Sequence[tuple[int, Outcome, Asked]]) -> None:
    """Run steps on one entity in order, and steps on different entities concurrently."""
    semaphore = asyncio.Semaphore(replayer.at_once)
    steps_by_entity: dict[Hashable, list[tuple[Outcome, Asked]]] = defaultdict(list)
    for at_ms, outcome, expectation in steps:
        steps_by_entity[replayer.thing(expectation.step)].append(
            (outcome, replace(expectation, step=replace(expectation.step, at_ms=at_ms)))
        )

    async def run_in_order(entity_steps: Sequence[tuple[Outcome, Asked]]) -> None:
        async with semaphore:
            for outcome, expectation in entity_steps:
                if not outcome.trouble:
                    await _step(replayer, outcome, expectation)

    await asyncio.gather(*(run_in_order(chain) for chain in steps_by_entity.values()))


async def _step(replayer: Adapter, outcome: Outcome, expectation: Asked) -> None:
    try:
        answer = await _answer(replayer, expectation.step)
    except NotReplayable as error:
        outcome.trouble = f"step {expectation.step.number}: {error}"
        return
    outcome.answers.append((expectation.step, answer))
    if expected := judge(expectation, answer):
        outcome.differing.append(
            {"step": expectation.step.number, "expected": expected, "answered": str(answer)}
        )


async def _answer(replayer: Adapter, step: Step) -> StepOutcome:
    """Run a step. An error code that the adapter knows is a verdict, and any other error is a failure."""
    try:
        async with asyncio.timeout(STEP_TIMEOUT_S):
            return StepOutcome(told=await replayer.act(step))
    except NotReplayable:
        raise
    except Refused as refusal:
        reason_codes = replayer.whys.get(refusal.code)
        if reason_codes is None:
            return StepOutcome(failed=str(refusal))
        return StepOutcome(ORIGIN_LABELS[refused_by(refusal)], refusal.code, reason_codes)
    except Exception as error:  # noqa: BLE001 - a fault in one case is reported, and ends none of the others
        return StepOutcome(failed=_fault(error))


async def _compare_facts(replayer: Adapter, outcome: Outcome) -> None:
    case: Case = outcome.case.asked[0].step.case
    if not outcome.case.facts:
        return
    try:
        actual_facts = await replayer.final_state(case)
    except NotReplayable as replay_error:
        outcome.trouble = str(replay_error)
    except Exception as error:  # noqa: BLE001 - as above
        outcome.differing.append(
            {"fact": "", "expected": "an answer", "answered": f"failed: {_fault(error)}"}
        )
    else:
        outcome.differing += [
            {"fact": path, "expected": expected, "answered": actual}
            for path, expected, actual in differences(outcome.case.facts, actual_facts)
        ]


def _fault(error: Exception) -> str:
    """Describe an exception and its location, for the adapter's author."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__}: {error} ({Path(frame.filename).name}, line {frame.lineno})"
