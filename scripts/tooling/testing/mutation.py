"""Run mutation tests: inject one small fault at a time into a copy of the project, and check that a suite fails.

    scripts/mutants --json                  all listed mutants, and 32 random ones from seed 1
    scripts/mutants --hand 3 --random 3     three of each kind, selected by the same seed
    scripts/mutants --only "ring"           mutants whose name contains this text
    scripts/mutants --list                  list the mutants and their locations
    scripts/mutants --network               product faults that the network simulator must find from a random seed

The exit status is 1 if a mutant survives, and 2 if a test or suite that killed a mutant also fails without it.
"""

from __future__ import annotations

import argparse
import json
import os
import queue
import re
import secrets
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

from scripts.tooling import ROOT
from tests.mutants import network
from tests.mutants.catalogue import Drawn, Mutant, at_random, by_hand, chosen
from tests.mutants.ground import Ground, Suite, all_of, suites_for, tests
from tests.mutants.operators import lot

RANDOM_SEED_MAX = 10**9
TEST_ID = re.compile(r"tests/[\w/]+\.py(::\w+)+")
"""A test's id without its parameters."""


@dataclass(frozen=True, slots=True)
class MutantResult:
    """The result for one mutant: the suite that killed it (if any), the failure, and whether the suite hung."""

    mutant: Mutant
    suite: Suite | None
    killer: str
    hung: bool
    seconds: float


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/mutants", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--only", action="append", default=[], metavar="NAME", help="faults whose name contains this"
    )
    parser.add_argument("--hand", type=int, metavar="N", help="number of hand-written faults (default all)")
    parser.add_argument(
        "--random", type=int, default=32, metavar="N", help="number of random faults (default 32)"
    )
    parser.add_argument(
        "--seed",
        type=int,
        help="seed of the random faults (default 1), or the first seed of --network (default random)",
    )
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="number of parallel jobs")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    parser.add_argument("--list", action="store_true", help="list the faults without testing them")
    parser.add_argument("--network", action="store_true", help="test the network simulator, and print JSON")
    parser.add_argument(
        "--cpu-seconds",
        type=float,
        default=network.SEARCH_CPU_S,
        help="how long --network searches for each mutant (default %(default)g)",
    )
    arguments = parser.parse_args()
    if arguments.seed is None:
        arguments.seed = secrets.randbelow(RANDOM_SEED_MAX) if arguments.network else 1
    return arguments


def describe_mutant(mutant: Mutant) -> str:
    """Describe a mutant's location and change."""
    return f"{mutant.file}:{mutant.line} {mutant.name.removeprefix(mutant.file).strip()}"


def suites_of(mutant: Mutant) -> tuple[Suite, ...]:
    """Return the test that a mutant names, or else the suites that cover its file."""
    return (tests("named test", mutant.test),) if mutant.test else suites_for(mutant.file)


def run_mutant(project_copy: Ground, mutant: Mutant) -> MutantResult:
    """Apply a mutant, run suites until one fails, and restore the file."""
    started_s = time.monotonic()
    original_source = project_copy.read(mutant.file)
    project_copy.write(mutant.file, mutant.faulty)
    try:
        for suite in suites_of(mutant):
            suite_run = project_copy.run(suite)
            if suite_run.failed:
                return MutantResult(
                    mutant, suite, suite_run.killer, suite_run.hung, time.monotonic() - started_s
                )
    finally:
        project_copy.write(mutant.file, original_source)
    return MutantResult(mutant, None, "", False, time.monotonic() - started_s)


def baseline_failures(project_copy: Ground, mutant_results: list[MutantResult]) -> list[str]:
    """Run whatever killed a mutant on the original code, and return the failures.

    That is a single test if the report names one, and otherwise the whole suite.
    """
    killing_tests: set[str] = set()
    suites: list[Suite] = []
    for result in mutant_results:
        if test_id := TEST_ID.match(result.killer):
            killing_tests.add(test_id[0])
        elif result.suite is not None:
            suites.append(result.suite)
    if killing_tests:
        suites.append(tests("killing tests", *sorted(killing_tests)))
    runs = [project_copy.run(suite) for suite in all_of(suites)]
    return [f"{run.killer}\n{run.output}" for run in runs if run.failed]


def run_mutants(mutants: list[Mutant], project_copies: list[Ground]) -> list[MutantResult]:
    """Test the mutants in parallel, one in each copy of the project."""
    idle_copies: queue.Queue[Ground] = queue.Queue()
    for project_copy in project_copies:
        idle_copies.put(project_copy)

    def run_in_idle_copy(mutant: Mutant) -> MutantResult:
        project_copy = idle_copies.get()
        try:
            mutant_result = run_mutant(project_copy, mutant)
        finally:
            idle_copies.put(project_copy)
        result_text = (
            f"{mutant_result.suite.name}{', hung' if mutant_result.hung else ''}: {mutant_result.killer}"
            if mutant_result.suite
            else "SURVIVED"
        )
        print(f"{describe_mutant(mutant)}\n    {result_text}", file=sys.stderr, flush=True)
        return mutant_result

    with ThreadPoolExecutor(len(project_copies)) as pool:
        return list(pool.map(run_in_idle_copy, mutants))


def summary(
    mutant_results: list[MutantResult], random_sample: Drawn, seed: int, seconds: float
) -> dict[str, Any]:
    killed_results = [outcome for outcome in mutant_results if outcome.suite]
    counts_by_origin = {
        origin: {
            "mutants": sum(outcome.mutant.origin == origin for outcome in mutant_results),
            "killed": sum(outcome.mutant.origin == origin for outcome in killed_results),
        }
        for origin in ("hand", "random")
    }
    return {
        "mutants": len(mutant_results),
        "killed": len(killed_results),
        "survived": [describe_mutant(outcome.mutant) for outcome in mutant_results if not outcome.suite],
        "by_origin": counts_by_origin,
        "by_suite": dict(
            sorted(Counter(outcome.suite.name for outcome in killed_results if outcome.suite).items())
        ),
        "hung": sum(outcome.hung for outcome in killed_results),
        "equivalent": random_sample.equivalent,
        "seed": seed,
        "places_to_draw_from": random_sample.places,
        "named_tests": {
            outcome.mutant.test: outcome.mutant.name for outcome in killed_results if outcome.mutant.test
        },
        "seconds": round(seconds, 1),
    }


def check_network_simulator(arguments: argparse.Namespace) -> int:
    """Run or list the network simulator's mutants, and return the exit status."""
    if not (faults := network.network_mutants(arguments.only)):
        print("no mutant matches --only", file=sys.stderr)
        return 2
    if arguments.list:
        print("\n".join(describe_mutant(fault.mutant) for fault in faults))
        return 0
    print(f"To repeat this search, add --seed {arguments.seed}.", file=sys.stderr, flush=True)
    report = network.check(faults, arguments.seed, arguments.cpu_seconds)
    print(json.dumps(report, indent=2))
    return 2 if report["fail_without_a_mutant"] else 1 if report["missed"] else 0


def main() -> int:
    arguments = parse()
    if arguments.network:
        return check_network_simulator(arguments)
    started_s = time.monotonic()
    listed_mutants = by_hand(ROOT)
    if arguments.hand is not None:
        listed_mutants.sort(key=lambda mutant: lot(arguments.seed, mutant.name))
        del listed_mutants[arguments.hand :]
    random_sample = at_random(ROOT, arguments.random, arguments.seed)
    mutants = chosen([*listed_mutants, *random_sample.mutants], arguments.only)
    if arguments.list:
        print("\n".join(f"{mutant.origin}: {describe_mutant(mutant)}" for mutant in mutants))
        return 0
    if not mutants:
        print("no mutant matches --only", file=sys.stderr)
        return 2
    with ExitStack() as stack:
        job_count = max(1, min(arguments.jobs, len(mutants)))
        project_copies = [stack.enter_context(Ground()) for _ in range(job_count)]
        mutant_results = run_mutants(mutants, project_copies)
        failures = baseline_failures(project_copies[0], mutant_results)
        if failures:
            print("the suites fail without any fault:\n" + "\n".join(failures), file=sys.stderr)
            return 2
    report = summary(mutant_results, random_sample, arguments.seed, time.monotonic() - started_s)
    if arguments.json:
        print(json.dumps(report, indent=2))
    else:
        for name, value in report.items():
            print(f"{name}: {value}")
    return 1 if report["survived"] else 0


if __name__ == "__main__":
    sys.exit(main())
