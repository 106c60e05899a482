"""The tables of the devices application in the institution's database.

A row with a patient column is encrypted under that patient's key, or under the institution's key if the column is
null. All other encrypted values use the institution's key. Names, alert ids and sensitivity categories appear in
lookup columns only as keyed hashes. Times and sequence numbers are not encrypted, because queries need their order.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column

if TYPE_CHECKING:
    from alembic.operations import Operations

SCHEMA: Final = StoreSchema("devices", legacy="consilium.applications.devices.database.legacy")


def _number(name: str, **options: Any) -> sa.Column[int]:
    return sa.Column(name, sa.BigInteger, **{"nullable": False, **options})


def _bytes(name: str, **options: Any) -> sa.Column[bytes]:
    return sa.Column(name, sa.LargeBinary, **{"nullable": False, **options})


def _flag(name: str) -> sa.Column[bool]:
    return sa.Column(name, sa.Boolean, nullable=False)


def _partial_index(name: str, condition: str, *columns: str) -> sa.Index:
    where = sa.text(condition)
    return sa.Index(f"ix_devices_{name}", *columns, sqlite_where=where, postgresql_where=where)


_DEVICE: Final = Unowned("A device serves several patients in turn.", until="the database is deleted")

OWNER: Final = SCHEMA.table(
    "owner",
    _number("id", primary_key=True),
    _bytes("details"),
    unowned=Unowned("The row describes the institution.", until="the database is deleted"),
)
PATIENTS: Final = SCHEMA.table(
    "patients", patient_column(primary_key=True), _bytes("identity"), sa.Column("is_erased", sa.Boolean)
)
"""`is_erased` marks an erased account whose rows remain, for example under a legal hold."""

DEVICES: Final = SCHEMA.table(
    "devices",
    _number("id", primary_key=True),
    _bytes("name"),
    _number("revoked_ms", nullable=True),
    _number("moved_ms", nullable=True),
    _flag("is_noted"),
    _number("run", nullable=True),
    _number("heard_ms", nullable=True),
    _bytes("zone", nullable=True),
    _bytes("former_zones", nullable=True),
    _number("unconfirmed_ms", nullable=True),
    unowned=_DEVICE,
)
NAMES: Final = SCHEMA.table(
    "names", _bytes("hash", primary_key=True), _number("device", index=True), _bytes("name"), unowned=_DEVICE
)
SEARCH_TERMS: Final = SCHEMA.table(
    "search_terms", _bytes("term", primary_key=True), _bytes("hash", primary_key=True), unowned=_DEVICE
)
"""The search index of device identifiers. It holds the keyed hashes of the texts that a user may type to find a device.
"""

ASSIGNMENTS: Final = SCHEMA.table(
    "assignments",
    _number("device", primary_key=True),
    _number("since_ms", primary_key=True),
    _number("until_ms", nullable=True),
    _flag("is_cleared"),
    unowned=Unowned(
        "A period names no patient. It keeps an erased patient's readings out of the next chart.",
        until="the database is deleted",
    ),
)
"""The periods in which each device was assigned. They are kept after an erasure, so that the erased patient's readings
never reach the next patient's chart.
"""
HOLDERS: Final = SCHEMA.table(
    "holders",
    _number("device", primary_key=True),
    _number("since_ms", primary_key=True),
    patient_column(),
    _bytes("details"),
)
"""The patient and the sensitivity category of each assignment."""

LIST_ORDER: Final = SCHEMA.table(
    "list_order",
    _number("device", primary_key=True),
    _number("alert_rank"),
    _number("quiet_ms", nullable=True),
    _number("settled_ms", index=True),
    _partial_index("list_order_listed", "quiet_ms IS NOT NULL", "alert_rank", "quiet_ms", "device"),
    short_lived="A restore computes the rows from the devices, their assignments and the open alerts.",
    unowned=_DEVICE,
)
"""Each device's position in the device list, which `list_order` maintains."""

RUNS: Final = SCHEMA.table(
    "runs",
    _number("device", primary_key=True),
    _number("run", primary_key=True),
    _number("newest"),
    _number("newest_ms"),
    _number("moved_ms", nullable=True),
    _flag("is_noted"),
    _flag("is_proven"),
    unowned=_DEVICE,
)
READINGS: Final = SCHEMA.table(
    "readings",
    _number("device", primary_key=True),
    _number("run", primary_key=True),
    _number("number", primary_key=True),
    _number("nth", primary_key=True),
    _number("entry", index=True),
    _number("moment_ms", index=True),
    patient_column(nullable=True),
    _number("marks"),
    sa.Column("code", sa.Text),
    _number("times"),
    _bytes("details"),
    sa.Index("ix_devices_readings_patient", "patient", "moment_ms"),
    _partial_index("readings_rejected", "code IS NOT NULL", "device", "moment_ms"),
    unowned=Unowned(
        "A device that is assigned to nobody can send readings.",
        until="the readings' retention period ends",
    ),
)
"""The table of readings. A rejected reading has its error in `code` and a negative index in `nth`."""

ENTRIES: Final = SCHEMA.table(
    "entries",
    _number("number", primary_key=True),
    _number("minute"),
    _bytes("leaf"),
    unowned=Unowned(
        "A salted hash is needed to prove other patients' readings.",
        until="the readings' retention period ends",
    ),
)
"""The log's salted hashes. They outlive an erasure, so that other patients' readings can still be proved."""
CONTENTS: Final = SCHEMA.table(
    "contents",
    _number("entry", primary_key=True),
    patient_column(nullable=True),
    _bytes("content"),
    unowned=Unowned(
        "A log entry can be about a device that is assigned to nobody.",
        until="the readings' retention period ends",
    ),
)
"""The salt and content of each log entry that is not in READINGS."""

GATEWAYS: Final = SCHEMA.table(
    "gateways",
    _bytes("id", primary_key=True),
    _number("since"),
    _number("last"),
    _number("batches"),
    _bytes("peaks"),
    unowned=Unowned("A row holds only the hashes that a gateway anchors.", until="the database is deleted"),
)
BATCHES: Final = SCHEMA.table(
    "batches",
    _bytes("gateway", primary_key=True),
    _number("place", primary_key=True),
    _number("first"),
    _number("last"),
    _bytes("root"),
    _number("after_entry"),
    _number("last_entry", index=True),
    _bytes("history"),
    _flag("is_anchored"),
    sa.Index("ix_devices_batches_state", "gateway", "is_anchored", "place"),
    unowned=Unowned("A row holds only the hashes that a gateway anchors.", until="the database is deleted"),
)

DAYS: Final = SCHEMA.table(
    "days",
    patient_column(primary_key=True),
    _number("day", primary_key=True, index=True),
    _bytes("category", primary_key=True),
    _number("due_ms", nullable=True),
    _number("version"),
    _bytes("details"),
    _bytes("going", nullable=True),
    _partial_index("days_due", "due_ms IS NOT NULL", "due_ms"),
    _partial_index("days_going", "going IS NOT NULL", "version"),
)

PLANS: Final = SCHEMA.table(
    "plans",
    _bytes("plan", primary_key=True),
    _bytes("details"),
    unowned=Unowned("A plan holds rules for any number of patients.", until="the plan is removed"),
)
WATCHES: Final = SCHEMA.table(
    "watches",
    patient_column(primary_key=True),
    _bytes("plan", primary_key=True, index=True),
    _number("since_ms"),
    _number("check_ms", server_default="0", index=True),
)
"""The monitored patients. No missing-data rule can fire for a patient before `check_ms`. A change that could make one
fire earlier must reset it to 0.
"""
ALERTS: Final = SCHEMA.table(
    "alerts",
    _number("number", primary_key=True),
    _bytes("id", unique=True),
    patient_column(),
    _bytes("rule"),
    _number("last_ms"),
    sa.Column("state", sa.Text, nullable=False, index=True),
    _bytes("details"),
)
EXTERNAL_ALERTS: Final = SCHEMA.table(
    "external_alerts",
    _bytes("id", primary_key=True),
    _number("number"),
    _bytes("details"),
    unowned=Unowned(
        "A row holds only the id of another institution's alert.",
        until="the responder finds the alert closed",
    ),
)
CURSORS: Final = SCHEMA.table(
    "cursors",
    _bytes("responder", primary_key=True),
    sa.Column("position", sa.Text, nullable=False),
    unowned=Unowned("A row holds a position in the ledger's events.", until="the database is deleted"),
)
"""Each responder's position in the ledger's events, and the flag that `http_use` stores."""


SKIPPED_ALERT_NUMBERS: Final = 1_000_000
"""Subscribers may have seen the numbers of lost alerts, and would overlook new alerts with the same numbers."""


@SCHEMA.after_restore
def _advise(transaction: DatabaseTransaction, was_replayed: bool) -> list[str]:
    transaction.next_number("devices.alerts", SKIPPED_ALERT_NUMBERS)
    import_module(f"{__package__}.list_order").rebuild(transaction)
    if was_replayed or transaction.execute(sa.select(DEVICES.c.id).limit(1)).first() is None:
        return []
    is_open = sa.and_(ASSIGNMENTS.c.device == DEVICES.c.id, ASSIGNMENTS.c.until_ms.is_(None))
    open_since_ms = sa.select(sa.func.max(ASSIGNMENTS.c.since_ms)).where(is_open).scalar_subquery()
    transaction.execute(
        DEVICES.update().where(sa.exists().where(is_open)).values(unconfirmed_ms=open_since_ms)
    )
    return [
        "Home monitoring is paused, because a device may have gone to another patient: new readings wait, and a "
        "dangerous one raises an alert that names its device. Tell the monitoring staff. Repeat any device assignments "
        "and releases since the backup with their original times, and any changes of monitoring plans, and run "
        "`consilium devices confirm`. Then let the devices send their later readings again.",
        "If a device gateway has run since the backup, enrol a new one to replace it.",
    ]


@SCHEMA.migration
def _schedule_silence_checks(operations: Operations, transaction: DatabaseTransaction) -> None:
    operations.add_column(WATCHES.name, _number("check_ms", server_default="0"))
    transaction.rebuild_indexes(WATCHES, "check_ms")


@SCHEMA.migration
def _order_the_device_list(operations: Operations, transaction: DatabaseTransaction) -> None:
    LIST_ORDER.create(transaction.connection, checkfirst=True)
    import_module(f"{__package__}.list_order").rebuild(transaction)


@SCHEMA.migration
def _remember_zones_and_restores(operations: Operations, transaction: DatabaseTransaction) -> None:
    operations.add_column(DEVICES.name, _bytes("former_zones", nullable=True))
    operations.add_column(DEVICES.name, _number("unconfirmed_ms", nullable=True))


@SCHEMA.before_erasure
def _reorder_without_patient(transaction: DatabaseTransaction, patient: bytes) -> None:
    patient_ref = transaction.database.patient_ref(patient)
    import_module(f"{__package__}.list_order").update_patient(transaction, patient_ref, is_erased=True)
