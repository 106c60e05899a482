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


def report(backlog: Backlog, survey: Survey, unsettled: int, *, is_enabled: bool) -> RepairReport:
    """Build the report. `unsettled` counts the new shares that have not replaced the old ones yet."""
    epochs = [task for task in backlog.epochs.values() if not task.is_unused]
    header_keys = [task for task in backlog.header_keys.values() if task.has_records]
    tasks = [*epochs, *header_keys, *backlog.conditions.values()]
    counts = RepairReport(
        pending=len(tasks) + len(backlog.retired) + len(backlog.removals) + backlog.set_aside + unsettled,
        missing_shares=sum(task.is_missing for task in epochs),
        moving=sum(task.is_moving for task in epochs),
        missing_header_keys=len(header_keys),
        missing_conditions=len(backlog.conditions),
        unused=len(backlog.epochs) - len(epochs),
        scanning=survey.is_scanning,
        height=survey.height,
        waiting_for=tuple(
            sorted({one.hex() for task in tasks if task.failure for one in task.failure.blockers})
        ),
    )
    before_s = monotonic_s() - OVERDUE_S
    # If repair is turned off, moves wait on purpose, and the section `replication` reports any shortfall.
    watched = tasks if is_enabled else [task for task in tasks if task.is_missing or not task.is_moving]
    overdue = [task for task in watched if task.has_records and task.since_s < before_s]
    if not overdue:
        return counts
    what = (
        f"{counts.missing_shares} key shares, {counts.missing_header_keys} header keys and the conditions of "
        f"{counts.missing_conditions} consents are missing, and {counts.moving} epochs wait for re-sharing"
    )
    return counts._replace(warning=f"{what}: {_cause(overdue, survey, is_enabled=is_enabled)}")


def _cause(overdue: list[Task], survey: Survey, *, is_enabled: bool) -> str:
    if not survey.is_in_force:
        return "repair needs protocol version 5 (`consilium governance switch`)"
    if not is_enabled:
        return "repair is turned off (`custodian.repair`)"
    failure = next((task.failure for task in overdue if task.failure is not None), None)
    if failure is None:
        return "the repair is in progress"
    names = ", ".join(one.hex() for one in failure.blockers)
    return f"{failure.reason} (waiting for {names})" if names else failure.reason
