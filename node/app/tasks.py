"""Run a node's tasks, and decide which failures halt it.

If a consensus task fails, the node halts with the reason, because an inconsistent validator is worse than an absent
one. The job runner restarts all other tasks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec
import structlog

from consilium.config.loader import Config
from consilium.ledger.errors import Contradicted, InvariantBroken, sole_error
from consilium.node.app.kernel import Kernel
from consilium.node.app.services import Services
from consilium.node.app.startup import (
    NodeResources,
)
from consilium.node.consensus.forks import Forked
from consilium.node.stores.disk import note_contradiction
from consilium.node.stores.fork_record import note_fork
from consilium.runtime.clock import wall_ms
from consilium.runtime.failing_parts import FailingParts
from consilium.runtime.jobs import BackgroundJob, JobRunner, JobStatus, Service
from consilium.runtime.threads import AGREEMENT, own_threads

_log = structlog.get_logger("consilium.node")


class Tasks:
    """Runs the tasks of one node."""

    def __init__(self, config: Config, resources: NodeResources, failing_parts: FailingParts) -> None:
        self._config = config
        self._resources = resources
        self._failing_parts = failing_parts
        self._runner = JobRunner(failing_parts=failing_parts)
        self._consensus_names: list[str] = []
        self._broken: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def status(self) -> list[dict[str, Any]]:
        """Return the `jobs` section of `NodeApi.status`. A consensus task works for as long as the node runs."""
        statuses = [JobStatus(name, True, wall_ms()) for name in self._consensus_names]
        return [msgspec.to_builtins(status) for status in (*statuses, *self._runner.status())]

    def on_broken(self, error: InvariantBroken) -> None:
        """Handle a fault raised while serving a request. Only an inconsistency halts the node."""
        if not is_contradiction(error):
            self._failing_parts.record_failure("chain reads", error)
        elif not self._broken.done():
            self._broken.set_exception(error)

    async def run(
        self,
        kernel: Kernel,
        services: Services,
        tick: Callable[[], Awaitable[None]],
        jobs: Sequence[BackgroundJob],
        stop: asyncio.Event,
    ) -> None:
        """Run until `stop` is set or the node must restart. Raises the error of a task that halts the node."""
        consensus_tasks: dict[str, Callable[[], Awaitable[None]]] = {
            "driver": kernel.driver.run,
            "synchroniser": kernel.synchroniser.run,
            "mesh": kernel.mesh.run,
            "restart": kernel.restart.run,
            "freshness": kernel.freshness.run,
            "forks": kernel.forks.run,
            "tick": tick,
            "broken": self._until_broken,
        }
        self._consensus_names = [name for name in consensus_tasks if name != "broken"]
        restart_triggers = self._start(
            Service("snapshots", kernel.snapshots.run, may_end=True, halts_on=is_contradiction),
            Service("node's key", services.key_watch.run, may_end=True),
            Service("recovery", kernel.coordinator.run, may_end=True, halts_on=is_contradiction),
        )
        tasks = [
            *restart_triggers,
            *(
                asyncio.create_task(_run_consensus_task(run), name=name)
                for name, run in consensus_tasks.items()
            ),
            # It scans the chain store for corruption, which must halt consensus.
            *self._start(Service("housekeeper", services.housekeeper.run, halts_on=is_contradiction)),
            *self._start(*jobs),
            asyncio.create_task(stop.wait(), name="stop"),
        ]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._resources.custody.vault.interrupt()
            self._runner.stop_restarting()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        # Check in list order, because tasks that wait on the driver do not know why it ended.
        for task in tasks:
            if not task.cancelled() and (failure := task.exception()) is not None:
                error = sole_error(failure)
                if isinstance(error, Forked):
                    note_fork(self._config, self._resources.executor.store, error)
                elif isinstance(error, Contradicted):
                    note_contradiction(self._config, str(error))
                _log.critical(
                    "node.halted", reason=str(error), height=self._resources.executor.store.tip.height
                )
                raise error
        if not stop.is_set() and all(task.cancelled() for task in restart_triggers):
            raise InvariantBroken("a task of the node stopped unexpectedly")

    def _start(self, *jobs: BackgroundJob) -> list[asyncio.Task[None]]:
        self._runner.add(*jobs)
        return [asyncio.create_task(self._runner.keep_running(job), name=job.name) for job in jobs]

    async def _until_broken(self) -> None:
        await self._broken


def is_contradiction(error: BaseException) -> bool:
    """Return whether the error means that stored data is wrong, as opposed to temporarily unreadable."""
    return isinstance(error, InvariantBroken) and (
        not error.code.startswith("store.") or error.code == "store.corrupt"
    )


async def _run_consensus_task(run: Callable[[], Awaitable[None]]) -> None:
    """Run a consensus task with its dedicated thread pool."""
    with own_threads(AGREEMENT):
        await run()
