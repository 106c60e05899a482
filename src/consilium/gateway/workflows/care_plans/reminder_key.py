"""Find out whether any of the institution's gateways can send reminders.

A reminder needs a read as the institution, which the node allows only to its own keys. A separate gateway may have
another key for recording. It then leaves the reminders to a gateway that has the node's key.
"""

from __future__ import annotations

from typing import Final

from consilium.client.operations.charts.own_records import read_own
from consilium.client.session import Session
from consilium.database import Database, care_plans
from consilium.database.jobs import status_reports
from consilium.ledger.errors import Refused

REMINDERS_JOB: Final = "care_plans.reminders"
WRONG_KEY: Final = "readings.not_employed"
NO_SENDER: Final = (
    "no running gateway can send reminders, because this gateway's key for recording is not the node's: "
    "start a gateway in the node's folder"
)
_NO_RECORD: Final = bytes(16)


async def has_node_key(institution: Session) -> bool:
    """Return whether the node accepts this gateway's reads. It logs no read of a missing record. Raises `rpc.*`."""
    try:
        await read_own(institution, "TREAT", institution.identity, [_NO_RECORD], partial=True)
    except Refused as refusal:
        if refusal.code == WRONG_KEY:
            return False
        if (
            refusal.code != "readings.not_recorded_here"
        ):  # The node looks for the record after it accepts the key.
            raise
    return True


async def has_sender(institution: Session, database: Database) -> bool:
    """Return whether this gateway or another running one can send reminders. Raises Refused in an outage."""

    def is_job_working() -> bool:
        database.prepare(status_reports.SCHEMA)
        with database.backend.transaction(write=False) as connection:
            reports = status_reports.current_reports(connection)
        return any(job.name == REMINDERS_JOB and job.last_success_ms for _, job in reports)

    return await database.query(is_job_working) or await has_node_key(institution)


async def check_sender(institution: Session, database: Database) -> None:
    """Raise Refused `readings.not_employed` if patients expect reminders that no gateway can send."""

    def has_patients() -> bool:
        with database.read() as transaction:
            return transaction.execute(care_plans.PATIENTS.select().limit(1)).first() is not None

    if await database.query(has_patients) and not await has_sender(institution, database):
        raise Refused(WRONG_KEY, NO_SENDER)
