"""The crash cycles. Each stops a node, may damage its disk, restarts it and checks the invariants.

A cycle takes down one of the four nodes (the `power` cycle takes down all) while clients keep working. It ends when the
restarted node reaches the height that the others had at its restart. The chain therefore never stops for long, and a
cycle takes about as long as a node's start-up.
"""

from __future__ import annotations

import asyncio
import random
import re
import shutil
import sys
import time
from pathlib import Path
from typing import Final

from consilium.ledger.errors import Refused
from consilium.node.stores.disk import (
    CHAIN_FOLDER,
    PROMISE_FOLDER,
    VAULT_FOLDER,
    renew_stores,
)
from scripts.tooling.crash import damage, system_faults
from scripts.tooling.crash.fleet import Fleet
from scripts.tooling.crash.load import Load
from scripts.tooling.crash.report import Report
from scripts.tooling.crash.strike import EFFECTS, LATE_TEXT, Action, Strike
from scripts.tooling.crash.wiretap import Wiretap

KINDS: Final = {
    "kill": 30,
    "strike": 40,
    "early": 8,
    "power": 2,
    "tail": 8,
    "flip-chain": 5,
    "flip-vault": 1,
    "flip-promise": 1,
    "no-space": 3,
    "no-sync": 4,
}
"""The kinds of crash cycles, with their weights in the random choice."""
HEAD_TIMEOUT_S: Final = 300.0
STRIKE_TIMEOUT_S: Final = 15.0
HALT_TIMEOUT_S: Final = 20.0
STRIKE_NTH_MAX: Final = 12
EARLY_NTH_MAX: Final = 40
RUN_MIN_S, RUN_MAX_S = 0.05, 0.8
RUNNER_SHARE: Final = 0.8
RESYNC_SHARE: Final = 0.15
SIGKILLED: Final = -9
STATUS_REFUSED: Final = 1
STATUS_BROKEN: Final = 4
FAULT_CODES: Final = {"no-space": ("store.full",), "no-sync": ("store.io_error",)}
"""The error code with which a node must halt after each injected disk fault."""
DAMAGE_CODES: Final = ("store.corrupt", "promise.corrupt")


def stopped_with(log: str, codes: tuple[str, ...], folder: Path) -> bool:
    """Return whether the error that stopped a node has one of these codes and names a path in `folder`."""
    errors = re.findall(r"^(?:halted|refused): ([\w.]+): (.*)$", log, re.MULTILINE)
    return any(code in codes and str(folder) in detail for code, detail in errors)


class Matrix:
    """Runs crash cycles on a fleet under load, and records the outcomes in a report."""

    def __init__(
        self, fleet: Fleet, load: Load, tap: Wiretap, report: Report, seed: int, kinds: list[str]
    ) -> None:
        self._fleet = fleet
        self._load = load
        self._tap = tap
        self.report = report
        self._rng = random.Random(seed)
        # Other draws depend on timing and file sizes. A separate generator keeps a seed's cycles the same in each run.
        self._schedule_rng = random.Random(seed)
        self._kinds = [
            kind for kind in kinds if system_faults.available or kind not in ("no-space", "no-sync")
        ]
        self._remaining_faults: list[tuple[str, Action]] = []

    async def cycle(self) -> None:
        """Run one crash and restart cycle. Raise an exception only if the run cannot continue."""
        self._load.raise_if_failed()
        kind = self._schedule_rng.choices(self._kinds, [KINDS[kind] for kind in self._kinds])[0]
        victim = self._schedule_rng.randrange(self._fleet.cluster.size)
        if kind in ("strike", "no-space", "no-sync") and not self._fleet.has_fault_injection(victim):
            kind = "kill"
        self.report.cycles += 1
        self.report.count(self.report.by_kind, kind)
        match kind:
            case "kill":
                await self._kill(victim)
            case "strike":
                await self._kill_at_disk_operation(victim)
            case "early":
                await self._kill_during_catch_up(victim)
            case "power":
                await self._power()
                return
            case "tail":
                await self._kill(victim)
                damage.cut_tail(self._store(victim, CHAIN_FOLDER), self._rng)
            case "no-space" | "no-sync":
                await self._disk_fails(victim, kind)
            case _:
                await self._flip(victim, kind)
        await self._restart(victim)

    # --- ways to go down --------------------------------------------------------------------------------------------

    async def _kill(self, victim_index: int) -> None:
        await asyncio.sleep(self._rng.uniform(RUN_MIN_S, RUN_MAX_S))
        await self._fleet.kill(victim_index)
        self.report.kills += 1

    async def _kill_at_disk_operation(self, victim_index: int) -> None:
        """Make the node kill itself just before or after a disk operation, cycling through all such combinations."""
        if not self._remaining_faults:
            self._remaining_faults = [
                (disk_operation, action)
                for disk_operation in EFFECTS
                for action in ("kill-before", "kill-after")
            ]
            self._rng.shuffle(self._remaining_faults)
        disk_operation, action = self._remaining_faults.pop()
        nth = self._rng.randint(1, STRIKE_NTH_MAX if disk_operation.startswith(("chain", "promise")) else 2)
        await self._fleet.arm(victim_index, Strike(disk_operation, nth, action))
        await self._await_strike(victim_index, disk_operation, f"{action} {disk_operation}")

    async def _kill_during_catch_up(self, victim_index: int) -> None:
        """Kill the node, restart it, and kill it again while it catches up."""
        await self._kill(victim_index)
        nth = self._rng.randint(1, EARLY_NTH_MAX)
        action: Action = self._rng.choice(("kill-before", "kill-after"))
        self._fleet.launch(victim_index, Strike("any", nth, action))
        await self._await_strike(victim_index, "any", f"{action} while catching up")

    async def _provoke_exit(self, victim_index: int, disk_operation: str, timeout_s: float) -> int | None:
        """Cause the operation with the armed fault. Return the node's exit status, or None if it keeps running."""
        async with asyncio.TaskGroup() as group:
            writes = group.create_task(self._load.provoke(victim_index, disk_operation))
            status = await self._fleet.wait_death(victim_index, timeout_s)
            writes.cancel()
        return status

    async def _await_strike(self, victim_index: int, disk_operation: str, fault_name: str) -> None:
        status = await self._provoke_exit(victim_index, disk_operation, STRIKE_TIMEOUT_S)
        if status is None:
            await self._fleet.kill(
                victim_index
            )  # the fault did not trigger in time, so this is an ordinary kill
        else:
            self.report.count(self.report.strikes, fault_name)
            if status != SIGKILLED:
                self._report_violation(victim_index, f"status {status} instead of a kill ({fault_name})")
        self.report.kills += 1

    async def _power(self) -> None:
        """Kill all nodes, as in a power cut."""
        await asyncio.sleep(self._rng.uniform(RUN_MIN_S, RUN_MAX_S))
        nodes = list(range(self._fleet.cluster.size))
        await asyncio.gather(*(self._fleet.kill(index) for index in nodes))
        self.report.kills += len(nodes)
        for index in nodes:
            self._fleet.launch(index)
        started_s = time.monotonic()
        await asyncio.gather(*(self._fleet.wait_healthy(index) for index in nodes))
        head_height = await self._fleet.head()
        for index in nodes:
            await self._wait_for_head(index, head_height, started_s)

    async def _disk_fails(self, victim_index: int, cycle_kind: str) -> None:
        """Make the node's syncs or writes start to fail. Check that it halts, names the cause and writes no more."""
        disk_operation = self._rng.choice(EFFECTS[:4])
        action: Action = "no-space" if cycle_kind == "no-space" else "no-sync"
        log_offset = self._fleet.log_size(victim_index)
        await self._fleet.arm(victim_index, Strike(disk_operation, self._rng.randint(1, 3), action))
        status = await self._provoke_exit(victim_index, disk_operation, HALT_TIMEOUT_S)
        if status is None:
            await self._fleet.kill(victim_index)
            if LATE_TEXT in self._fleet.log_since(victim_index, log_offset):
                self._report_violation(victim_index, f"went on after {action} at {disk_operation}")
            return
        self.report.count(self.report.strikes, f"{action} {disk_operation}")
        log = self._fleet.log_since(victim_index, log_offset)
        codes = FAULT_CODES[cycle_kind]
        if status != STATUS_BROKEN or not stopped_with(log, codes, self._fleet.folder(victim_index)):
            self._report_violation(
                victim_index,
                f"expected {codes[0]} after {action} at {disk_operation}, but got status {status}: {log[-500:]}",
            )
        if LATE_TEXT in log:
            self._report_violation(victim_index, f"wrote to its disk after {action} at {disk_operation}")

    # --- damage -----------------------------------------------------------------------------------------------------

    async def _flip(self, victim_index: int, cycle_kind: str) -> None:
        """Flip a bit in a stopped node's store, and restart the node.

        The node must refuse to start, halt when it reads the damage, or never read it.
        """
        await self._kill(victim_index)
        store_name = {"flip-chain": CHAIN_FOLDER, "flip-vault": VAULT_FOLDER, "flip-promise": PROMISE_FOLDER}[
            cycle_kind
        ]
        store = self._store(victim_index, store_name)
        backup = damage.copy_folder(store, store.with_name("copy-" + store_name))
        target = self._choose_file_to_damage(store, cycle_kind)
        flipped_bit = damage.flip_bit(target, self._rng)
        log_offset, vote_count = self._fleet.log_size(victim_index), self._votes_of(victim_index)
        self._fleet.launch(victim_index)
        try:
            await self._fleet.wait_healthy(victim_index)
            await self._fleet.cluster.wait_height(await self._fleet.head(), [victim_index], HALT_TIMEOUT_S)
        except Refused, TimeoutError:
            status = await self._fleet.wait_death(victim_index, HALT_TIMEOUT_S)
            await self._check_detection(
                victim_index, cycle_kind, f"{flipped_bit}: status {status}", status, log_offset, vote_count
            )
            if cycle_kind == "flip-chain" and self._rng.random() < RESYNC_SHARE:
                await asyncio.to_thread(renew_stores, self._fleet.cluster.nodes[victim_index].config())
                self.report.resynced += 1
                shutil.rmtree(backup)
            else:
                damage.restore_folder(backup, store)
            return
        await self._fleet.stop(victim_index)
        shutil.rmtree(backup)
        latent_error = (
            await asyncio.to_thread(damage.is_damaged, store) if cycle_kind != "flip-promise" else None
        )
        self.report.count(
            self.report.corruption,
            f"{cycle_kind}: {'not read, found by a full check' if latent_error else 'harmless'}",
        )
        if latent_error and cycle_kind == "flip-chain":
            await asyncio.to_thread(renew_stores, self._fleet.cluster.nodes[victim_index].config())
            self.report.resynced += 1
        elif latent_error:
            flipped_bit.flip()  # No other node has these envelopes.
            if damage.is_damaged(store) is not None:
                self._report_violation(victim_index, f"the vault stays damaged without {flipped_bit}")

    async def _check_detection(
        self,
        victim_index: int,
        cycle_kind: str,
        description: str,
        status: int | None,
        log_offset: int,
        vote_count: int,
    ) -> None:
        log = self._fleet.log_since(victim_index, log_offset)
        if status is None:
            await self._fleet.kill(victim_index)
            self._report_violation(
                victim_index, f"{description}: the node neither became healthy nor exited: {log[-500:]}"
            )
        elif status not in (STATUS_REFUSED, STATUS_BROKEN) or not stopped_with(
            log, DAMAGE_CODES, self._fleet.folder(victim_index)
        ):
            self._report_violation(victim_index, f"{description}, and the damage is not named: {log[-500:]}")
        elif status == STATUS_REFUSED and self._votes_of(victim_index) != vote_count:
            self._report_violation(victim_index, f"{description}: voted on a store that it refused")
        else:
            outcome = "refused at the start" if status == STATUS_REFUSED else "halted when read"
            self.report.count(self.report.corruption, f"{cycle_kind}: {outcome}")

    def _choose_file_to_damage(self, store: Path, cycle_kind: str) -> Path:
        if cycle_kind == "flip-promise":
            return store / "votes"
        log = damage.newest_log(store)
        files = damage.table_files(store) + sorted(store.glob("MANIFEST-*"))
        if log is not None and self._rng.random() < 0.5:
            return log
        return self._rng.choice(files)

    # --- coming back ------------------------------------------------------------------------------------------------

    async def _restart(self, victim_index: int) -> None:
        started_s = time.monotonic()
        try:
            if self._rng.random() < RUNNER_SHARE:
                self._fleet.launch(victim_index)
                await self._fleet.wait_healthy(victim_index)
            else:
                await self._fleet.start_product(victim_index)
        except (Refused, TimeoutError) as error:
            self.report.restarts += 1
            self._report_violation(victim_index, f"did not come back: {error}")
            raise
        await self._wait_for_head(victim_index, await self._fleet.head(), started_s)

    async def _wait_for_head(self, victim_index: int, head_height: int, started_s: float) -> None:
        self.report.restarts += 1
        try:
            await self._fleet.cluster.wait_height(head_height, [victim_index], HEAD_TIMEOUT_S)
        except TimeoutError as error:
            self._report_violation(victim_index, f"did not reach the head: {error}")
            raise
        self.report.restarts_at_head += 1
        self.report.catch_up_s.append(time.monotonic() - started_s)

    def _store(self, index: int, name: str) -> Path:
        return self._fleet.cluster.nodes[index].config().data_dir / name

    def _votes_of(self, index: int) -> int:
        key = self._fleet.cluster.nodes[index].card().node_key
        return self._tap.ballots.votes_by_sender.get(bytes(key), 0)

    def _report_violation(self, victim_index: int, description: str) -> None:
        self.report.violated(f"cycle {self.report.cycles}, node-{victim_index}: {description}")
        print(self.report.violations[-1], file=sys.stderr, flush=True)
