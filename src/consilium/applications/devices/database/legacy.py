"""Import `devices.sqlite`, in which earlier releases stored assignments, readings and alerts unencrypted."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from consilium.appkit import Config
from consilium.applications.devices.database import alerts, assignments, days, list_order, schema
from consilium.applications.devices.database.device_names import add_names
from consilium.applications.devices.database.log import Content, content_row
from consilium.applications.devices.database.owner import Owner, claim
from consilium.applications.devices.database.reading_rows import ReadingDetails, run_row, stored_number
from consilium.applications.devices.database.store import DATABASE_FILE
from consilium.applications.devices.errors import BOOK_UNUSABLE
from consilium.applications.devices.model import entries
from consilium.applications.devices.model.acceptance import Binding, Clock, Run, SequencePosition
from consilium.database import DatabaseTransaction, PatientRef, read_sqlite
from consilium.ledger.api import codec

VERSION_MAX: Final = 1
ROWS_PER_STATEMENT: Final = 2_000
RESPONDERS_BYTES_MAX: Final = 1_024


def paths(config: Config) -> list[Path]:
    """Return the file's path in a node's folder."""
    return [config.folder / DATABASE_FILE]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the file. Raises Refused `devices.book_unusable` if the store is already in use."""
    with read_sqlite(path, VERSION_MAX) as connection:
        if connection.execute("PRAGMA user_version").fetchone()[0]:  # Otherwise the file has no tables.
            _load(transaction, connection)
    path.with_name(f"{path.name}.lock").unlink(missing_ok=True)


def _load(transaction: DatabaseTransaction, connection: sqlite3.Connection) -> None:
    data_tables = (schema.DEVICES, schema.ENTRIES, schema.GATEWAYS, schema.PLANS, schema.ALERTS)
    if any(transaction.execute(table.select().limit(1)).first() for table in data_tables):
        raise BOOK_UNUSABLE(
            "the database already has device data, and two gateway logs cannot be merged; "
            "move the file out of the node's folder, and select it with --book"
        )
    secret = b""
    for row in connection.execute("SELECT who, secret, zone FROM owner"):
        owner = Owner(*row)
        transaction.execute(schema.OWNER.delete())
        secret = claim(transaction, owner).secret
    identities = dict(connection.execute("SELECT id, who FROM people").fetchall())
    transaction.database.keys.create(
        assignments.person_of(transaction, patient_id) for patient_id in identities.values()
    )
    references_by_number = {
        number: assignments.register_patient(transaction, patient_id)
        for number, patient_id in identities.items()
    }
    _load_devices(transaction, connection, identities)
    _load_readings(transaction, connection, references_by_number, secret)
    _load_log(transaction, connection, secret)
    _load_days(transaction, connection, references_by_number)
    _load_alerts(transaction, connection, identities)


def _pages(connection: sqlite3.Connection, query: str) -> Iterator[list[sqlite3.Row]]:
    cursor = connection.execute(query)
    while rows := cursor.fetchmany(ROWS_PER_STATEMENT):
        yield rows


def _load_devices(
    transaction: DatabaseTransaction,
    connection: sqlite3.Connection,
    patient_ids_by_number: Mapping[int, bytes],
) -> None:
    for rows in _pages(connection, "SELECT * FROM devices"):
        new_rows = [
            {**row, "name": transaction.pack(None, row["name"]), "is_noted": bool(row["is_noted"])}
            for row in map(dict, rows)
        ]
        transaction.insert(schema.DEVICES, new_rows)
        list_order.update(transaction, [row["id"] for row in new_rows])
    for name, device_id in connection.execute("SELECT name, device FROM called"):
        add_names(transaction, device_id, (name,))
    for device_id, since_ms, patient_number, until_ms, is_cleared, sensitivity in connection.execute(
        "SELECT * FROM bindings"
    ):
        binding = Binding(
            patient_ids_by_number[patient_number], since_ms, until_ms, bool(is_cleared), sensitivity
        )
        assignments.store_binding(transaction, device_id, binding)
    for rows in _pages(connection, "SELECT * FROM runs"):
        new_rows = [
            run_row(device_id, run, Run(newest, newest_ms, Clock(moved_ms, bool(is_noted)), bool(is_proven)))
            for device_id, run, newest, newest_ms, moved_ms, is_noted, is_proven in rows
        ]
        transaction.insert(schema.RUNS, new_rows)


def _load_readings(
    transaction: DatabaseTransaction,
    connection: sqlite3.Connection,
    patient_refs_by_number: Mapping[int, PatientRef],
    secret: bytes,
) -> None:
    # A rejected reading is stored under the key of the patient who had the device, as `ingestion` stores it.
    holder_sql = """(SELECT person FROM bindings WHERE bindings.device = readings.device AND since_ms <= {0}
        AND (until_ms IS NULL OR until_ms > {0}))"""
    query = f"""SELECT readings.*, raw,
        COALESCE(person, {holder_sql.format("moment_ms")}, {holder_sql.format("minute * 60000")}) AS holder
        FROM readings JOIN entries ON entries.number = entry"""
    for rows in _pages(connection, query):
        new_rows = []
        for row in rows:
            patient_ref = None if row["holder"] is None else patient_refs_by_number[row["holder"]]
            content = Content(row["raw"], entries.derived_salt(secret, row["entry"]))
            details = ReadingDetails(content, row["number"], row["sensitivity"], row["moved_ms"])
            copied_columns = ("device", "run", "nth", "entry", "moment_ms", "marks", "code", "times")
            new_rows.append(
                {
                    **{name: row[name] for name in copied_columns},
                    "number": stored_number(transaction, SequencePosition(row["run"], row["number"])),
                    "patient": patient_ref,
                    "details": transaction.pack(patient_ref, details),
                }
            )
        transaction.insert(schema.READINGS, new_rows)


def _load_log(transaction: DatabaseTransaction, connection: sqlite3.Connection, secret: bytes) -> None:
    for rows in _pages(connection, "SELECT *, number IN (SELECT entry FROM readings) FROM entries"):
        hashes, contents = [], []
        for entry_number, minute, raw, is_in_readings in rows:
            content = Content(raw, entries.derived_salt(secret, entry_number))
            hashes.append({"number": entry_number, "minute": minute, "leaf": entries.leaf_of(*content)})
            if not is_in_readings:
                patient_id = _patient_of(connection, entries.read_entry(raw))
                patient_ref = None if patient_id is None else assignments.person_of(transaction, patient_id)
                contents.append(content_row(transaction, entry_number, content, patient_ref))
        transaction.insert(schema.ENTRIES, hashes)
        transaction.insert(schema.CONTENTS, contents)
    query = "SELECT id, since, last, count AS batches, peaks FROM gateways"
    transaction.insert(schema.GATEWAYS, [dict(row) for row in connection.execute(query)])
    query = """SELECT gateway, place, first, last, root, begin AS after_entry, end AS last_entry, history, is_anchored
        FROM minutes"""
    for rows in _pages(connection, query):
        transaction.insert(
            schema.BATCHES, [{**row, "is_anchored": bool(row["is_anchored"])} for row in map(dict, rows)]
        )


def _patient_of(connection: sqlite3.Connection, entry: entries.Entry) -> bytes | None:
    """Return the patient of a log entry. For a reading, this is the patient who had the device when it arrived."""
    if isinstance(entry, entries.Bound | entries.Watched):
        return entry.person
    if isinstance(entry, entries.Came):
        query = """SELECT who FROM called JOIN bindings USING (device) JOIN people ON people.id = person
            WHERE name = ?1 AND since_ms <= ?2 AND (until_ms IS NULL OR until_ms > ?2)"""
        for name in entry.reading.device:
            for (patient_id,) in connection.execute(query, (name, entry.reading.arrived_ms)):
                return bytes(patient_id)
    return None


def _load_days(
    transaction: DatabaseTransaction,
    connection: sqlite3.Connection,
    patient_refs_by_number: Mapping[int, PatientRef],
) -> None:
    for rows in _pages(connection, "SELECT * FROM days"):
        new_rows = []
        for row in rows:
            day = days.Day(patient_refs_by_number[row["person"]], row["day"], row["sensitivity"])
            pending_record = row["going"] and transaction.encrypt(day.person, row["going"])
            new_row = days.day_row(transaction, day, row["due_ms"], row["record"])
            new_rows.append({**new_row, "version": row["version"], "going": pending_record})
        transaction.insert(schema.DAYS, new_rows)


def _load_alerts(
    transaction: DatabaseTransaction,
    connection: sqlite3.Connection,
    patient_ids_by_number: Mapping[int, bytes],
) -> None:
    for name, plan_id, salt, rules, encoded_responders, minutes in connection.execute("SELECT * FROM plans"):
        responders = codec.decode(encoded_responders, list[codec.Bytes16], RESPONDERS_BYTES_MAX)
        alerts.keep_plan(transaction, alerts.Plan(name, plan_id, salt, rules, responders, minutes))
    for patient_number, plan_name, since_ms in connection.execute("SELECT * FROM watches"):
        alerts.store_watch(transaction, patient_ids_by_number[patient_number], plan_name, since_ms)
    for row in connection.execute("SELECT * FROM looks ORDER BY rowid"):
        fields = {name: row[name] for name in alerts.StoredAlert._fields}
        alert = alerts.StoredAlert(
            **{**fields, "person": patient_ids_by_number[row["person"]], "note": row["note"] or ""}
        )
        alerts.store_alert(transaction, alert, row["sensitivity"])
    alerts.add_external_alerts(
        transaction, [alert_id for (alert_id,) in connection.execute("SELECT look FROM asked ORDER BY rowid")]
    )
    for responder_id, cursor in connection.execute("SELECT subject, cursor FROM seen"):
        alerts.store_external_alerts(transaction, responder_id, (), cursor)
