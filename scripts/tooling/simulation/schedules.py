"""Run simulated schedules of whole nodes: `scripts/simulate --seeds 1..1000 --nodes 4 7 --json`.

Exits 1 when a schedule violates a property, or does not run identically twice; prints the command that replays it.
"""

from __future__ import annotations

import argparse
import gc
import json
import os
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import dataclass, field
from itertools import count, islice
from typing import Any

from scripts.tooling import ROOT, command_line
from tests.simulation.growth import run_growth
from tests.simulation.recovery import run_recovery
from tests.simulation.schedule import Outcome, run_schedule

REGRESSIONS = ROOT / "tests" / "simulation" / "regressions.txt"
STORY_LINES = 120
CHUNK = 5
"""The number of schedules that a worker process receives at a time."""
CHUNKS_PER_WORKER = 3
"""The number of chunks that are queued for each worker process."""
REPLAYS_AT_ONCE = 200
REPLAY_TIMEOUT_S = 1_200
SHOWN_AS_FAILED_MAX = 100

Task = tuple[int, int, str]
"""One simulation run: the seed, the number of validators, and the kind of schedule."""
RUNNERS = {"": run_schedule, "recovery": run_recovery, "growth": run_growth}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/simulate", description=__doc__.splitlines()[0])
    parser.add_argument("--seeds", default="1..100", help="first..last, both included (default 1..100)")
    parser.add_argument(
        "--nodes",
        type=int,
        nargs="+",
        default=[4],
        choices=range(1, 21),
        metavar="N",
        help="validators; several numbers run every seed with each (default 4)",
    )
    parser.add_argument(
        "--minutes", type=float, help="run consecutive seeds for this long, ignoring the last seed"
    )
    parser.add_argument(
        "--at-least", type=int, default=0, help="with --minutes: the minimum number of schedules"
    )
    parser.add_argument(
        "--regressions", action="store_true", help="first run every schedule that once failed"
    )
    kinds = parser.add_mutually_exclusive_group()
    for kind, description in {
        "recovery": "run schedules that lose and recover the quorum",
        "growth": "run schedules that grow from their founders, and lose disks",
    }.items():
        kinds.add_argument(
            f"--{kind}", dest="kind", action="store_const", const=kind, default="", help=description
        )
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="processes")
    parser.add_argument("--replay-every", type=int, default=50, help="run every Nth schedule twice; 0: none")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    parser.add_argument("--verbose", action="store_true", help="print the full event log (for one schedule)")
    parser.add_argument("--traces", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def regressions() -> list[tuple[int, int]]:
    """Return the seed and the number of validators of each recorded regression run, in file order."""
    lines = [line.split() for line in REGRESSIONS.read_text().splitlines() if line and line[0] != "#"]
    return [(int(line[0]), int(line[1])) for line in lines]


@dataclass
class Summary:
    """The totals of all schedules so far."""

    schedules: int = 0
    heights: list[int] = field(default_factory=list)
    heights_under_faults: list[int] = field(default_factory=list)
    view_changes: list[int] = field(default_factory=list)
    recovery_ms: list[int] = field(default_factory=list)
    transactions: int = 0
    equivocations: int = 0
    older_copies: int = 0
    executed_again: int = 0
    stalled_at_founding: int = 0
    by_nodes: Counter[int] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    bites: Counter[str] = field(default_factory=Counter)
    attackers: Counter[str] = field(default_factory=Counter)
    acts: Counter[str] = field(default_factory=Counter)
    failed: list[dict[str, Any]] = field(default_factory=list)
    replay_traces: dict[Task, str] = field(default_factory=dict)
    """The traces of the schedules that will be replayed to check determinism."""

    def add(self, outcome: Outcome, replay_every: int, is_only_schedule: bool) -> None:
        """Add one schedule's outcome."""
        if replay_every and self.schedules % replay_every == 0:
            self.replay_traces[outcome.seed, outcome.nodes, outcome.kind] = outcome.trace
        self.schedules += 1
        self.heights.append(outcome.heights)
        self.stalled_at_founding += outcome.stalled_at_founding
        if not outcome.stalled_at_founding:
            self.heights_under_faults.append(outcome.heights_under_faults)
        self.view_changes.append(outcome.view_changes)
        self.recovery_ms.append(outcome.recovery_ms)
        self.transactions += outcome.transactions
        self.equivocations += outcome.equivocations
        self.older_copies += outcome.older_copies
        self.executed_again += outcome.executed_again
        self.by_nodes[outcome.nodes] += 1
        self.faults += outcome.faults
        self.bites += outcome.bites
        self.attackers += outcome.attackers
        self.acts += outcome.acts
        if outcome.violation is not None:
            failure = {"seed": outcome.seed, "nodes": outcome.nodes, "violation": outcome.violation}
            self.failed.append(failure)
            print(f"VIOLATION {outcome.violation}\n  replay: {outcome.command}", file=sys.stderr)
            if is_only_schedule:
                print("\n".join(outcome.story[-STORY_LINES:]), file=sys.stderr)

    def report(self, seconds: float, diverged_tasks: list[Task]) -> dict[str, Any]:
        """Return the summary to print."""

        def median(values: list[int]) -> float:
            return statistics.median(values) if values else 0

        return {
            "schedules": self.schedules,
            "violations": len(self.failed),
            "excluded": 0,
            "stalled_at_founding": self.stalled_at_founding,
            "replayed": len(self.replay_traces),
            "replayed_identically": len(self.replay_traces) - len(diverged_tasks),
            "schedules_per_second": round(self.schedules / seconds, 2),
            "schedules_by_nodes": {str(nodes): self.by_nodes[nodes] for nodes in sorted(self.by_nodes)},
            "median_heights": median(self.heights),
            "median_heights_under_faults": median(self.heights_under_faults),
            "min_heights_under_faults": min(self.heights_under_faults, default=0),
            "median_view_changes": median(self.view_changes),
            "median_recovery_ms": median(self.recovery_ms),
            "max_recovery_ms": max(self.recovery_ms, default=0),
            "transactions_decided": self.transactions,
            "chains_executed_again": self.executed_again,
            "equivocations_proven": self.equivocations,
            "older_copies_not_found_out": self.older_copies,
            "faults": dict(sorted(self.faults.items())),
            "packets_and_hosts_met": dict(sorted(self.bites.items())),
            "attackers": dict(sorted(self.attackers.items())),
            "attackers_acts": dict(sorted(self.acts.items())),
            "failed": self.failed[:SHOWN_AS_FAILED_MAX],
        }


def run(task: Task, story: bool = False) -> Outcome:
    seed, node_count, kind = task
    outcome: Outcome = RUNNERS[kind](seed, node_count, story)
    return outcome


def run_chunk(tasks: list[Task]) -> list[Outcome]:
    outcomes = [run(task) for task in tasks]
    gc.collect()  # Garbage collection is off while a schedule runs.
    return outcomes


def freeze_garbage_collector() -> None:
    """Exclude a new process's long-lived objects from garbage collection."""
    gc.collect()
    gc.freeze()


def run_all(tasks: Iterator[Task], deadline: float | None, at_least: int, jobs: int) -> Iterator[Outcome]:
    """Run schedules in `jobs` processes: all of them, or until the deadline has passed and `at_least` have run."""
    submitted_count = 0
    pending_futures: set[Future[list[Outcome]]] = set()
    with ProcessPoolExecutor(jobs, initializer=freeze_garbage_collector) as pool:
        while True:
            while len(pending_futures) < jobs * CHUNKS_PER_WORKER:
                if deadline is not None and time.monotonic() >= deadline and submitted_count >= at_least:
                    break
                chunk = list(islice(tasks, CHUNK))
                if not chunk:
                    break
                submitted_count += len(chunk)
                pending_futures.add(pool.submit(run_chunk, chunk))
            if not pending_futures:
                return
            finished_futures, pending_futures = wait(pending_futures, return_when=FIRST_COMPLETED)
            for future in finished_futures:
                yield from future.result()


def replay(tasks: list[Task], traces: dict[Task, str], jobs: int) -> list[Task]:
    """Run the schedules again in processes with another hash seed; return those whose trace differs."""
    hash_seed = "7" if os.environ.get("PYTHONHASHSEED") != "7" else "8"
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    batches = [tasks[offset : offset + REPLAYS_AT_ONCE] for offset in range(0, len(tasks), REPLAYS_AT_ONCE)]
    if len(batches) == 1 and len(tasks) > jobs:
        batches = [tasks[offset::jobs] for offset in range(jobs)]
    diverged_tasks: list[Task] = []
    for start in range(0, len(batches), jobs):
        processes = [
            subprocess.Popen(
                [*command_line("simulation.schedules"), "--traces"],
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            for _ in batches[start : start + jobs]
        ]
        for process, batch in zip(processes, batches[start : start + jobs], strict=True):
            if process.stdin is not None:
                process.stdin.write("".join(f"{seed} {nodes} {kind}\n" for seed, nodes, kind in batch))
                process.stdin.close()
        for process, batch in zip(processes, batches[start : start + jobs], strict=True):
            replayed_traces = process.stdout.read().split() if process.stdout is not None else []
            process.wait(REPLAY_TIMEOUT_S)
            replayed_traces += [""] * (len(batch) - len(replayed_traces))
            diverged_tasks += [
                task for task, trace in zip(batch, replayed_traces, strict=False) if traces[task] != trace
            ]
    return diverged_tasks


def main() -> int:
    arguments = parse()
    if arguments.traces:
        return traces()
    first_seed, _, last_seed = arguments.seeds.partition("..")
    regression_tasks = [(*regression, "") for regression in regressions()] if arguments.regressions else []
    seeds = (
        range(int(first_seed), int(last_seed or first_seed) + 1)
        if arguments.minutes is None
        else count(int(first_seed))
    )
    if arguments.verbose:
        return show([(seed, nodes, arguments.kind) for seed in seeds for nodes in arguments.nodes])
    started_s = time.monotonic()
    summary = Summary()
    if arguments.regressions:
        for outcome in run_all(iter(regression_tasks), None, 0, arguments.jobs):
            summary.add(outcome, arguments.replay_every, is_only_schedule=False)
    if not arguments.regressions or arguments.minutes is not None:
        deadline = None if arguments.minutes is None else started_s + arguments.minutes * 60
        tasks = ((seed, nodes, arguments.kind) for seed in seeds for nodes in arguments.nodes)
        is_only_schedule = isinstance(seeds, range) and len(seeds) * len(arguments.nodes) == 1
        for outcome in run_all(tasks, deadline, arguments.at_least, arguments.jobs):
            summary.add(outcome, arguments.replay_every, is_only_schedule)
    seconds = time.monotonic() - started_s
    diverged_tasks = replay(list(summary.replay_traces), summary.replay_traces, arguments.jobs)
    for seed, nodes, _ in diverged_tasks:
        print(f"NOT REPLAYED IDENTICALLY: seed {seed}, {nodes} nodes", file=sys.stderr)
    report = summary.report(seconds, diverged_tasks)
    if arguments.json:
        print(json.dumps(report, indent=2))
    else:
        for name, value in report.items():
            print(f"{name}: {value}")
    return 1 if summary.failed or diverged_tasks else 0


def traces() -> int:
    """Read lines of the form "seed nodes [kind]", run each schedule, and print its trace."""
    freeze_garbage_collector()
    for line in sys.stdin:
        seed, nodes, *kind = line.split()
        print(run((int(seed), int(nodes), "".join(kind))).trace, flush=True)
        gc.collect()
    return 0


def show(tasks: list[Task]) -> int:
    failure_count = 0
    for task in tasks:
        outcome = run(task, story=True)
        failure_count += outcome.violation is not None
        print("\n".join(outcome.story))
        print(f"seed {outcome.seed}, {outcome.nodes} nodes: {outcome.violation or 'holds'}")
    return 1 if failure_count else 0


if __name__ == "__main__":
    sys.exit(main())
