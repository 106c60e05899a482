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
from scripts.fault_matrix import struck_node
from scripts.fault_matrix.faults import Fault, FaultTarget, Mend

VICTIM: Final = 3
END_TIMEOUT_S: Final = 60.0
GOES_ON_S: Final = 3.0
SAYS_TIMEOUT_S: Final = 90.0
START_TIMEOUT_S: Final = 60.0
COSTLY: Final = re.compile(r"store\.corrupt|resync|empty store|begin.{0,20}anew|rm -r", re.IGNORECASE)
"""Advice that costs an institution what it has."""
_SAID: Final = re.compile(r"^error: ([a-z_]+\.[a-z_]+): (.*)$", re.MULTILINE)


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
    """Made by the other three meanwhile."""
    back_s: float
    """From the new start until the node is healthy and has all that was acknowledged."""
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

    async def run(self, fault: Fault, when: str) -> Row:
        """Inject one fault into a running or starting node, record the error, repair the fault, and check that the
        node recovers.
        """
        offset = self._log_size()
        failed = ""
        if when == "running":
            await self._commit(VICTIM)
            bring = fault.running
        else:
            await self._stop()
            bring = fault.starting
        if bring is None:
            raise ValueError(f"the fault {fault.name} cannot be injected while the node is {when}")
        mend = await asyncio.to_thread(bring, FaultTarget(self._node.path, self._child))
        if when == "starting":
            self._launch(fault.program)
        if fault.goes_on:
            return await self._goes_on(fault, when, mend)
        commits, ended = await self._others_commit(fault, when)
        said = self._log_since(offset)
        found = _SAID.search(said)
        reads, says = (found[1], found[2]) if found else ("", "")
        advice = said.rpartition("what to do: ")[2].strip() if found else ""
        if not ended and not (fault.may_go_on and when == "running"):
            failed = "the node neither ended nor said why"
        elif ended and reads != fault.code:
            failed = f"expected {fault.code or 'no message'}"
        elif COSTLY.search(advice):
            failed = "the advice costs the institution its data"
        await self._stop()
        await asyncio.to_thread(mend)
        began_s = time.monotonic()
        try:
            await self._start()
            await self._has_everything()
        except (Refused, TimeoutError) as error:
            failed = failed or f"not back: {error}"
        took_s = time.monotonic() - began_s
        return Row(fault.name, when, reads, says, advice, commits, round(took_s, 1), failed)

    async def _goes_on(self, fault: Fault, when: str, mend: Mend) -> Row:
        """Check that the node keeps committing until its status reports the fault, then repair the fault."""
        commits, says, failed = 0, "", ""
        try:
            async with asyncio.timeout(SAYS_TIMEOUT_S):
                await self._healthy()
                while not says:
                    await self._commit(VICTIM)
                    commits += 1
                    status = await self._cluster.clients[VICTIM].status()
                    says = status["vault"].get("problem", "") or status["clock"]["note"]
        except (Refused, TimeoutError) as error:
            failed = f"it stopped committing, or did not report the fault: {error}"
        await self._stop()
        await asyncio.to_thread(mend)
        began_s = time.monotonic()
        await self._start()
        await self._has_everything()
        return Row(
            fault.name, when, "status", says, "", commits, round(time.monotonic() - began_s, 1), failed
        )

    async def _others_commit(self, fault: Fault, when: str) -> tuple[int, bool]:
        """Commit by way of the others until the node has ended, at least once after that. Says whether it did."""
        began_s, commits = time.monotonic(), 0
        limit_s = GOES_ON_S if fault.may_go_on and when == "running" else END_TIMEOUT_S
        while True:
            ended = self._child is None or self._child.process.poll() is not None
            await self._commit(commits % VICTIM)
            commits += 1
            if ended or time.monotonic() - began_s > limit_s:
                return commits, ended

    async def _commit(self, index: int) -> None:
        self._acknowledged.append((await self._cluster.commit(index)).id)

    async def _has_everything(self) -> None:
        await self._cluster.wait_height(await self._cluster.height(0), [VICTIM])
        for identifier in self._acknowledged:
            await self._cluster.clients[VICTIM].transaction(identifier)
        await self._commit(VICTIM)

    def _launch(self, fault: str = "none") -> None:
        config = self._node.config()
        clusters.forget_ports(config)
        self._child = processes.start_node(
            self._node.path,
            owned=True,
            program=(sys.executable, "-P", str(Path(struck_node.__file__)), fault),
            environment=clock_environment(self._cluster.folder, config),
        )

    async def _start(self) -> None:
        self._launch()
        await self._healthy()

    async def _healthy(self) -> None:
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
