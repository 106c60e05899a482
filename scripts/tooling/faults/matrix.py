"""Run the fault cases on a cluster of four, in which the last node has the faults.

A case passes if the message names the fault, its advice loses no data, the other nodes keep committing, and the
repaired node votes again and has everything that was acknowledged.
"""

from __future__ import annotations

import asyncio
import re
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from consilium.config.simulated_clock import clock_environment
from consilium.ledger.errors import Refused
from consilium.testkit.cluster import folder as clusters, processes
from consilium.testkit.cluster.processes import Child
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.faults import struck_node
from scripts.tooling.faults.faults import Fault, FaultTarget, Repair

VICTIM: Final = 3
END_TIMEOUT_S: Final = 60.0
SURVIVAL_S: Final = 3.0
REPORT_TIMEOUT_S: Final = 90.0
START_TIMEOUT_S: Final = 60.0
DESTRUCTIVE_ADVICE: Final = re.compile(
    r"store\.corrupt|resync|empty store|begin.{0,20}anew|rm -r", re.IGNORECASE
)
"""Matches advice that would make an institution lose its data."""
_ERROR_LINE: Final = re.compile(r"^error: ([a-z_]+\.[a-z_]+): (.*)$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Row:
    """One case's result. `reads` is the error code, `says` the message, `advice` the remedy, and `failed` why the
    case failed.
    """

    fault: str
    when: str
    reads: str
    says: str
    advice: str
    commits: int
    """The number of commits that the other three nodes made during the fault."""
    back_s: float
    """The seconds from the restart until the node is healthy and has every acknowledged transaction."""
    failed: str

    def as_json(self) -> dict[str, Any]:
        """Return the result for `--json`."""
        return asdict(self)


class Matrix:
    """A context manager that runs the cases and owns the faulty node."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._node = cluster.nodes[VICTIM]
        self._child: Child | None = None
        self._acknowledged: list[bytes] = []

    async def __aenter__(self) -> Matrix:
        await self._cluster.stop_node(VICTIM)
        await self._start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._stop()

    async def run(self, fault: Fault, phase: str) -> Row:
        """Inject one fault into a running or starting node, record the error, repair the fault, and check that the
        node recovers.
        """
        offset = self._log_size()
        failure = ""
        if phase == "running":
            await self._commit(VICTIM)
            inject = fault.running
        else:
            await self._stop()
            inject = fault.starting
        if inject is None:
            raise ValueError(f"the fault {fault.name} cannot be injected while the node is {phase}")
        repair = await asyncio.to_thread(inject, FaultTarget(self._node.path, self._child))
        if phase == "starting":
            self._launch(fault.program)
        if fault.goes_on:
            return await self._check_survival(fault, phase, repair)
        commits, has_exited = await self._commit_until_exit(fault, phase)
        log_text = self._log_since(offset)
        match = _ERROR_LINE.search(log_text)
        error_code, error_message = (match[1], match[2]) if match else ("", "")
        advice = log_text.rpartition("what to do: ")[2].strip() if match else ""
        if not has_exited and not (fault.may_go_on and phase == "running"):
            failure = "the node neither exited nor reported the fault"
        elif has_exited and error_code != fault.code:
            failure = f"expected {fault.code or 'no message'}"
        elif DESTRUCTIVE_ADVICE.search(advice):
            failure = "the advice costs the institution its data"
        await self._stop()
        await asyncio.to_thread(repair)
        started_s = time.monotonic()
        try:
            await self._start()
            await self._check_acknowledged()
        except (Refused, TimeoutError) as error:
            failure = failure or f"not back: {error}"
        recovery_s = time.monotonic() - started_s
        return Row(
            fault.name, phase, error_code, error_message, advice, commits, round(recovery_s, 1), failure
        )

    async def _check_survival(self, fault: Fault, phase: str, repair: Repair) -> Row:
        """Check that the node keeps committing until its status reports the fault, then repair the fault."""
        commits, problem_text, failure = 0, "", ""
        try:
            async with asyncio.timeout(REPORT_TIMEOUT_S):
                await self._wait_healthy()
                while not problem_text:
                    await self._commit(VICTIM)
                    commits += 1
                    status = await self._cluster.clients[VICTIM].status()
                    problem_text = status["vault"].get("problem", "") or status["clock"]["note"]
        except (Refused, TimeoutError) as error:
            failure = f"it stopped committing, or did not report the fault: {error}"
        await self._stop()
        await asyncio.to_thread(repair)
        started_s = time.monotonic()
        await self._start()
        await self._check_acknowledged()
        return Row(
            fault.name,
            phase,
            "status",
            problem_text,
            "",
            commits,
            round(time.monotonic() - started_s, 1),
            failure,
        )

    async def _commit_until_exit(self, fault: Fault, phase: str) -> tuple[int, bool]:
        """Commit through the other nodes until the faulty node has exited, and once more after that.

        Return the number of commits, and whether the node exited before the time limit.
        """
        started_s, commits = time.monotonic(), 0
        limit_s = SURVIVAL_S if fault.may_go_on and phase == "running" else END_TIMEOUT_S
        while True:
            has_exited = self._child is None or self._child.process.poll() is not None
            await self._commit(commits % VICTIM)
            commits += 1
            if has_exited or time.monotonic() - started_s > limit_s:
                return commits, has_exited

    async def _commit(self, index: int) -> None:
        self._acknowledged.append((await self._cluster.commit(index)).id)

    async def _check_acknowledged(self) -> None:
        await self._cluster.wait_height(await self._cluster.height(0), [VICTIM])
        for transaction_id in self._acknowledged:
            await self._cluster.clients[VICTIM].transaction(transaction_id)
        await self._commit(VICTIM)

    def _launch(self, fault_name: str = "none") -> None:
        config = self._node.config()
        clusters.forget_ports(config)
        self._child = processes.start_node(
            self._node.path,
            owned=True,
            program=(sys.executable, "-P", str(Path(struck_node.__file__)), fault_name),
            environment=clock_environment(self._cluster.folder, config),
        )

    async def _start(self) -> None:
        self._launch()
        await self._wait_healthy()

    async def _wait_healthy(self) -> None:
        if self._child is not None:
            async with asyncio.timeout(START_TIMEOUT_S):
                await clusters.wait_healthy(self._node, self._child.mark)

    async def _stop(self) -> None:
        child, self._child = self._child, None
        if child is not None:
            await asyncio.to_thread(child.mark.end, END_TIMEOUT_S)
            await asyncio.to_thread(child.wait, END_TIMEOUT_S)
            processes.forget(self._node.path)

    def _log_size(self) -> int:
        return (self._node.path / processes.LOG_FILE).stat().st_size

    def _log_since(self, offset: int) -> str:
        with (self._node.path / processes.LOG_FILE).open("rb") as file:
            file.seek(offset)
            return file.read().decode("utf-8", "replace")
