"""Run one story: either the one that a seed generates, or a list of steps from an earlier run."""

from __future__ import annotations

import asyncio
import gc
import os
import re
import tempfile
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import AsyncExitStack, suppress
from contextvars import Context
from dataclasses import dataclass, field
from itertools import combinations
from pathlib import Path
from random import Random
from typing import Final

import aiohttp

from consilium.runtime.clock import stopwatch_s
from consilium.testkit.simulation.actions.operations import Restore
from consilium.testkit.simulation.callers import WithheldReply
from consilium.testkit.simulation.declarations import (
    DRAINED,
    NO_ERRORS,
    Action,
    Catalogue,
    Skip,
    Step,
    Violation,
    When,
    load_catalogue,
)
from consilium.testkit.simulation.facts import Participant, is_contended, is_disturbed
from consilium.testkit.simulation.generation import Round, generate, rounds_of, select_actions
from consilium.testkit.simulation.logs import Logs
from consilium.testkit.simulation.loop import BEGINS_S, SimulatedLoop, simulated_loop
from consilium.testkit.simulation.network import NEWEST_PROTOCOL, Network
from consilium.testkit.simulation.replacements import replaced
from consilium.testkit.simulation.traffic import require_quiet
from consilium.testkit.simulation.world import REFUSALS, UNANSWERED, World

STEPS: Final = 200
PATIENCE_S: Final = 3
STRIDE_S: Final = 20
"""If a fault blocks a step for longer than `PATIENCE_S`, the clocks jump this far each second, until it times out."""
STEP_TIMEOUT_S: Final = 900
"""The simulated time after which a step counts as hung. Jumps of the clock do not count."""
HTTP_STORY_INTERVAL: Final = 10
"""Every tenth seed sends all its RPC calls through the HTTP server."""
MEMORY_FOLDER: Final = "/dev/shm"
LOG_LINES_SHOWN: Final = 30


@dataclass
class Outcome:
    """The result of one run.

    Attributes:
        steps: The steps that began. `skipped_count` of them lacked a precondition, and have no sentence.
        overlaps: The pairs of actions that ran at the same time.
        pairs: How often each action met each state of the network and of the people whom it names.
        refusals: The number of steps that a fault or an overlapping action prevented.
        unfinished_checks: The checks that a missing precondition ended early.
        trace: The hash of the peers' messages, the RPC calls and the gateways' responses, with their times.
        invariant: The name of the broken invariant, or an empty string.
        log: The processes' last warnings.
    """

    seed: int
    attempt: int = 0
    steps: list[Step] = field(default_factory=list)
    sentences: list[str] = field(default_factory=list)
    pairs: Counter[tuple[str, str]] = field(default_factory=Counter)
    overlaps: Counter[tuple[str, ...]] = field(default_factory=Counter)
    skipped_count: int = 0
    refusals: int = 0
    unfinished_checks: set[str] = field(default_factory=set)
    simulated_s: float = 0.0
    real_s: float = 0.0
    cpu_s: float = 0.0
    trace: str = ""
    invariant: str = ""
    detail: str = ""
    log: list[str] = field(default_factory=list)

    @property
    def error_type(self) -> str:
        """The first word of an unexpected error, such as its class, or an empty string for other results."""
        return re.split(r"[ (]", self.detail)[0] if self.invariant == NO_ERRORS else ""

    def describe(self) -> str:
        """Tell the story and its result in plain words."""
        lines = [f"{number:3}. {sentence}" for number, sentence in enumerate(self.sentences, 1)]
        result = (
            f'This breaks "{self.invariant}": {self.detail}' if self.invariant else "Every invariant holds."
        )
        return "\n".join([*lines, result])


def run_story(
    seed: int,
    steps: Sequence[Step] | int = STEPS,
    *,
    groups: Collection[str] = (),
    catalogue: Catalogue | None = None,
    attempt: int = 0,
    is_verbose: bool = False,
) -> Outcome:
    """Run a story on a new network. The calling process must do nothing else meanwhile, even in other threads.

    Args:
        steps: The steps to replay, or the number of steps to generate from the seed.
        groups: The modules and applications whose actions join the basic ones. By default, the seed chooses.
        attempt: Selects other keys and link delays for the same story.
        is_verbose: Whether to print each step and each warning.
    """
    run = _Run(Outcome(seed, attempt), catalogue or load_catalogue(), is_verbose)
    loop, started_s = SimulatedLoop(), stopwatch_s()
    parent_folder = MEMORY_FOLDER if os.access(MEMORY_FOLDER, os.W_OK) else None
    with (
        tempfile.TemporaryDirectory(prefix="consilium-simulation-", dir=parent_folder) as folder,
        replaced(loop, f"keys {seed} {attempt}", uses_http=seed % HTTP_STORY_INTERVAL == 0),
        run.logs.capturing(),
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        runner.run(run.main(Path(folder), steps, groups))
        run.outcome.simulated_s = loop.wall_s() - BEGINS_S
    run.outcome.real_s = stopwatch_s() - started_s
    return run.outcome


class _Run:
    def __init__(self, outcome: Outcome, catalogue: Catalogue, is_verbose: bool) -> None:
        self._catalogue = catalogue
        self._is_verbose = is_verbose
        self._violations: list[Violation] = []
        self._is_faulty: Callable[[], object] = lambda: False
        self.outcome = outcome
        self.logs = Logs(self._on_error)

    async def main(self, folder: Path, steps: Sequence[Step] | int, groups: Collection[str]) -> None:
        outcome, catalogue = self.outcome, self._catalogue
        if isinstance(steps, int):
            action_types = select_actions(catalogue, outcome.seed, groups)
        else:
            action_types = [catalogue.actions[step["action"]] for step in steps]
        protocol = min(
            (action.founding_protocol or NEWEST_PROTOCOL for action in action_types), default=NEWEST_PROTOCOL
        )
        async with AsyncExitStack() as stack:
            http = await stack.enter_async_context(aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()))
            link_rng = Random(f"links {outcome.seed} {outcome.attempt}")
            network = Network(folder, link_rng, self._on_error, protocol, http)
            world = World(network, stack, self._violations)
            await self._guarded(network.start(stack), NO_ERRORS)
            self._is_faulty = lambda: network.faults and not network.is_healing
            if isinstance(steps, int):
                await self._live(world, generate(world, outcome.seed, action_types, steps))
            else:
                await self._live(world, rounds_of(catalogue, steps))
            if self._violations:
                outcome.invariant, outcome.detail = self._violations[0].invariant, self._violations[0].detail
            outcome.sentences = list(filter(None, outcome.sentences))
            outcome.trace = simulated_loop().trace_hash.hexdigest()
            outcome.log = list(self.logs.lines)[-LOG_LINES_SHOWN:]
            self._print_log()

    async def _live(self, world: World, story: Iterator[Round]) -> None:
        has_ended = False

        async def play_next() -> None:
            nonlocal has_ended
            if (next_round := next(story, None)) is None:
                has_ended = True
            else:
                await self._play(world, next_round)

        while not self._violations and not has_ended:
            await self._guarded(play_next(), NO_ERRORS)
            await self._check(world, "step")
            if world.network.needs_traffic_check and not world.network.faults and not self._violations:
                await self._guarded(require_quiet(world.network), NO_ERRORS)
            gc.collect(1)  # Finalizers start tasks, so they must run at the same moments in a replay.
        if not self._violations:
            self._tell("All faults end, and the final checks run.")
            await self._guarded(self._end_faults(world), DRAINED)
            await self._check(world, "end")

    async def _play(self, world: World, played_round: Round) -> None:
        """Run a round's actions, each from its own moment on, and wait for their effects."""
        outcome, loop, actions = self.outcome, simulated_loop(), played_round.actions
        is_interruptible, is_overlap = all(action.is_interruptible for _, action in actions), len(actions) > 1
        has_restore = any(isinstance(action, Restore) for _, action in actions)
        participants: list[Participant] = []
        periods: list[tuple[str, float, float]] = []

        async def take_part(begins_ms: int, action: Action) -> None:
            step = self._catalogue.step_of(action)
            timing = {"overlap": played_round.number, "begins_ms": begins_ms} if is_overlap else {}
            outcome.steps.append({**step, **timing})
            line = self._tell(f"[at {begins_ms} ms] " * is_overlap + action.sentence())
            participant = Participant(participants, action.is_interruptible and has_restore)
            participants.append(participant)
            await asyncio.sleep(begins_ms / 1_000)
            began_s = loop.time()
            with participant.running():
                try:
                    outcome.sentences[line] += await self._perform(world, action, step, is_interruptible)
                    periods.append((step["action"], began_s, loop.time()))
                except Skip:
                    outcome.sentences[line] = ""
                    outcome.skipped_count += 1
                if participant.rivals and participant.changes and not is_disturbed():
                    with suppress(*REFUSALS):  # A rival may crash a node.
                        await world.settle()
            # The last action has no rival, and delaying it would only add background polling.
            if len(participants) < 2:
                loop.delays = None

        if is_overlap:
            loop.delays = Random(f"delays {outcome.seed} {outcome.attempt} {played_round.number}")
        errors = await asyncio.gather(*(take_part(*action) for action in actions), return_exceptions=True)
        loop.delays = None
        for error in filter(None, errors):
            raise error
        for (name, began_s, ended_s), (rival, rival_began_s, rival_ended_s) in combinations(
            sorted(periods), 2
        ):
            outcome.overlaps[name, rival] += began_s < rival_ended_s and rival_began_s < ended_s
        await world.settle()

    async def _perform(self, world: World, action: Action, step: Step, is_interruptible: bool) -> str:
        """Run an action, and return a remark on an unusual result."""
        faults = world.network.faults
        people = [value for value in step.values() if isinstance(value, str) and value in world.model.people]
        # The report's labels are computed outside the action's context, because the action does not depend on them.
        labels = [Context().run(world.model.states_of, name) for name in people]
        states = {*faults, *world.network.events}.union(*labels)
        try:
            async with world.interrupting(is_interruptible):
                await action.run(world)
        except WithheldReply:
            model = world.model
            if not is_contended() and not any(
                block.grantee in model.staff and model.is_in_force(block) is not False
                for block in model.blocks.values()
            ):
                raise
            return " The gateway withholds the result."
        except REFUSALS as refusal:
            has_fault = faults or world.network.faults or is_disturbed()
            has_lost_race = is_contended() and not isinstance(refusal, UNANSWERED)
            if not action.is_interruptible or not (has_fault or has_lost_race):
                raise
            self.outcome.refusals += 1
            self.logs.lines.append(f"the client: {type(refusal).__name__}: {refusal}")
            return " The attempt fails."
        self.outcome.pairs.update((step["action"], state) for state in states or {"ordinary"})
        return ""

    @staticmethod
    async def _end_faults(world: World) -> None:
        world.next_fault = None
        await world.network.heal()
        await world.settle()
        await require_quiet(world.network)
        await world.check_gauges()

    async def _check(self, world: World, when: When) -> None:
        for name, invariant in self._catalogue.invariants.items():
            if invariant.when == when and not self._violations:
                await self._guarded(self._run_check(name, invariant.check(world)), NO_ERRORS)

    async def _run_check(self, name: str, check: Awaitable[None]) -> None:
        try:
            await check
        except Skip:
            self.outcome.unfinished_checks.add(name)

    async def _guarded(self, work: Awaitable[None], invariant: str) -> None:
        """Record any failure of `work` as a violation."""
        task = asyncio.ensure_future(work)
        # The watchdog counts short sleeps, because a single timer would fire when the clock jumps.
        for waited_s in range(STEP_TIMEOUT_S):
            if (await asyncio.wait({task}, timeout=1))[0]:
                break
            if waited_s >= PATIENCE_S and self._is_faulty():
                simulated_loop().jump(STRIDE_S)
        else:
            self._violations.append(Violation(DRAINED, f"a step did not end within {STEP_TIMEOUT_S:g} s"))
            task.cancel()
        try:
            with suppress(Skip, asyncio.CancelledError):
                await task
        except Violation as violation:
            self._violations.append(violation)
        except Exception as error:  # noqa: BLE001 - the outcome reports it
            self._violations.append(Violation(invariant, f"{error!r}\n{traceback.format_exc(limit=-6)}"))

    def _on_error(self, description: str) -> None:
        self._violations.append(Violation(NO_ERRORS, description))

    def _tell(self, sentence: str) -> int:
        """Add a sentence to the story, and return its index."""
        self.outcome.sentences.append(sentence)
        if self._is_verbose:
            self._print_log()
            print(f"{len(self.outcome.sentences):3}. {sentence}", flush=True)
        return len(self.outcome.sentences) - 1

    def _print_log(self) -> None:
        while self._is_verbose and self.logs.lines:
            print(f"       {self.logs.lines.popleft()[:400]}")
