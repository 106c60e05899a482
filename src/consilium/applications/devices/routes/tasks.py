"""Publish alerts as FHIR Tasks, which the gateway delivers to the subscribers of the topic `task`."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from consilium.appkit import InboxFeed, JobContext, PendingWork, StaffTask, TaskFeed
from consilium.applications.devices.database import alerts
from consilium.applications.devices.database.store import DeviceDatabase

if TYPE_CHECKING:
    from consilium.database import Database

CODE_SYSTEM: Final = "urn:consilium:task"
INBOX_ALERTS_MAX: Final = 500
STATUSES: Final = {"due": "requested", "flagged": "requested", "answered": "accepted", "closed": "completed"}


def task_of(alert: alerts.StoredAlert) -> dict[str, Any]:
    """Return an alert as a Task, without `id` and `for`."""
    period = {"start": _instant(alert.first_ms), "end": _instant(alert.last_ms)}
    return {
        "resourceType": "Task",
        "status": STATUSES[alert.state],
        "intent": "order",
        "priority": "urgent",
        "code": {"coding": [{"system": CODE_SYSTEM, "code": "device-alert", "display": "Home device alert"}]},
        "description": alert.rule,
        **({"authoredOn": _instant(alert.flagged_ms)} if alert.flagged_ms else {}),
        **({"note": [{"text": alert.note}]} if alert.note else {}),
        "input": [
            {"type": {"text": "Monitoring plan"}, "valueString": alert.plan},
            {"type": {"text": "Period of the readings"}, "valuePeriod": period},
        ],
    }


def _instant(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms // 1000, UTC).isoformat()


async def _load_tasks(database: Database, **selection: Any) -> list[StaffTask]:
    async with DeviceDatabase(database) as device_database:
        numbered_alerts = await device_database.ask(partial(alerts.numbered, **selection))
    return [StaffTask(number, alert.id, alert.person, task_of(alert)) for number, alert in numbered_alerts]


async def _tasks_after(database: Database, position: int) -> list[StaffTask]:
    return await _load_tasks(database, after=position)


async def _tasks_of_patient(database: Database, patient: bytes) -> list[StaffTask]:
    return await _load_tasks(database, patient=patient)


async def _find_task(database: Database, alert_id: bytes) -> StaffTask | None:
    return next(iter(await _load_tasks(database, alert=alert_id)), None)


async def _unanswered_alerts(context: JobContext, _: bytes) -> list[PendingWork]:
    async with DeviceDatabase(context.database) as device_database:
        open_alerts = await device_database.ask(partial(alerts.unanswered, limit=INBOX_ALERTS_MAX))
    return [
        PendingWork(alert.id.hex(), alert.person, alert.rule, alert.flagged_ms or alert.last_ms, "#/alerts")
        for alert in open_alerts
    ]


INBOX: Final = InboxFeed("monitor", "task", _unanswered_alerts)
FEED: Final = TaskFeed("monitor", _tasks_after, _tasks_of_patient, _find_task)
