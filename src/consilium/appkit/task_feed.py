"""Tasks for an institution's staff, which an application publishes to the subscription topic `task` and
shows in the inbox.

A task is not a record. It stays in the application's store, so publishing it leaves no trace on the ledger.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

if TYPE_CHECKING:
    from consilium.appkit.route_context import JobContext
    from consilium.database import Database


class StaffTask(NamedTuple):
    """A task about one patient.

    Attributes:
        position: A positive number that is higher for each new task and is never reused.
        id: 16 bytes that identify the task within the application.
        resource: A FHIR Task. The gateway sets its `id` and `for`.
    """

    position: int
    id: bytes
    patient: bytes
    resource: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class TaskFeed:
    """The functions by which the gateway reads an application's tasks from the institution's database.

    Attributes:
        permission: The permission that a subscriber needs.
        after: Returns some of the tasks after a position, in order. An empty result means that there are none.
        of_patient: Returns all of a patient's tasks.
        find: Returns the task with an id, or None.
    """

    permission: str
    after: Callable[[Database, int], Awaitable[Sequence[StaffTask]]]
    of_patient: Callable[[Database, bytes], Awaitable[Sequence[StaffTask]]]
    find: Callable[[Database, bytes], Awaitable[StaffTask | None]]


class PendingWork(NamedTuple):
    """A task or message that waits for staff. `link` is the portal's address of the page that finishes it."""

    id: str
    patient: bytes
    title: str
    time_ms: int
    link: str
    is_critical: bool = False


@dataclass(frozen=True, slots=True)
class InboxFeed:
    """An application's unfinished work, which the inbox shows without copying it.

    Attributes:
        permission: The permission that a reader needs.
        pending: Returns a limited amount of the work for the staff member with a ledger id. The gateway leaves out
            the patients who have denied that person anything.
    """

    permission: str
    kind: Literal["task", "message"]
    pending: Callable[[JobContext, bytes], Awaitable[Sequence[PendingWork]]]
