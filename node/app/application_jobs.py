"""Run the applications' node jobs (`appkit.node_jobs`), and report the problems that they return."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final

import structlog

from consilium.appkit import plugins
from consilium.appkit.node_jobs import NodeContext
from consilium.contracts.network import rules
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import Periodic

INTERVAL_MS: Final = 30_000
TICK_S: Final = 1.0
"""How often the node's clock is read. A test network can move that clock forward."""

_log = structlog.get_logger("consilium.node")


class ApplicationJobs:
    """The jobs of all installed applications."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._problems: dict[str, Sequence[Refused]] = {}

    def jobs(self) -> list[Periodic]:
        """Declare one job for each application that has a node job."""
        return [self._job(name) for name, plugin in plugins.installed().items() if plugin.manifest.node_job]

    def status(self) -> dict[str, Any]:
        """Return the `applications` section of `NodeApi.status`."""
        problems = [
            {"code": problem.code, "detail": problem.words}
            for job_problems in self._problems.values()
            for problem in job_problems
        ]
        return {"problems": problems, "warning": "; ".join(problem["detail"] for problem in problems)}

    def _job(self, name: str) -> Periodic:
        plugin, context = plugins.installed()[name], self._context
        due_ms = 0

        async def run_if_due() -> None:
            nonlocal due_ms
            if (now_ms := context.clock_ms()) < due_ms:
                return
            active_contracts = await asyncio.to_thread(rules.in_force, context.state(), now_ms)
            problems: Sequence[Refused] = ()
            if any(contract.name == name for contract in active_contracts):
                run = await asyncio.to_thread(plugin.attribute, str(plugin.manifest.node_job), "run")
                problems = await run(context)
            reported_codes = {problem.code for problem in self._problems.get(name, ())}
            for problem in problems:
                if problem.code not in reported_codes:
                    _log.warning(problem.code, reason=problem.detail)
            self._problems[name], due_ms = problems, now_ms + INTERVAL_MS

        return Periodic(f"job of {name}", TICK_S, run_if_due)
