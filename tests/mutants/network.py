"""Put earlier faults of the product back, one at a time, and check that the network simulator finds each of them."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from tests.mutants.catalogue import Mutant, by_hand, chosen, entries_in
from tests.mutants.ground import PROJECT, Ground, Run, Suite, all_of

LIST_NAME: Final = "network.toml"
SEEDS_MAX: Final = 12
"""A new action changes the stories of its group, so the search continues with the seeds after the recorded one."""
STORY_TIMEOUT_S: Final = 1_200.0


@dataclass(frozen=True, slots=True)
class NetworkMutant:
    """A fault, the invariant that it breaks, and the generated story in which the simulator last found it."""

    mutant: Mutant
    invariant: str
    groups: tuple[str, ...]
    seed: int
    steps: int

    def story(self, seed: int) -> Suite:
        """Return the simulator's run of one seed."""
        options = f"--seeds {seed} --steps {self.steps} --only {' '.join(self.groups)}"
        return Suite(options, ("simulate_network", *options.split(), "--jobs", "1", "--shrink", "0"))


def network_mutants(names: Sequence[str] = ()) -> list[NetworkMutant]:
    """Return the listed mutants whose names contain one of `names`, or all of them."""
    entries = {entry["name"]: entry for entry in entries_in(LIST_NAME)}
    return [
        NetworkMutant(mutant, entry["invariant"], tuple(entry["groups"]), entry["seed"], entry["steps"])
        for mutant in chosen(by_hand(PROJECT, LIST_NAME), names)
        for entry in [entries[mutant.name]]
    ]


def search(project_copy: Ground, fault: NetworkMutant, seeds_max: int = SEEDS_MAX) -> tuple[Suite, Run]:
    """Run consecutive seeds with a fault until a story fails, and return the last story with its result."""
    original_source = project_copy.read(fault.mutant.file)
    project_copy.write(fault.mutant.file, fault.mutant.faulty)
    try:
        for story in map(fault.story, range(fault.seed, fault.seed + seeds_max)):
            if (run := project_copy.run(story, STORY_TIMEOUT_S)).failed:
                break
    finally:
        project_copy.write(fault.mutant.file, original_source)
    return story, run


def check(faults: Sequence[NetworkMutant], seeds_max: int = SEEDS_MAX) -> dict[str, Any]:
    """Search for each fault, then run each story that found one on the original code, and return a report."""
    found: dict[str, dict[str, Any]] = {}
    missed: dict[str, str] = {}
    stories: list[Suite] = []
    with Ground() as project_copy:
        for fault in faults:
            story, run = search(project_copy, fault, seeds_max)
            print(f"{fault.mutant.name}\n    {run.killer or 'SURVIVED'}", file=sys.stderr, flush=True)
            if run.killer.endswith(f": {fault.invariant}."):
                stories.append(story)
                found[fault.mutant.name] = {
                    "story": story.name,
                    "failure": run.killer,
                    "seconds": round(run.seconds),
                }
            else:
                missed[fault.mutant.name] = run.output if run.failed else f"{seeds_max} stories passed"
        original_runs = {story.name: project_copy.run(story, STORY_TIMEOUT_S) for story in all_of(stories)}
    failures = {name: run.output for name, run in original_runs.items() if run.failed}
    return {"found": found, "missed": missed, "fail_without_a_mutant": failures}
