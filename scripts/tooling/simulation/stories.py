"""Simulate months in the life of a whole network: `scripts/simulate --network --seeds 1..10 --json`.

Exits 1 if a story breaks an invariant, and prints the shortest version of that story that it can find.
"""

from __future__ import annotations

import argparse
import gc
import json
import math
import os
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from itertools import combinations, count, islice, takewhile
from pathlib import Path
from typing import Any

from consilium.runtime.garbage_collection import tune_garbage_collector
from consilium.testkit.simulation.declarations import load_catalogue
from consilium.testkit.simulation.runner import STEPS, Outcome, run_story
from consilium.testkit.simulation.shrinking import (
    REPLAYS,
    SHRINK_RUNS_MAX,
    Failure,
    investigate,
    replay_story,
    save_story,
)
from scripts.tooling import ROOT

STORIES = ROOT / "tests" / "simulation" / "stories"
DAY_S = 86_400
JSON_ONLY = ("pairs", "feature_pairs", "overlaps", "traces", "failed")


def parse(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/simulate --network", description=__doc__.splitlines()[0])
    option = parser.add_argument
    option("--network", action="store_true", help=argparse.SUPPRESS)
    option("--seeds", default="1..4", help="first..last, both included (default 1..4)")
    option("--steps", type=int, default=STEPS, help=f"the length of each story (default {STEPS})")
    option("--minutes", type=float, help="run consecutive seeds for this long, ignoring the last seed")
    option(
        "--only", nargs="+", default=(), metavar="GROUP", help="add only these groups to the basic actions"
    )
    option(
        "--until-failure",
        type=float,
        nargs="?",
        const=math.inf,
        metavar="CPU_SECONDS",
        help="run consecutive seeds in one process, until one fails or they have used this much CPU time",
    )
    option("--shrink", type=int, default=SHRINK_RUNS_MAX, metavar="RUNS", help="0 skips the replays too")
    option(
        "--save", metavar="NAME", help="save failures as the tests tests/simulation/stories/NAME[_SEED].json"
    )
    option("--replay", type=Path, metavar="FILE", help="run a saved story instead of seeds")
    option("--jobs", type=int, default=os.cpu_count() or 1, help="processes")
    option("--json", action="store_true", help="print one JSON object")
    option("--quiet", action="store_true", help="print only the failures")
    option("--verbose", action="store_true", help="print each step and warning, in one process")
    return parser.parse_args(words)


def run_seed(seed: int, arguments: argparse.Namespace) -> tuple[Outcome, Failure | None]:
    """Run one seed's story, and investigate it if it fails."""
    started_s = time.process_time()
    outcome = run_story(seed, arguments.steps, groups=arguments.only, is_verbose=arguments.verbose)
    gc.collect()
    outcome.cpu_s = time.process_time() - started_s
    return outcome, investigate(outcome, arguments.shrink) if outcome.invariant and arguments.shrink else None


def run_until_failure(
    seeds: Iterator[int], arguments: argparse.Namespace
) -> Iterator[tuple[Outcome, Failure | None]]:
    """Yield each seed's result, up to the first failure or the story that reaches the CPU limit."""
    cpu_s = 0.0
    for seed in seeds:
        outcome, failure = run_seed(seed, arguments)
        yield outcome, failure
        cpu_s += outcome.cpu_s
        if outcome.invariant or cpu_s >= arguments.until_failure:
            return


def run_all(arguments: argparse.Namespace) -> Iterator[tuple[Outcome, Failure | None]]:
    """Yield the result of each seed as it ends."""
    if arguments.replay:
        yield replay_story(arguments.replay, is_verbose=arguments.verbose), None
        return
    first_seed, _, last_seed = arguments.seeds.partition("..")
    seeds: Iterator[int] = iter(range(int(first_seed), int(last_seed or first_seed) + 1))
    if arguments.minutes is not None:
        deadline_s = time.monotonic() + arguments.minutes * 60
        seeds = takewhile(lambda seed: time.monotonic() < deadline_s, count(int(first_seed)))
    if arguments.until_failure is not None:
        yield from run_until_failure(
            count(int(first_seed)) if arguments.minutes is None else seeds, arguments
        )
        return
    if arguments.jobs == 1 or arguments.verbose:
        yield from (run_seed(seed, arguments) for seed in seeds)
        return
    pending: set[Future[tuple[Outcome, Failure | None]]] = set()
    with ProcessPoolExecutor(arguments.jobs) as pool:
        while pending := pending | {
            pool.submit(run_seed, seed, arguments) for seed in islice(seeds, arguments.jobs - len(pending))
        }:
            finished, pending = wait(pending, return_when=FIRST_COMPLETED)
            yield from (future.result() for future in finished)


def print_failure(outcome: Outcome, failure: Failure | None, arguments: argparse.Namespace) -> None:
    shortest = failure.outcome if failure else outcome
    replays = f" It failed again in {failure.repeat_count} of {REPLAYS} replays." if failure else ""
    groups = f" --only {' '.join(arguments.only)}" if arguments.only else ""
    command = f"scripts/simulate --network --seeds {outcome.seed} --steps {arguments.steps}{groups}"
    lines = [
        f"VIOLATION seed {outcome.seed}, step {len(outcome.sentences)}: {outcome.invariant}.{replays}",
        shortest.describe(),
        "The last warnings:",
        *shortest.log,
    ]
    print(
        *lines,
        *(() if arguments.replay else (f"To save it: {command} --save NAME",)),
        sep="\n",
        file=sys.stderr,
    )


def feature_report(outcomes: list[Outcome]) -> dict[str, Any]:
    """Count the stories in which each pair of groups met, which means that an action of each one ran to its end.

    An action that only prepares its group does not count.
    """
    actions = load_catalogue().actions
    groups = sorted({action.partition(".")[0] for action in actions})
    story_counts = dict.fromkeys(combinations(groups, 2), 0)
    for outcome in outcomes:
        uses = [action for action, _ in outcome.pairs if not actions[action].is_preparation]
        for pair in combinations(sorted({action.partition(".")[0] for action in uses}), 2):
            story_counts[pair] += 1
    overlaps = sum((outcome.overlaps for outcome in outcomes), Counter())
    return {
        "feature_pairs_met": f"{sum(map(bool, story_counts.values()))} of {len(story_counts)}",
        "feature_pairs": {" + ".join(pair): story_count for pair, story_count in story_counts.items()},
        "overlapping_pairs": len(overlaps),
        "overlaps": {" + ".join(pair): overlaps[pair] for pair in sorted(overlaps)},
    }


def report_of(outcomes: list[Outcome], failures: list[Outcome], seconds: float) -> dict[str, Any]:
    """Return the totals. `pairs` lists, for each action, how often it succeeded in each state."""
    action_count = sum(len(outcome.steps) - outcome.skipped_count for outcome in outcomes)
    pairs: dict[str, dict[str, int]] = defaultdict(dict)
    for (action, state), pair_count in sorted(
        sum((outcome.pairs for outcome in outcomes), Counter()).items()
    ):
        pairs[action][state] = pair_count
    cpu_s = sum(outcome.cpu_s for outcome in outcomes) or seconds
    return {
        "seeds": len(outcomes),
        "actions": action_count,
        "violations": len(failures),
        "actions_per_second": round(action_count / seconds, 1),
        "cpu_seconds": round(cpu_s, 1),
        "actions_per_cpu_second": round(action_count / cpu_s, 1),
        "simulated_days": round(sum(outcome.simulated_s for outcome in outcomes) / DAY_S),
        "prevented_by_faults": sum(outcome.refusals for outcome in outcomes),
        "pairs_reached": sum(map(len, pairs.values())),
        "pairs": dict(pairs),
        **feature_report(outcomes),
        "traces": {outcome.seed: outcome.trace for outcome in outcomes},
        "actions_not_reached": sorted(load_catalogue().actions.keys() - pairs.keys()),
        "unfinished_checks": sorted({name for outcome in outcomes for name in outcome.unfinished_checks}),
        "failed": [
            {
                "seed": failure.seed,
                "invariant": failure.invariant,
                "detail": failure.detail,
                "story": failure.sentences,
            }
            for failure in failures
        ],
    }


def main(words: Sequence[str]) -> int:
    tune_garbage_collector()
    arguments, started_s = parse(words), time.monotonic()
    outcomes: list[Outcome] = []
    failures: list[Outcome] = []
    for outcome, failure in run_all(arguments):
        outcomes.append(outcome)
        if outcome.invariant:
            failures.append(failure.outcome if failure else outcome)
            print_failure(outcome, failure, arguments)
            if arguments.save:
                suffix = f"_{outcome.seed}" if len(failures) > 1 else ""
                STORIES.mkdir(exist_ok=True)
                save_story(STORIES / f"{arguments.save}{suffix}.json", failures[-1])
    report = report_of(outcomes, failures, time.monotonic() - started_s)
    if arguments.json:
        print(json.dumps(report, indent=2))
    elif not arguments.quiet:
        print(
            *(f"{name}: {value}" for name, value in report.items() if name not in JSON_ONLY),
            sep="\n",
        )
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
