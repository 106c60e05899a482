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
from scripts.known_answers.comparing import StepOutcome, differences, judge
from scripts.known_answers.reading import Asked, KnownCase

DAY_MS: Final = 86_400_000
LEAD_MS: Final = 60_000
"""So long before the first step a network begins: it takes a while to start."""
QUIET: Final = {"log": {"level": "warning"}}
STEP_TIMEOUT_S: Final = 600.0
"""A step may wait for a whole file's other steps, as a remittance waits for its claims."""
SPEAKERS: Final = {"client": "client", "ledger": "ledger", "reader": "other"}
"""Who refused, in the words of the answer."""

Progress = Callable[[str], None]


@dataclass
class Outcome:
    """What became of a case. `answers` are those of its steps, in order; `differing` says what is otherwise than
    expected; `trouble` why it could not be replayed."""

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
    """Replay the cases, on as many networks as it takes. With `keep`, their folders stay there."""
    outcomes = {case: Outcome(case, trouble=case.trouble) for case in cases}
    done = Replayed(list(outcomes.values()))
    ready = [case for case in cases if case.asked and not case.trouble]
    small = [case for case in ready if not case.is_large]
    groups = ([small] if small else []) + [[case] for case in ready if case.is_large]
    for number, group in enumerate(groups):
        timed = in_time([outcomes[case] for case in group], adapter)
        if not timed:
            continue
        steps = sum(len(case.asked) for case in group)
        progress(f"network {number + 1} of {len(groups)}: {len(group)} cases, {steps} steps")
        folder = None if keep is None else keep / f"network-{number}"
        begins_ms = max(0, timed[0][0] - LEAD_MS)
        opened = open_network(
            adapter.nodes, folder, keep=folder is not None, settings=QUIET, begins_ms=begins_ms
        )
        async with opened as cluster:
            seconds = await _on_one_network(cluster, timed, adapter, progress)
        if group[0].is_large:
            done.large_steps += steps
            done.large_seconds += seconds
    return done


def in_time(outcomes: Iterable[Outcome], adapter: type[Adapter]) -> list[tuple[int, Outcome, Asked]]:
    """Order the steps of all cases by time, keeping each case's own order.

    A step with no time, or an earlier one, follows the previous step. Steps before a case's first time happen at
    that time.
    """
    timed: list[tuple[int | None, Outcome, Asked]] = []
    for outcome in outcomes:
        try:
            said = [_time_ms(asked.step, adapter) for asked in outcome.case.asked]
        except (NotReplayable, Refused) as trouble:
            outcome.trouble = str(trouble)
            continue
        at_ms = next((one for one in said if one is not None), None)
        for asked, own_ms in zip(outcome.case.asked, said, strict=True):
            at_ms = own_ms if at_ms is None else max(at_ms, own_ms or 0)
            timed.append((at_ms, outcome, asked))
    known = [at_ms for at_ms, _, _ in timed if at_ms is not None]
    first_ms = min(known, default=time.time_ns() // 1_000_000)
    return sorted(
        ((first_ms if at is None else at, case, asked) for at, case, asked in timed), key=lambda one: one[0]
    )


def moments(
    timed: Sequence[tuple[int, Outcome, Asked]], adapter: type[Adapter]
) -> Iterator[list[tuple[int, Outcome, Asked]]]:
    """Group the steps that run together, at the time of the last of them.

    Small cases group equal times. A large case groups steps whose answers do not depend on the exact day.
    """
    group: list[tuple[int, Outcome, Asked]] = []
    until_ms = 0
    for one in timed:
        at_ms, outcome, asked = one
        if group and at_ms >= until_ms:
            yield group
            group = []
        lasts_ms = at_ms + 1
        if outcome.case.is_large:
            lasts_ms = adapter.lasts_ms(replace(asked.step, at_ms=at_ms)) or (at_ms // DAY_MS + 1) * DAY_MS
        until_ms = min(until_ms, lasts_ms) if group else lasts_ms
        group.append(one)
    if group:
        yield group


def _time_ms(step: Step, adapter: type[Adapter]) -> int | None:
    return adapter.time_ms(step) if step.at_ms is None else step.at_ms


async def _on_one_network(
    cluster: LocalCluster,
    timed: Sequence[tuple[int, Outcome, Asked]],
    adapter: type[Adapter],
    progress: Progress,
) -> float:
    """Returns how many seconds the steps took."""
    within = list({id(outcome): outcome for _, outcome, _ in timed}.values())
    for client in cluster.clients[1:]:  # A step at one node must see the earlier steps at the others.
        client.share_writes(cluster.clients[0])
    acting = adapter(cluster)
    try:
        await acting.begin([outcome.case.asked[0].step.case for outcome in within])
        return await _replay(cluster, acting, timed, within, progress)
    finally:
        await acting.end()


async def _replay(
    cluster: LocalCluster,
    acting: Adapter,
    timed: Sequence[tuple[int, Outcome, Asked]],
    within: Sequence[Outcome],
    progress: Progress,
) -> float:
    began = time.monotonic()
    for steps in moments(timed, type(acting)):
        await _reach(cluster, steps[-1][0] // acting.whole_ms * acting.whole_ms)
        progress(f"{time.strftime('%Y-%m-%d', time.gmtime(steps[-1][0] / 1000))}: {len(steps)} steps")
        await _run_concurrently(acting, steps)
    seconds = time.monotonic() - began
    for outcome in within:
        if not outcome.trouble:
            await _compare_facts(acting, outcome)
    return seconds


async def _reach(cluster: LocalCluster, time_ms: int) -> None:
    """Advance the ledger to a time. A new block is needed even if the clocks are already past it."""
    session = cluster.session(0)
    missing_ms = time_ms - session.clock_ms
    if missing_ms > 0 or await session.tip_ms() < time_ms:
        await cluster.pass_time(seconds=max(0, missing_ms) / 1000)


async def _run_concurrently(acting: Adapter, steps: Sequence[tuple[int, Outcome, Asked]]) -> None:
    """Run steps on one entity in order, and steps on different entities concurrently."""
    places = asyncio.Semaphore(acting.at_once)
    things: dict[Hashable, list[tuple[Outcome, Asked]]] = defaultdict(list)
    for at_ms, outcome, asked in steps:
        things[acting.thing(asked.step)].append(
            (outcome, replace(asked, step=replace(asked.step, at_ms=at_ms)))
        )

    async def one_after_the_other(chain: Sequence[tuple[Outcome, Asked]]) -> None:
        async with places:
            for outcome, asked in chain:
                if not outcome.trouble:
                    await _step(acting, outcome, asked)

    await asyncio.gather(*(one_after_the_other(chain) for chain in things.values()))


async def _step(acting: Adapter, outcome: Outcome, asked: Asked) -> None:
    try:
        answer = await _answer(acting, asked.step)
    except NotReplayable as trouble:
        outcome.trouble = f"step {asked.step.number}: {trouble}"
        return
    outcome.answers.append((asked.step, answer))
    if expected := judge(asked, answer):
        outcome.differing.append({"step": asked.step.number, "expected": expected, "answered": str(answer)})


async def _answer(acting: Adapter, step: Step) -> StepOutcome:
    """Run a step. An error code that the adapter knows is a verdict, and any other error is a failure."""
    try:
        async with asyncio.timeout(STEP_TIMEOUT_S):
            return StepOutcome(told=await acting.act(step))
    except NotReplayable:
        raise
    except Refused as refusal:
        whys = acting.whys.get(refusal.code)
        if whys is None:
            return StepOutcome(failed=str(refusal))
        return StepOutcome(SPEAKERS[refused_by(refusal)], refusal.code, whys)
    except Exception as error:  # noqa: BLE001 - a fault in one case is reported, and ends none of the others
        return StepOutcome(failed=_fault(error))


async def _compare_facts(acting: Adapter, outcome: Outcome) -> None:
    case: Case = outcome.case.asked[0].step.case
    if not outcome.case.facts:
        return
    try:
        known = await acting.known(case)
    except NotReplayable as trouble:
        outcome.trouble = str(trouble)
    except Exception as error:  # noqa: BLE001 - as above
        outcome.differing.append(
            {"fact": "", "expected": "an answer", "answered": f"failed: {_fault(error)}"}
        )
    else:
        outcome.differing += [
            {"fact": path, "expected": expected, "answered": told}
            for path, expected, told in differences(outcome.case.facts, known)
        ]


def _fault(error: Exception) -> str:
    """Describe an exception and its location, for the adapter's author."""
    where = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__}: {error} ({Path(where.filename).name}, line {where.lineno})"
