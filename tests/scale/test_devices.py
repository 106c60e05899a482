"""The device list reads only the devices that it shows, and a round of the job does a limited part of its work."""

from collections import Counter
from contextlib import suppress
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest

from consilium.applications.devices.database import (
    alerts,
    assignments,
    device_names,
    ingestion,
    list_order,
    patients,
    schema,
)
from consilium.applications.devices.database.owner import Owner, claim
from consilium.applications.devices.model.acceptance import Binding
from consilium.applications.devices.routes import monitoring
from consilium.applications.devices.tests.home import DAY_MS, HOUR_MS, home, reading
from consilium.applications.devices.workflows import recording
from consilium.database import versions
from consilium.database.schema import STORES
from consilium.ledger.errors import Refused
from tests.scale.query_steps import count_steps, on_sqlite
from tests.support.databases import database as database, database_url as database_url

NOW_MS = 1_800_000_000_000


def patient(number):
    return (number + 1).to_bytes(16)


@pytest.fixture
def store(database):
    database.prepare(schema.SCHEMA)
    with database.write() as transaction:
        claim(transaction, Owner(bytes(16), bytes(32), "UTC"))
    return database


def assign(transaction, number, since_ms):
    device_id = device_names.new_device(transaction, (f"serial|D{number}",))
    assignments.bind(transaction, device_id, Binding(patient(number), since_ms), NOW_MS)


def listed(database, now_ms=NOW_MS, silent_ms=0, limit=100):
    with database.read() as transaction:
        rows, total = patients.rows(transaction, now_ms, silent_ms, limit)
    return [(row.status, row.open_alerts) for row in rows], total


def listed_by_reading_everything(database, now_ms, silent_ms, limit):
    with database.read() as transaction:
        alert_counts = Counter(alert.person for alert in alerts.open_alerts(transaction))
        rows = [
            (device, alert_counts[device.person])
            for device in assignments.device_statuses(transaction, now_ms)
            if device.person or (device.heard_ms and device.revoked_ms is None)
            if not silent_ms or now_ms - device.quiet_ms >= silent_ms
        ]
    return sorted(rows, key=lambda row: -row[1])[:limit], len(rows)


def change_at_random(database, random, now_ms):
    """Assign, release, revoke or hear a device, or raise or close an alert. Some times are in the future."""
    device_id, person = random.randrange(1, 7), patient(random.randrange(4))
    time_ms = now_ms + random.randrange(-4 * HOUR_MS, 4 * HOUR_MS)
    with suppress(Refused), database.write() as transaction:
        match random.randrange(8):
            case 0 | 1 | 2:
                assignments.bind(transaction, device_id, Binding(person, time_ms), now_ms)
            case 3:
                assignments.release(transaction, device_id, time_ms, now_ms)
            case 4:
                assignments.revoke(transaction, device_id, now_ms, now_ms)
            case 5:
                ingestion.take(transaction, [reading(None, now_ms, device=f"serial|D{device_id}")], now_ms)
            case 6:
                alerts.create_manual_alert(transaction, person, "heart", now_ms)
            case 7:
                for alert in alerts.open_alerts(transaction)[:1]:
                    alerts.mark_closed(transaction, alert.id, now_ms)


@pytest.mark.integration
@pytest.mark.extended
def test_the_list_equals_the_one_that_reads_every_device(store):
    random, totals = Random(1), set()
    with store.write() as transaction:
        for number in range(1, 7):
            device_names.new_device(transaction, (f"serial|D{number}",))
    for step in range(90):
        now_ms = NOW_MS + step * HOUR_MS
        change_at_random(store, random, now_ms)
        if step in (50, 70):
            store.erase(
                patient(1 if step == 50 else 2), [schema.SCHEMA], [schema.SCHEMA] if step == 70 else []
            )
        for query in ((now_ms, 0, 2), (now_ms, 5 * HOUR_MS, 6)):
            assert listed(store, *query) == listed_by_reading_everything(store, *query)
        totals.add(listed(store, now_ms, 0, 0)[1])
    assert len(totals) > 3


@on_sqlite
def test_the_list_reads_only_the_devices_that_it_shows(store):
    step_counts = []
    with store.write() as transaction:
        for numbers in (range(5), range(5, 25)):
            for number in numbers:
                assign(transaction, number, NOW_MS - DAY_MS + number)
                alerts.create_manual_alert(transaction, patient(number), "heart", NOW_MS)
            step_counts.append(
                count_steps(transaction, partial(patients.rows, now_ms=NOW_MS, silent_ms=0, limit=2))
            )
    # A search in an index takes a few steps fewer if its key happens to be the last one.
    assert step_counts[0] > 0
    assert abs(step_counts[1] - step_counts[0]) <= 16
    assert listed(store, limit=2)[1] == 25


def test_an_erasure_removes_a_device_that_has_never_sent_data(store):
    with store.write() as transaction:
        for number in range(2):
            assign(transaction, number, NOW_MS - DAY_MS + number)
    store.erase(patient(0), [schema.SCHEMA])
    rows, total = listed(store, limit=1)
    assert ([status.person for status, _ in rows], total) == ([patient(1)], 1)


def test_the_migration_and_a_restore_order_the_list(store):
    with store.write() as transaction:
        for number in range(3):
            assign(transaction, number, NOW_MS - number)
        alerts.create_manual_alert(transaction, patient(1), "heart", NOW_MS)
        schema.LIST_ORDER.drop(transaction.connection)
        for column in ("former_zones", "unconfirmed_ms"):
            transaction.connection.exec_driver_sql(f"ALTER TABLE {schema.DEVICES.name} DROP COLUMN {column}")
        transaction.next_number(list_order.LISTED_COUNTER, -3)
        transaction.execute(STORES.update().where(STORES.c.name == "devices").values(version=2))
    versions.upgrade(store, schema.SCHEMA)
    rows, total = listed(store, limit=2)
    assert ([status.person for status, _ in rows], total) == ([patient(1), patient(2)], 3)
    with store.write() as transaction:
        transaction.execute(schema.LIST_ORDER.update().values(quiet_ms=None))
        for hook in schema.SCHEMA.restore_hooks:
            hook(transaction, True)
    assert listed(store, limit=2) == (rows, total)


# --- the job ----------------------------------------------------------------------------------------------------------


def job_context(ward, database):
    state = {"minute": 0, "monitoring": monitoring.Monitoring(ward.book, ward.owner, ward.gateway)}
    return SimpleNamespace(
        session=ward.care.north, database=database, state=state, settings=monitoring.Settings()
    )


@on_sqlite
@pytest.mark.parametrize("failing", [(), (0, 1)], ids=["healthy", "two patients fail"])
async def test_each_round_checks_one_page_until_every_patient_is_checked(database, monkeypatch, failing):
    monkeypatch.setattr(alerts, "PATIENTS_PER_PAGE", 2)
    checked_refs, schedule = [], alerts.schedule_silence_checks

    def schedule_or_fail(transaction, patient_refs, now_ms):
        if {database.patient_ref(patient(number)) for number in failing} & set(patient_refs):
            raise ValueError("the row is damaged")
        checked_refs.extend(patient_refs)
        schedule(transaction, patient_refs, now_ms)

    monkeypatch.setattr(alerts, "schedule_silence_checks", schedule_or_fail)
    async with home(database) as ward:
        with database.write() as transaction:
            for plan_name in ("heart", "sugar"):
                plan = alerts.Plan(plan_name, bytes(16), bytes(16), "no reading for 24 hours", [], 15)
                alerts.keep_plan(transaction, plan)
            for number in range(7):
                for plan_name in ("heart", "sugar"):
                    alerts.store_watch(transaction, patient(number), plan_name, ward.now_ms)
        context, round_sizes = job_context(ward, database), []
        for _ in range(6):
            earlier_count = len(checked_refs)
            await monitoring.work(context)
            round_sizes.append(len(checked_refs) - earlier_count)
        assert (max(round_sizes), ward.gateway.has_backlog) == (2, False)
    assert sorted(checked_refs) == sorted(
        database.patient_ref(patient(number)) for number in range(7) if number not in failing
    )


@on_sqlite
async def test_each_round_records_one_page_until_every_day_is_recorded(database, monkeypatch):
    monkeypatch.setattr(recording, "DAYS_PER_ROUND_MAX", 2)
    async with home(database) as ward:
        await ward.gateway.ingest(
            [reading(number, ward.now_ms - (7 - number) * DAY_MS) for number in range(5)]
        )
        await ward.pass_time(DAY_MS)
        context, recorded_counts = job_context(ward, database), []
        for _ in range(3):
            await monitoring.work(context)
            with database.read() as transaction:
                recorded_counts.append(sum(row.version for row in transaction.execute(schema.DAYS.select())))
        assert (recorded_counts, ward.gateway.has_backlog) == ([2, 4, 5], False)
