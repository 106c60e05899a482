"""Replay a failure, shrink its story, and save the result as a test.

Hypothesis does not fit, because a story's choices depend on a running network and each attempt takes seconds. Removing
steps directly, as delta debugging does, needs far fewer attempts.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consilium.testkit.simulation.declarations import Step
from consilium.testkit.simulation.runner import Outcome, run_story

REPLAYS: Final = 3
SHRINK_RUNS_MAX: Final = 60

Replay = Callable[[Sequence[Step], int], Outcome]
"""Runs some steps with the keys of a numbered attempt."""


@dataclass(frozen=True)
class Failure:
    """A failure's shortest known story, and how many of the replays broke the same invariant."""

    outcome: Outcome
    repeat_count: int


def investigate(outcome: Outcome, runs_max: int = SHRINK_RUNS_MAX, replay: Replay | None = None) -> Failure:
    """Replay a failed run three times, twice with other keys, and shrink it if the failure repeats."""
    run = replay or (lambda steps, attempt: run_story(outcome.seed, steps, attempt=attempt))
    replays = [run(outcome.steps, attempt) for attempt in range(REPLAYS)]
    failing_attempts = [attempt for attempt in range(REPLAYS) if _fails_alike(replays[attempt], outcome)]
    if failing_attempts:
        outcome = _shrink(
            replays[failing_attempts[0]], lambda steps: run(steps, failing_attempts[0]), runs_max
        )
    return Failure(outcome, len(failing_attempts))


def _shrink(outcome: Outcome, run: Callable[[Sequence[Step]], Outcome], runs_left: int) -> Outcome:
    """Remove ever shorter stretches of steps, from the end to the beginning, while the story still fails."""
    length = len(outcome.steps)
    while length > 1:
        length = (min(length, len(outcome.steps)) + 1) // 2
        end = len(outcome.steps)
        while end > 0 and runs_left:
            runs_left -= 1
            start = max(0, end - length)
            shorter_outcome = run([*outcome.steps[:start], *outcome.steps[end:]])
            if _fails_alike(shorter_outcome, outcome):
                outcome = shorter_outcome
            end = min(start, len(outcome.steps))
    return outcome


def _fails_alike(outcome: Outcome, original: Outcome) -> bool:
    """Compare the invariants. Unexpected errors must also begin alike, because they have many causes."""
    return outcome.invariant == original.invariant and outcome.error_type == original.error_type


def save_story(path: Path, outcome: Outcome) -> None:
    """Write a story to a JSON file, with one step on each line."""
    steps = ",\n".join(f"  {json.dumps(step)}" for step in outcome.steps)
    header = json.dumps({"seed": outcome.seed, "attempt": outcome.attempt, "broke": outcome.invariant})
    path.write_text(f'{header[:-1]}, "steps": [\n{steps}\n]}}\n', encoding="utf-8")


def replay_story(path: Path, *, is_verbose: bool = False) -> Outcome:
    """Run a story that `save_story` has written."""
    story = json.loads(path.read_bytes())
    return run_story(story["seed"], story["steps"], attempt=story["attempt"], is_verbose=is_verbose)
