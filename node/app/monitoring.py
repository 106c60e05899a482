"""Connect the node's parts to its status report and its metrics."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from consilium.config.loader import Config
from consilium.consensus.generations import attempt
from consilium.node.app.kernel import Kernel
from consilium.node.app.members import Members
from consilium.node.app.services import Services
from consilium.node.app.startup import (
    NodeResources,
)
from consilium.node.consensus.block_time import block_time_status
from consilium.node.consensus.executor import Commit
from consilium.node.metrics.registry import Metrics
from consilium.node.portal.pages import shown_at
from consilium.node.rpc.status import NodeIdentity, NodeStatus
from consilium.runtime.failing_parts import FailingParts
from consilium.runtime.logging.setup import log_state
from consilium.runtime.periodic import until_next_round_s

LAG_SAMPLE_S: Final = 1.0
"""The node wakes up once a second anyway. A shorter interval would add wakeups to an idle node."""


def build_status(
    config: Config,
    resources: NodeResources,
    kernel: Kernel,
    services: Services,
    members: Members,
    failing_parts: FailingParts,
    rpc_status: Callable[[], Any],
    job_status: Callable[[], Any],
) -> NodeStatus:
    """Build the status report. Each section is read when a client asks for it."""
    store, wallet, institution = resources.executor.store, resources.wallet, services.institution
    return NodeStatus(
        node=NodeIdentity(config.node.name, config.node.role, resources.key.public, resources.genesis),
        executor=resources.executor,
        replica=kernel.replica,
        mempool=kernel.mempool,
        mesh=kernel.mesh,
        synchroniser=kernel.synchroniser,
        custody=services.custody,
        sections={
            "storage": lambda: services.housekeeper.usage,
            "storage_encryption": dict if services.encryption is None else services.encryption.status,
            "sync": lambda: kernel.snapshots.status() | services.event_history.status(),
            "emergencies": institution.oversight.status,
            "own_readings": institution.own_readings,
            "key": services.key_watch.status,
            "ending": services.expiry.status,
            "wallet": lambda: {} if wallet is None else wallet.status(),
            "replication": services.custody.durability.status,
            "repair": partial(_repair_status, services),
            "letters": institution.private_data_totals,
            "evidence": lambda: kernel.evidence.seen,
            "fault_tolerance": services.fault_tolerance.status,
            "forks": kernel.forks.status,
            "voting": kernel.restart.status,
            "recovery": partial(_recovery_status, kernel, services),
            "erasure_requests": services.custody.lost_erasures.requests.status,
            "backup": services.backups.status,
            "licences": services.licences.status,
            "witnesses": services.checkpoints.status,
            "applications": institution.applications.status,
            "block_time": lambda: block_time_status(store.tip.time_ms, resources.clock()),
            "rules": kernel.rule_watch.status,
            "rpc": rpc_status,
            "log": lambda: {"dropped": log_state().dropped, "problem": log_state().problem},
            "failing": failing_parts.status,
            "jobs": job_status,
            "clock": kernel.freshness.status,
            "invitations": services.invitations.status,
            "joining": services.admission.status,
            "standing": partial(_non_voting_status, services),
            "portal": shown_at(config),
        },
        clock_ms=resources.clock,
        names=members.names,
        is_cut_off=lambda: services.quorum_watch.is_cut_off,
        clock_ahead_ms=resources.test_ahead_ms,
    )


def _repair_status(services: Services) -> dict[str, Any]:
    status = services.custody.repair_status()
    return status and status | services.institution.private_data_repair.status()


def _recovery_status(kernel: Kernel, services: Services) -> dict[str, Any]:
    """Return the state of a quorum recovery. A node that is still catching up cannot tell which erasures were lost."""
    custody = services.custody
    lost_erasures = custody.lost_erasures.warning() if custody.current else ""
    return {**kernel.recovery.status(), "lost_erasures": lost_erasures}


def _non_voting_status(services: Services) -> dict[str, Any]:
    """Return why this node does not vote, if it does not. A joining node prefers the admission progress that the
    inviting member reports.
    """
    validator_status, admission = services.validator_status, services.admission
    if services.duplicate_key_watch.warning:
        return {"removed": False, "doubled": True, "reason": services.duplicate_key_watch.warning}
    progress = (
        admission.status() or validator_status.reason
        if validator_status.reason
        else admission.pending_status()
    )
    reason = validator_status.reason if validator_status.is_removed else progress
    return {"removed": validator_status.is_removed, "doubled": False, "reason": reason}


def register_metrics(metrics: Metrics, kernel: Kernel, services: Services, status: NodeStatus) -> None:
    """Register the metrics that are read on each scrape."""
    metrics.set_height(status.executor.store.tip.height)
    metrics.watch(kernel.mesh.metrics, lambda: kernel.driver.view_changes)
    metrics.syncing(kernel.snapshots.status)
    metrics.disks(lambda: services.housekeeper.usage)
    metrics.ending(lambda: services.expiry.soon, services.expiry.left_s)
    metrics.checking(kernel.checker)
    metrics.rules(kernel.rule_watch)
    metrics.register_failures(lambda: len(status.failing()), lambda: log_state().dropped)
    metrics.backups(services.backups.ages_s, services.backups.lacks_target)
    metrics.fault_tolerance(services.fault_tolerance.status)
    metrics.sections(status.sections)
    metrics.clock(kernel.freshness.status)


def count_commit(metrics: Metrics, commit: Commit) -> None:
    """Update the metrics for a committed block."""
    executed_count = len(commit.outcome.transactions)
    metrics.committed(
        commit.block.height, {"executed": executed_count, "skipped": len(commit.outcome.skipped)}
    )
    metrics.executed(commit.execute_s)
    metrics.emergencies.committed(commit.outcome.events)
    metrics.synced("chain", commit.store_s)
    metrics.view(0)


def sample_kernel(metrics: Metrics, kernel: Kernel, services: Services) -> None:
    """Check the connections to the other validators, and update the gauges."""
    services.quorum_watch.check()
    services.fault_tolerance.check()
    services.duplicate_key_watch.check(kernel.mesh.displaced, len(kernel.mesh.peers()))
    metrics.peers(len(kernel.mesh.connected()))
    metrics.mempool(kernel.mempool.transaction_count, kernel.mempool.bytes_held)
    metrics.view(attempt(kernel.replica.view))


async def sample_loop_lag(metrics: Metrics) -> None:
    """Measure how late the event loop wakes a sleeping task, until cancelled."""
    loop = asyncio.get_running_loop()
    while True:
        start_s, pause_s = loop.time(), until_next_round_s(LAG_SAMPLE_S)
        await asyncio.sleep(pause_s)
        metrics.loop_lag(max(0.0, loop.time() - start_s - pause_s))
