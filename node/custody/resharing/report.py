"""Summarise the repair backlog for the node's status and metrics."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.node.custody.resharing.backlog import Backlog, Task
from consilium.node.custody.resharing.survey import Survey
from consilium.runtime.clock import monotonic_s

OVERDUE_S: Final = 60.0
"""How long a repair may be due before the status warns about it."""


class RepairReport(NamedTuple):
    """The `repair` section of the status. `pending` counts everything that is unfinished.

    The counts are complete for the blocks up to `height`, unless the node is `scanning`. `unused` epochs have no
    records and too few shares, which only the patient's wallet can deliver. They are not pending.
    """

    pending: int = 0
    missing_shares: int = 0
    moving: int = 0
    missing_header_keys: int = 0
    missing_conditions: int = 0
    unused: int = 0
    scanning: bool = True
    height: int = 0
    waiting_for: tuple[str, ...] = ()
    warning: str = ""


def report(backlog: Backlog, survey: Survey, unsettled_count: int, *, is_enabled: bool) -> RepairReport:
    """Build the report. `unsettled_count` counts the new shares that have not replaced the old ones yet."""
    epoch_tasks = [task for task in backlog.epochs.values() if not task.is_unused]
    header_key_tasks = [task for task in backlog.header_keys.values() if task.has_records]
    tasks = [*epoch_tasks, *header_key_tasks, *backlog.conditions.values()]
    counts = RepairReport(
        pending=len(tasks)
        + len(backlog.retired)
        + len(backlog.removals)
        + backlog.set_aside
        + unsettled_count,
        missing_shares=sum(task.is_missing for task in epoch_tasks),
        moving=sum(task.is_moving for task in epoch_tasks),
        missing_header_keys=len(header_key_tasks),
        missing_conditions=len(backlog.conditions),
        unused=len(backlog.epochs) - len(epoch_tasks),
        scanning=survey.is_scanning,
        height=survey.height,
        waiting_for=tuple(
            sorted(
                {institution.hex() for task in tasks if task.failure for institution in task.failure.blockers}
            )
        ),
    )
    cutoff_s = monotonic_s() - OVERDUE_S
    # If repair is turned off, moves wait on purpose, and the section `replication` reports any shortfall.
    watched_tasks = tasks if is_enabled else [task for task in tasks if task.is_missing or not task.is_moving]
    overdue_tasks = [task for task in watched_tasks if task.has_records and task.since_s < cutoff_s]
    if not overdue_tasks:
        return counts
    summary = (
        f"{counts.missing_shares} key shares, {counts.missing_header_keys} header keys and the conditions of "
        f"{counts.missing_conditions} consents are missing, and {counts.moving} epochs wait for re-sharing"
    )
    return counts._replace(warning=f"{summary}: {_cause(overdue_tasks, survey, is_enabled=is_enabled)}")


def _cause(overdue_tasks: list[Task], survey: Survey, *, is_enabled: bool) -> str:
    if not survey.is_in_force:
        return "repair needs protocol version 5 (`consilium governance switch`)"
    if not is_enabled:
        return "repair is turned off (`custodian.repair`)"
    failure = next((task.failure for task in overdue_tasks if task.failure is not None), None)
    if failure is None:
        return "the repair is in progress"
    blocker_ids = ", ".join(institution.hex() for institution in failure.blockers)
    return f"{failure.reason} (waiting for {blocker_ids})" if blocker_ids else failure.reason
