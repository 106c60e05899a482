"""A short run of the simulator, and every schedule that once failed. Long runs: `scripts/simulate`."""

from __future__ import annotations

import itertools
import os
import subprocess
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.consensus.io import HoldBatches
from consilium.consensus.promise import Promise
from consilium.consensus.restart import Verdict, VoteLogState
from consilium.ledger.batch import VerifiedBatch
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import Overlay
from consilium.ledger.transaction import Operation
from consilium.node.consensus.executor import SeenWindow
from consilium.node.stores.promises import VoteLogWriter
from consilium.storage.chain import Tip
from scripts.tooling import command_line
from scripts.tooling.simulation.schedules import regressions
from tests.simulation.attackers import CAST, StaleSealer
from tests.simulation.checkers import Violated
from tests.simulation.faults import crash, crash_at_effect, delay
from tests.simulation.founding import contracts
from tests.simulation.host import Host, Packet
from tests.simulation.schedule import (
    FAULTS_MIN,
    HEIGHTS_MIN,
    KINDS_MIN,
    REAL_KEYS_EVERY,
    Outcome,
    Schedule,
    run_schedule,
)


def holds(outcome: Outcome) -> bool:
    """Whether a schedule held; says what happened where it did not."""
    assert outcome.violation is None, f"{outcome.command}\n" + "\n".join(outcome.story[-60:])
    return True


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.parametrize(("seed", "nodes"), regressions())
def test_schedules_that_once_failed_have_no_violation(seed: int, nodes: int) -> None:
    assert holds(run_schedule(seed, nodes))


@pytest.mark.parametrize("nodes", [1, 2, 3, 4, 5, 6, 7, 10])
@pytest.mark.parametrize("seed", [1_000_001, 1_000_002])
def test_new_schedules_inject_enough_faults_and_have_no_violation(seed: int, nodes: int) -> None:
    outcome = run_schedule(seed, nodes)
    assert holds(outcome)
    assert outcome.heights_under_faults >= HEIGHTS_MIN
    assert sum(outcome.faults.values()) >= FAULTS_MIN
    assert len(outcome.faults) >= KINDS_MIN


def test_a_schedule_with_real_signatures_has_no_violation() -> None:
    outcome = run_schedule(REAL_KEYS_EVERY, 4)
    assert holds(outcome)
    assert outcome.executed_again > 1


OBSERVED = 11003530
"""With six validators: one is removed, and then two follow without a vote."""


def test_a_schedule_does_not_depend_on_how_fast_the_machine_is(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = run_schedule(OBSERVED, 6).trace
    jumping = itertools.accumulate(itertools.cycle((0.001, 0.7, 0.03, 5.0, 0.2)))
    for clock in ("time", "monotonic", "perf_counter", "process_time"):
        monkeypatch.setattr(time, clock, lambda: next(jumping))
    found = run_schedule(OBSERVED, 6).trace
    monkeypatch.undo()
    assert found == expected


@pytest.mark.extended
@pytest.mark.integration
def test_a_schedule_is_the_same_in_another_process_with_another_hash_seed() -> None:
    places = ["6 4", "5 7", f"{OBSERVED} 6"]
    traces = subprocess.run(
        [*command_line("simulation.schedules"), "--traces"],
        env={**os.environ, "PYTHONHASHSEED": "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"},
        input="\n".join(places[::-1]),
        capture_output=True,
        text=True,
        timeout=100,
        check=True,
    ).stdout.split()
    here = [run_schedule(6, 4).trace, run_schedule(5, 7).trace, run_schedule(OBSERVED, 6).trace]
    assert traces[::-1] == here


def test_a_network_starts_from_genesis_despite_a_byzantine_node() -> None:
    schedule = Schedule(291, 4)
    assert schedule.fresh
    assert schedule.liars == 1
    outcome = schedule.run()
    assert holds(outcome)
    assert not outcome.stalled_at_founding


def test_a_network_that_stalls_at_genesis_must_stay_safe(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of a founding with more than f that lie or are silent no progress is demanded, and nothing else is given up."""
    monkeypatch.setattr("tests.simulation.schedule.FOUNDED_MS_MAX", 100)  # nobody speaks as early as that
    outcome = run_schedule(291, 4)
    assert holds(outcome)
    assert outcome.stalled_at_founding
    assert outcome.attackers
    schedule = Schedule(291, 4, hosts=Forgetful)
    violation = schedule.run().violation
    assert violation is not None
    assert violation.startswith("durable")


@pytest.mark.integration
def test_an_honest_node_that_is_silent_at_genesis_is_a_progress_violation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    schedule = Schedule(291, 4)
    schedule.liars = 0
    one = schedule.cluster.honest[0]
    monkeypatch.setattr(type(one), "speaks", property(lambda host: host is not one))
    violation = schedule.run().violation
    assert violation is not None
    assert violation.startswith("progress: the network is founded")


def voter(memory: VoteLogState | None) -> Any:
    """A host, as far as a checker of its votes looks at it."""
    verdict = None if memory is None else Verdict(memory, 3, 2)
    return SimpleNamespace(index=2, restart=SimpleNamespace(verdict=verdict))


def test_equivocation_after_an_undetected_restore_is_counted_and_tolerated() -> None:
    """docs/internals/consensus.md, "Restart": what it said before its disk was set back it may contradict; it is
    one of the f."""
    schedule = Schedule(1, 4)
    checkers, host = schedule.cluster.checkers, voter(VoteLogState.INTACT)
    schedule.world.run_until(100, lambda: False)
    checkers.on_restored(host)
    checkers._contradicts(host, 99, "two commits at 3/0")
    assert checkers.older_copies == 1


@pytest.mark.parametrize(
    ("memory", "restored", "said_ms"),
    [
        (VoteLogState.INTACT, False, 99),
        (VoteLogState.INTACT, True, 101),
        (VoteLogState.STALE, True, 99),
        (VoteLogState.LOST, True, 99),
        (None, True, 99),
    ],
    ids=["never restored", "said since", "found out", "knows that it forgot", "does not know yet"],
)
def test_any_other_equivocation_is_a_violation(
    memory: VoteLogState | None, restored: bool, said_ms: int
) -> None:
    schedule = Schedule(1, 4)
    checkers, host = schedule.cluster.checkers, voter(memory)
    schedule.world.run_until(100, lambda: False)
    if restored:
        checkers.on_restored(host)
    with pytest.raises(Violated, match="contradiction"):
        checkers._contradicts(host, said_ms, "two commits at 3/0")
    assert checkers.older_copies == 0


@pytest.mark.parametrize(
    ("seed", "nodes", "attackers"),
    [
        (77, 5, {"HeavyProposer"}),
        (20098, 7, {"Forger", "TimeLiar"}),
        (1795284392166, 10, {"StaleSealer", "HeavyProposer"}),
        (20_000_005, 4, {"StaleJustifier"}),
    ],
)
def test_a_recorded_seed_keeps_its_attackers(seed: int, nodes: int, attackers: set[str]) -> None:
    assert set(Schedule(seed, nodes).outcome.attackers) == attackers


def test_different_seeds_are_different_schedules() -> None:
    assert run_schedule(1, 4).trace != run_schedule(2, 4).trace


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.parametrize("attacker", CAST)
def test_every_attacker_type_acts_and_causes_no_violation(
    attacker: type[Host], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever is drawn to lie lies, and the honest hold against it."""
    monkeypatch.setattr("tests.simulation.schedule.CAST", (attacker,))
    acts = 0
    for seed in range(40):
        outcome = run_schedule(seed, 4)
        assert holds(outcome)
        acts += outcome.acts[attacker.__name__]
        if acts:
            break
    assert acts > 0


# Doubting it: faults that are planted into honest hosts, and must be found -------------------------------------------


SCHEDULES = range(200)


def first_violation(broken: type[Host], shown_by: int = 0) -> str | None:
    """What is found first. Faults that few schedules show are looked for where they showed before, then in all."""
    for seed in (shown_by, *SCHEDULES):
        violation = Schedule(seed, 4, hosts=broken).run().violation
        if violation is not None:
            return violation
    return None


class _Forgetting(VoteLogWriter):
    def keep(self, promise: Promise, batches: Callable[[bytes], VerifiedBatch | None]) -> None:
        """Nothing."""


class Forgetful(Host):
    """Honest, but its disk keeps no promise."""

    def new_keeper(self) -> VoteLogWriter:
        return _Forgetting(self.disk.promises)


class Hasty(Host):
    """Honest, but votes as soon as it starts: it asks nobody what it said before."""

    speaks = True

    def _boot(self) -> None:
        super()._boot()

        async def nothing() -> None:
            """Asks nobody."""

        self.restart._run_check = nothing  # type: ignore[method-assign]
        self.inbox.vote_from(0)


class Credulous(Host):
    """Honest, but says that it holds what it does not."""

    def _boot(self) -> None:
        super()._boot()
        held = self.driver._batches_held

        def start(wanted: HoldBatches) -> None:
            held(wanted.block.hash)

        self.driver._batch_fetcher.start = start  # type: ignore[method-assign]


class _Moody:
    """The contracts, but for a host whose execution depends on more than the block."""

    def __init__(self, host: Host) -> None:
        self._host = host

    def __getattr__(self, name: str) -> object:
        return getattr(contracts(), name)

    def run(self, said: Operation, context: OperationContext) -> bytes:
        if self._host.index == 0:
            context.state.put(b"z" * 33, bytes(32))
        return contracts().run(said, context)


class Deviating(Host):
    """Honest, but host 0 writes another state."""

    def _boot(self) -> None:
        super()._boot()
        self.executor._contracts = _Moody(self)  # type: ignore[assignment]


class Repeating(Host):
    """Honest, but forgets at each start which transactions are in blocks already."""

    def _boot(self) -> None:
        super()._boot()
        self.executor.seen = SeenWindow()


class Deaf(Host):
    """Honest, but hears nothing."""

    async def receive(self, source: int, packet: Packet) -> None:
        return


class AskingOnce(Host):
    """Honest, but asks for the batches of a proposal once, and then waits."""

    def _boot(self) -> None:
        super()._boot()
        fetcher = self.driver._batch_fetcher
        ask = fetcher._request_missing

        def once() -> None:
            ask()
            if fetcher._retry is not None:
                fetcher._retry.cancel()

        fetcher._request_missing = once  # type: ignore[method-assign]


class Unsynced(Host):
    """Honest, but commits without a sync."""

    def _boot(self) -> None:
        super()._boot()
        store = self.executor.store
        commit = store.commit

        def unsynced(block: Any, certificate: Any, raws: Any, outcome: Any, update: Any, sync: bool) -> Tip:
            return commit(block, certificate, raws, outcome, update, False)

        store.commit = unsynced  # type: ignore[method-assign, assignment]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("broken", "found", "shown_by"),
    [
        (AskingOnce, "asking", 30),
        (Unsynced, "durable", 0),
        (Forgetful, "durable", 0),
        (Credulous, "invariant", 0),
        (Deviating, ("state", "invariant", "execution"), 0),
        (Deaf, "progress", 0),
        (Hasty, ("contradiction", "evidence"), 64),
    ],
)
def test_a_planted_fault_is_found(broken: type[Host], found: str | tuple[str, ...], shown_by: int) -> None:
    """A simulator that finds nothing is to be doubted."""
    violation = first_violation(broken, shown_by)
    assert violation is not None
    assert violation.startswith(found), violation


def test_a_host_that_forgets_committed_transactions_on_restart_is_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It takes a crash, and then a transaction that comes again: here all are, and hosts crash all the time."""
    monkeypatch.setattr("tests.simulation.schedule.AGAIN_IN", 1)
    monkeypatch.setattr("tests.simulation.schedule.KINDS", (crash, crash_at_effect, delay))
    violation = first_violation(Repeating, 120)
    assert violation is not None
    assert violation.startswith(("state", "invariant", "validity", "execution")), violation


@pytest.mark.integration
@pytest.mark.parametrize(
    ("place", "fault"),
    [
        ("consilium.ledger.state.Overlay.drop", lambda overlay: None),
        ("consilium.ledger.execution.check_time", lambda transaction, time_ms: None),
    ],
    ids=["what is refused leaves traces", "what is expired is executed"],
)
def test_the_model_detects_a_fault_that_all_hosts_share(
    place: str, fault: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Comparing hosts cannot find it: the model does."""
    monkeypatch.setattr(place, fault)
    monkeypatch.setattr(
        "consilium.ledger.execution.block_overlay", Overlay
    )  # The native overlay has no fault.
    monkeypatch.setattr("tests.simulation.schedule.CAST", (StaleSealer,))
    violation = first_violation(Host)
    assert violation is not None
    assert violation.startswith("execution"), violation


def test_a_fork_is_found() -> None:
    schedule = Schedule(3, 4)
    checkers = schedule.cluster.checkers
    checkers.agreed[1] = bytes(32)
    violation = schedule.run().violation
    assert violation is not None
    assert violation.startswith("agreement")
    with pytest.raises(Violated):
        checkers.fail("anything", "at all")


def test_the_final_check_detects_a_lost_transaction() -> None:
    schedule = Schedule(4, 4)
    assert holds(schedule.run())
    host, checkers = schedule.cluster.honest[0], schedule.cluster.checkers
    schedule.world.failure = None
    checkers.nothing_lost(host)
    checkers.executed[bytes(32)] = 1
    with pytest.raises(Violated, match="loss"):
        checkers.nothing_lost(host)
