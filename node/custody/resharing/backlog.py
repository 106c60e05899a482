"""The repairs that this node still has to make or wait for.

The backlog is held in memory, and `survey` rebuilds it at startup.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from consilium.node.custody.resharing.coordinator import Failure
from consilium.node.custody.resharing.holder import Place
from consilium.runtime.retry import Retry

BACKLOG_MAX: Final = 50_000
"""The number of backlog items at which the search for more repairs pauses."""
BACKOFF: Final = Retry(first_s=1.0, max_s=30.0)
LOST_PAUSE_S: Final = 600.0
"""The pause between attempts for an epoch without records whose shares were never delivered."""


@dataclass(slots=True)
class Task:
    """One pending repair. Times are on the monotonic clock, and the first attempt is due at `since_s`.

    For an epoch, `is_missing` means that this custodian lacks a share of the current sharing, and `is_moving` that
    the custodians or the threshold must change.
    """

    since_s: float
    due_s: float
    is_missing: bool = False
    is_moving: bool = False
    has_records: bool = True
    failures: int = 0
    failure: Failure | None = None

    @property
    def is_unused(self) -> bool:
        """Whether this epoch has no records yet and too few key shares, which only the patient's wallet can supply."""
        return self.failure is not None and self.failure.is_lost and not self.has_records

    def postpone(self, now_s: float, failure: Failure | None) -> None:
        """Schedule the next attempt."""
        self.failures += 1
        self.failure = failure
        self.due_s = now_s + (LOST_PAUSE_S if self.is_unused else BACKOFF.delay_s(self.failures))


@dataclass(slots=True)
class Backlog:
    """The pending epochs, header keys (by record) and conditions (by consent). Only the repair task changes it.

    `retired` are the epochs whose old share must be deleted, and `removals` the validator keys to report.
    `set_aside` counts the items that did not fit, which the next scan finds again.
    """

    epochs: dict[Place, Task] = field(default_factory=dict)
    header_keys: dict[bytes, Task] = field(default_factory=dict)
    conditions: dict[bytes, Task] = field(default_factory=dict)
    retired: set[Place] = field(default_factory=set)
    removals: set[bytes] = field(default_factory=set)
    set_aside: int = 0

    @property
    def is_full(self) -> bool:
        """Whether the backlog has reached BACKLOG_MAX items, so that the search for more repairs must pause."""
        return (
            len(self.epochs) + len(self.header_keys) + len(self.conditions) + len(self.retired) >= BACKLOG_MAX
        )

    def make_room(self, stuck_before_s: float) -> None:
        """Remove the repairs that have been due since before `stuck_before_s`, so that they do not starve the others. A
        later scan finds them again.
        """
        unused_epochs = [epoch_id for epoch_id, task in self.epochs.items() if task.is_unused]
        for epoch_id in unused_epochs:
            del self.epochs[epoch_id]
        count_before = len(self.epochs) + len(self.header_keys) + len(self.conditions)
        self.epochs = {
            epoch_id: task for epoch_id, task in self.epochs.items() if task.since_s >= stuck_before_s
        }
        self.header_keys = {
            record_id: task for record_id, task in self.header_keys.items() if task.since_s >= stuck_before_s
        }
        self.conditions = {
            consent_id: task for consent_id, task in self.conditions.items() if task.since_s >= stuck_before_s
        }
        self.set_aside += count_before - len(self.epochs) - len(self.header_keys) - len(self.conditions)
