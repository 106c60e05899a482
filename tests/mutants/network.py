"""Inject faults into the product, one at a time, and check that the network simulator finds each from a random seed."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final

from tests.mutants.catalogue import Mutant, by_hand, chosen, entries_in
from tests.mutants.ground import PROJECT, Ground, Run, Suite

LIST_NAME: Final = "network.toml"
SEARCH_CPU_S: Final = 600.0
STEPS: Final = 60
STORY_TIMEOUT_S: Final = 1_200.0
SLOWDOWN_MAX: Final = 10
"""A busy machine may take this many seconds to give the search one CPU second."""
STORY_NAME: Final = "mutant"
STORY_FILE: Final = f"tests/simulation/stories/{STORY_NAME}.json"


@dataclass(frozen=True, slots=True)
class NetworkMutant:
    """A fault, the invariant that it breaks, and the kind of story in which the simulator looks for it."""

    mutant: Mutant
    invariant: str
    groups: tuple[str, ...]
    steps: int
    needs_race: bool

    def options(self, seed: int) -> str:
        """Return the simulator's options for one seed's story."""
        groups = f" --only {' '.join(self.groups)}" if self.groups else ""
        return f"--seeds {seed} --steps {self.steps}{groups}"


@dataclass(slots=True)
class Search:
    """The result of the search for one mutant.

    Attributes:
        seed: The seed that found the mutant, or None. In that case, `problem` has the reason.
        cpu_s: The CPU time of the search, including the imports but not the replays that confirm the result.
        other_failures: The invariant that each story broke, if the mutant broke another one than it names.
        original_failures: The output of each story that also fails without the mutant.
    """

    seed: int | None = None
    cpu_s: float = 0.0
    problem: str = "no story broke the invariant"
    other_failures: dict[int, str] = field(default_factory=dict)
    original_failures: dict[str, str] = field(default_factory=dict)


def network_mutants(names: Sequence[str] = ()) -> list[NetworkMutant]:
    """Return the listed mutants whose names contain one of `names`, or all of them."""
    entries = {entry["name"]: entry for entry in entries_in(LIST_NAME)}
    return [
        NetworkMutant(
            mutant,
            entry["invariant"],
            tuple(entry.get("groups", ())),
            entry.get("steps", STEPS),
            entry.get("needs_race", False),
        )
        for mutant in chosen(by_hand(PROJECT, LIST_NAME), names)
        for entry in [entries[mutant.name]]
    ]


def without_overlaps(story: dict[str, Any]) -> dict[str, Any]:
    """Return a saved story in which each action begins after the previous one has ended."""
    steps = [
        {key: value for key, value in step.items() if key not in ("overlap", "begins_ms")}
        for saved_step in story["steps"]
        for step in _single_actions(saved_step)
    ]
    return story | {"steps": steps}


def _single_actions(step: dict[str, Any]) -> list[dict[str, Any]]:
    """Split the step in which two pharmacies dispense at once."""
    if step["action"] != "prescription.Race":
        return [step]
    dispense = step | {"action": "prescription.Dispense", "amount": 20}
    return [dispense | {"name": f"race-{pharmacy}", "pharmacy": pharmacy} for pharmacy in ("North", "South")]


@contextmanager
def _mutated(project_copy: Ground, mutant: Mutant) -> Iterator[None]:
    original_source = project_copy.read(mutant.file)
    project_copy.write(mutant.file, mutant.faulty)
    try:
        yield
    finally:
        project_copy.write(mutant.file, original_source)


def _simulate(project_copy: Ground, options: str, timeout_s: float = STORY_TIMEOUT_S) -> Run:
    return project_copy.run(
        Suite(options, ("simulate_network", *options.split(), "--shrink", "0", "--quiet")), timeout_s
    )


def _replay(project_copy: Ground, story: dict[str, Any]) -> Run:
    project_copy.write(STORY_FILE, json.dumps(story).encode())
    return _simulate(project_copy, f"--replay {STORY_FILE}")


def _children_cpu_s() -> float:
    times = os.times()
    return times.children_user + times.children_system


def search(project_copy: Ground, fault: NetworkMutant, seed: int, cpu_limit_s: float) -> Search:
    """Run consecutive seeds with a fault, until a story breaks its invariant and passes without the fault."""
    result = Search()
    while (remaining_s := cpu_limit_s - result.cpu_s) > 0:
        options = f"{fault.options(seed)} --until-failure {remaining_s} --save {STORY_NAME}"
        project_copy.write(STORY_FILE, b"")
        started_s = _children_cpu_s()
        with _mutated(project_copy, fault.mutant):
            run = _simulate(project_copy, options, remaining_s * SLOWDOWN_MAX + STORY_TIMEOUT_S)
        result.cpu_s += _children_cpu_s() - started_s
        if not (saved_story := project_copy.read(STORY_FILE)):
            if run.failed:
                result.problem = f"the simulator crashed or hung:\n{run.output}"
            break
        story = json.loads(saved_story)
        seed = story["seed"]
        if (original_run := _replay(project_copy, story)).failed:
            result.original_failures[fault.options(seed)] = f"{original_run.killer}\n{original_run.output}"
        elif story["broke"] != fault.invariant:
            result.other_failures[seed] = story["broke"]
        else:
            with _mutated(project_copy, fault.mutant):
                if fault.needs_race and _replay(project_copy, without_overlaps(story)).failed:
                    result.problem = f"the story of seed {seed} also fails without its overlaps"
                else:
                    result.seed = seed
            break
        seed += 1
    return result


def check(faults: Sequence[NetworkMutant], first_seed: int, cpu_limit_s: float) -> dict[str, Any]:
    """Search for each fault from the same seed, and return a report."""
    report: dict[str, Any] = {
        "first_seed": first_seed,
        "found": {},
        "missed": {},
        "fail_without_a_mutant": {},
    }
    with Ground() as project_copy:
        for fault in faults:
            result = search(project_copy, fault, first_seed, cpu_limit_s)
            entry: dict[str, Any] = {"cpu_seconds": round(result.cpu_s, 1)}
            if result.seed is None:
                entry["problem"] = result.problem
            else:
                entry |= {"seed": result.seed, "stories": result.seed - first_seed + 1}
                entry["command"] = f"scripts/simulate --network {fault.options(result.seed)}"
            if result.other_failures:
                entry["other_failures"] = result.other_failures
            report["missed" if result.seed is None else "found"][fault.mutant.name] = entry
            report["fail_without_a_mutant"] |= result.original_failures
            lines = [f"This story fails without a mutant: {options}" for options in result.original_failures]
            print(fault.mutant.name, json.dumps(entry), *lines, sep="\n    ", file=sys.stderr, flush=True)
    return report
