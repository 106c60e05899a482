"""Run two honest copies of one validator under every network partition: `scripts/twins --views 4 --json`.

The search explores all scenarios of the given number of views breadth-first, merging equal global states. It then
heals the network and requires progress. `--samples N` draws N random scenarios instead, for larger validator sets.
The exit status is 1 if a property is violated.
"""

from __future__ import annotations

import argparse
import gc
import hashlib
import json
import random
import sys
import time

from tests.simulation.twins.half import Council, Cut
from tests.simulation.twins.sample import Ran, draw, read, run_plainly, write
from tests.simulation.twins.walk import CUTS, View, Walk, two_way

FAILURES_SHOWN = 5


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/twins", description=__doc__.splitlines()[0])
    parser.add_argument("--views", type=int, default=4, help="views before healing (default 4)")
    parser.add_argument("--nodes", type=int, default=4, help="validators (default 4)")
    parser.add_argument(
        "--twinned",
        type=int,
        nargs="+",
        default=[0],
        metavar="PLACE",
        help="indexes of the validators that get a twin (default 0)",
    )
    parser.add_argument("--cuts", type=int, default=0, help="how many views may be cut short too (default 0)")
    parser.add_argument("--states-max", type=int, default=400_000, help="limit on global states per depth")
    parser.add_argument(
        "--heal-max", type=int, default=400_000, help="limit on final states checked for progress"
    )
    parser.add_argument("--plain", type=int, default=50, help="scenarios to cross-check without merging")
    parser.add_argument(
        "--samples", type=int, default=0, help="draw this many random scenarios instead of searching all"
    )
    parser.add_argument("--ways", type=int, default=2, help="partitions per view in samples (default 2)")
    parser.add_argument("--seed", type=int, default=1, help="seed of samples and cross-checks (default 1)")
    parser.add_argument("--replay", metavar="SCENARIO", help="run one scenario, and print its steps")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    if len(set(arguments.twinned)) != len(arguments.twinned) or max(arguments.twinned) >= arguments.nodes:
        parser.error("--twinned needs distinct validator indexes that are less than --nodes")
    if arguments.nodes + len(arguments.twinned) > 10:
        parser.error("at most ten hosts: scenarios are written with one digit each")
    return arguments


def main() -> int:
    arguments = parse()
    # The search keeps millions of small acyclic objects, so cycle collection would take most of the time.
    gc.disable()
    if arguments.replay:
        outcome = run_plainly(council_of(arguments), read(arguments.replay))
        print("\n".join(outcome.story))
        return 1 if outcome.violation else 0
    started_s, cpu_started_s = time.monotonic(), time.process_time()
    summary = sample_scenarios(arguments) if arguments.samples else search_all(arguments)
    summary["seconds"] = round(time.monotonic() - started_s, 1)
    summary["cpu_seconds"] = round(time.process_time() - cpu_started_s, 1)
    if arguments.json:
        print(json.dumps(summary, indent=2))
    else:
        for name, value in summary.items():
            print(f"{name}: {value}")
    return 1 if summary["violations"] or summary.get("different") else 0


def council_of(arguments: argparse.Namespace) -> Council:
    return Council(arguments.nodes, tuple(arguments.twinned))


def search_all(arguments: argparse.Namespace) -> dict[str, object]:
    search = Walk(council_of(arguments), arguments.cuts, arguments.states_max)
    for _ in range(arguments.views):
        depth = search.deepen()
        coverage = "complete" if depth.complete else f"limited to {depth.states} by --states-max"
        print(
            f"{depth.views} views: {sum(depth.scenarios)} scenarios, {depth.found} states, {depth.merged} merged, "
            f"{depth.halves} halves run, {coverage}",
            file=sys.stderr,
            flush=True,
        )
    healed_states, heal_views, _ = search.heal(arguments.heal_max)
    compared_count, mismatch_count = cross_check(arguments, search)
    for failure in search.failures[:FAILURES_SHOWN]:
        report(arguments, failure.views, failure.violation)
    last_depth = search.depths[-1]
    return {
        "nodes": arguments.nodes,
        "twinned": arguments.twinned,
        "views": arguments.views,
        "scenarios": sum(last_depth.scenarios),
        "scenarios_by_cuts": last_depth.scenarios,
        "violations": len(search.failures),
        "heights_decided": last_depth.heights,
        "states": [depth.found for depth in search.depths],
        "kept": [depth.states for depth in search.depths],
        "merged": [depth.merged for depth in search.depths],
        "halves_run": [depth.halves for depth in search.depths],
        "complete": last_depth.complete,
        "healed_states": healed_states,
        "healed_within_views": heal_views,
        "equivocations_seen": search.council.equivocations,
        "plain": compared_count,
        "different": mismatch_count,
        "result": search.trace,
    }


def cross_check(arguments: argparse.Namespace, search: Walk) -> tuple[int, int]:
    """Cross-check the search by running scenarios without merging equal states. Return how many ran, and how many ended
    in a state that the search missed.
    """
    rng = random.Random(arguments.seed)
    reached_states = {state.portrait for state in search.layer}
    partitions = two_way(len(search.council.keys))
    scenario_count = arguments.plain if search.depths[-1].complete and not search.failures else 0
    mismatch_count = 0
    for _ in range(scenario_count):
        cut_views = rng.sample(range(arguments.views), min(arguments.cuts, arguments.views))
        views: list[View] = [(rng.choice(partitions), Cut.WHOLE) for _ in range(arguments.views)]
        for index in cut_views:
            views[index] = (views[index][0], rng.choice(CUTS))
        outcome = run_plainly(council_of(arguments), views, heal=False)
        if outcome.violation is not None or outcome.portrait not in reached_states:
            mismatch_count += 1
            report(arguments, views, outcome.violation or "the search missed this scenario's final state")
    return scenario_count, mismatch_count


def sample_scenarios(arguments: argparse.Namespace) -> dict[str, object]:
    rng = random.Random(arguments.seed)
    council = council_of(arguments)
    outcomes: list[Ran] = []
    trace = hashlib.sha256()
    for _ in range(arguments.samples):
        views = draw(len(council.keys), arguments.views, arguments.ways, rng)
        outcome = run_plainly(council, views)
        outcomes.append(outcome)
        trace.update("\n".join(outcome.story).encode())
        if outcome.violation is not None:
            report(arguments, views, outcome.violation)
    return {
        "nodes": arguments.nodes,
        "twinned": arguments.twinned,
        "views": arguments.views,
        "ways": arguments.ways,
        "seed": arguments.seed,
        "scenarios": len(outcomes),
        "violations": sum(outcome.violation is not None for outcome in outcomes),
        "heights_decided": max(outcome.decided for outcome in outcomes),
        "states": len({outcome.portrait for outcome in outcomes}),
        "merged": 0,
        "complete": False,
        "healed_within_views": max(outcome.healed_views for outcome in outcomes),
        "equivocations_seen": council.equivocations,
        "result": trace.hexdigest(),
    }


def report(arguments: argparse.Namespace, views: list[View] | tuple[View, ...], violation: str) -> None:
    twinned = " ".join(str(index) for index in arguments.twinned)
    print(
        f"VIOLATION {violation}\n  replay: scripts/twins --nodes {arguments.nodes} --twinned {twinned} "
        f"--replay {write(views)}",
        file=sys.stderr,
    )


if __name__ == "__main__":
    sys.exit(main())
