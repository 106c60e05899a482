"""The pharmacy's lists, the count of subscribers, the silence check and the pending erasures ignore other patients."""

from functools import partial

import pytest
import sqlalchemy as sa
from msgspec.structs import replace

from consilium.applications.devices.database import alerts, assignments, schema as devices
from consilium.applications.devices.model.acceptance import Binding
from consilium.applications.messages.database import schema as mailbox, tips
from consilium.applications.messages.model import Subscription
from consilium.applications.prescription.database import schema as prescription
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.routes import staff
from consilium.applications.prescription.tests.delivery_fixtures import journey as journey
from consilium.applications.prescription.tests.slip_store_fixtures import CLAIMED, PHARMACY
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.client.operations.charts import erasure
from consilium.contracts.api import DAY_MS, GENERAL
from consilium.database import versions
from consilium.database.schema import COUNTERS, STORES
from consilium.node.rpc.methods import METHODS
from consilium.node.stores import erasure_backlog
from consilium.testkit.memory.network import empty_network
from tests.scale.query_steps import add_rows, count_steps, on_sqlite
from tests.support.databases import database as database, database_url as database_url

NOW_MS = 1_800_000_000_000
SIZES = (range(10), range(10, 60))
PLAN = alerts.Plan("heart", bytes(16), bytes(16), "no reading for 24 hours", [], 15)
HOUR_MS = DAY_MS // 24


def patient(number):
    return (number + 1).to_bytes(16)


def set_version(transaction, schema, version):
    transaction.execute(STORES.update().where(STORES.c.name == schema.name).values(version=version))


# --- the pharmacy -----------------------------------------------------------------------------------------------------


@on_sqlite
async def test_a_page_of_held_prescriptions_reads_no_other_page(database):
    step_counts = []
    for numbers in SIZES:
        for _ in numbers:
            await SlipStore(database).save_summary(slips.new().view, CLAIMED)
        with database.read() as transaction:
            step_counts.append(
                count_steps(transaction, lambda reader: SlipTables(reader).held_page(PHARMACY.hex(), b"", 5))
            )
    assert 0 < step_counts[0] == step_counts[1]


@on_sqlite
async def test_the_worklist_reads_only_the_prescriptions_that_it_returns(journey):
    await journey.send((await journey.prescribe()).slip)
    database, step_counts = journey.database, []
    await journey.worklist()
    other_summaries = (CLAIMED, replace(CLAIMED, state="filled", pharmacy=journey.here.linden.identity.hex()))
    for numbers in SIZES:
        for number in numbers:
            await SlipStore(database).save_summary(slips.new().view, other_summaries[number % 2])
        with database.write() as transaction:
            add_rows(transaction, prescription.ORDERS, numbers, {"state": "dispensed", "sent_ms": NOW_MS})
        steps = []

        def count(connection, *_, steps=steps):
            connection.connection.driver_connection.set_progress_handler(partial(steps.append, None), 1)

        await journey.worklist()
        sa.event.listen(sa.Engine, "before_cursor_execute", count)
        try:
            assert len(await journey.worklist()) == 1
        finally:
            sa.event.remove(sa.Engine, "before_cursor_execute", count)
        step_counts.append(len(steps))
    # A search in an index takes a few steps fewer if its key happens to be the last one.
    assert step_counts[0] > 0
    assert abs(step_counts[1] - step_counts[0]) <= 8


@on_sqlite
async def test_the_pages_and_the_worklist_include_every_held_prescription(journey, monkeypatch):
    monkeypatch.setattr(staff, "HELD_MAX", 2)
    for _ in range(3):
        await journey.send((await journey.prescribe()).slip)
    first_page = await staff.held_page(journey.desk, staff.HeldQuery())
    last_page = await staff.held_page(journey.desk, staff.HeldQuery(first_page.next))
    assert (len(first_page.prescriptions), len(last_page.prescriptions), last_page.next) == (2, 1, None)
    assert {item.slip for item in first_page.prescriptions + last_page.prescriptions} == {
        item.slip for item in await journey.worklist()
    }


def test_the_migration_orders_the_index_of_held_slips(database):
    database.prepare(prescription.SCHEMA)
    name, table = "ix_prescription_slips_holder", prescription.SLIPS
    with database.write() as transaction:
        earlier_table = sa.Table(table.name, sa.MetaData(), sa.Column("holder"))
        earlier_index = sa.Index(name, earlier_table.c.holder)
        earlier_index.drop(transaction.connection)
        earlier_index.create(transaction.connection)
        set_version(transaction, prescription.SCHEMA, 4)
    versions.upgrade(database, prescription.SCHEMA)
    with database.read() as transaction:
        connection = transaction.connection
        indexes = sa.inspect(connection).get_indexes(table.name, connection.schema_for_object(table))
    assert [index["column_names"] for index in indexes if "holder" in index["column_names"]] == [
        ["holder", "key"]
    ]


# --- health tips ------------------------------------------------------------------------------------------------------


def subscribe(database, numbers):
    database.prepare(mailbox.SCHEMA)
    with database.write() as transaction:
        for number in numbers:
            tips.subscribe(transaction, patient(number), Subscription(True, 0))


def subscriber_count(database):
    with database.read() as transaction:
        return tips.subscriber_count(transaction)


@on_sqlite
def test_counting_the_subscribers_does_not_read_them(database):
    step_counts = []
    for numbers in SIZES:
        subscribe(database, numbers)
        with database.read() as transaction:
            step_counts.append(count_steps(transaction, tips.subscriber_count))
    assert 0 < step_counts[0] == step_counts[1]
    assert subscriber_count(database) == 60


@pytest.mark.parametrize("retained", [(), (mailbox.SCHEMA,)], ids=["deleted", "retained"])
def test_the_count_follows_repeated_choices_and_erasures(database, retained):
    subscribe(database, [0, 1, 2, 2])
    with database.write() as transaction:
        tips.subscribe(transaction, patient(0), Subscription(False, 1))
    assert subscriber_count(database) == 2
    for number in (0, 1, 1):
        database.erase(patient(number), [mailbox.SCHEMA], retained)
    assert subscriber_count(database) == 1


def test_the_migration_and_a_restore_count_the_subscribers(database):
    subscribe(database, range(3))
    with database.write() as transaction:
        transaction.execute(COUNTERS.delete().where(COUNTERS.c.name == mailbox.SUBSCRIBER_COUNTER))
        set_version(transaction, mailbox.SCHEMA, 1)
    versions.upgrade(database, mailbox.SCHEMA)
    assert subscriber_count(database) == 3
    with database.write() as transaction:
        transaction.next_number(mailbox.SUBSCRIBER_COUNTER, 4)
        for hook in mailbox.SCHEMA.restore_hooks:
            hook(transaction, True)
    assert subscriber_count(database) == 3


# --- silent devices ---------------------------------------------------------------------------------------------------


def assign(transaction, number, since_ms):
    assignments.store_binding(transaction, number, Binding(patient(number), since_ms, None, False, GENERAL))


def monitor(transaction, numbers):
    """Monitor patients who got their devices at NOW_MS, and run the first check."""
    for number in numbers:
        assign(transaction, number, NOW_MS)
        alerts.store_watch(transaction, patient(number), PLAN.name, NOW_MS - 2 * DAY_MS)
    due_patients, silent_patients = alerts.find_silent(transaction, NOW_MS)
    assert (len(due_patients), silent_patients) == (len(numbers), [])
    alerts.schedule_silence_checks(transaction, due_patients, NOW_MS)


@pytest.fixture
def monitoring(database):
    database.prepare(devices.SCHEMA)
    with database.write() as transaction:
        alerts.keep_plan(transaction, PLAN)
    return database


@on_sqlite
def test_the_silence_check_reads_only_the_patients_who_are_due(monitoring):
    step_counts = []
    with monitoring.write() as transaction:
        for numbers in SIZES:
            monitor(transaction, numbers)
            step_counts.append(
                count_steps(transaction, partial(alerts.find_silent, now_ms=NOW_MS + DAY_MS - 1))
            )
        assert len(alerts.find_silent(transaction, NOW_MS + DAY_MS)[1]) == 60
    assert 0 < step_counts[0] == step_counts[1]


@pytest.mark.parametrize(
    "change",
    [
        partial(alerts.keep_plan, plan=PLAN._replace(rules="no reading for 2 hours")),
        partial(assign, number=0, since_ms=NOW_MS - DAY_MS),
    ],
    ids=["stricter rule", "backdated assignment"],
)
def test_a_change_brings_the_silence_check_forward(monitoring, change):
    with monitoring.write() as transaction:
        monitor(transaction, [0])
        change(transaction)
        assert alerts.find_silent(transaction, NOW_MS + 3 * HOUR_MS)[1] == [
            monitoring.patient_ref(patient(0))
        ]


def test_an_erased_patient_with_retained_rows_does_not_stop_the_silence_check(monitoring):
    with monitoring.write() as transaction:
        monitor(transaction, range(2))
    monitoring.erase(patient(0), [devices.SCHEMA], [devices.SCHEMA])
    with monitoring.write() as transaction:
        due_patients, _ = alerts.find_silent(transaction, NOW_MS + DAY_MS)
        alerts.schedule_silence_checks(transaction, due_patients, NOW_MS + DAY_MS)
        assert (len(due_patients), alerts.find_silent(transaction, NOW_MS + DAY_MS)) == (2, ([], []))


def test_the_migration_makes_every_monitored_patient_due(monitoring):
    with monitoring.write() as transaction:
        monitor(transaction, range(3))
        for index in devices.WATCHES.indexes:
            if "check_ms" in index.columns:
                index.drop(transaction.connection)
        transaction.connection.exec_driver_sql(f"ALTER TABLE {devices.WATCHES.name} DROP COLUMN check_ms")
        for column in ("former_zones", "unconfirmed_ms"):
            transaction.connection.exec_driver_sql(f"ALTER TABLE {devices.DEVICES.name} DROP COLUMN {column}")
        set_version(transaction, devices.SCHEMA, 1)
    versions.upgrade(monitoring, devices.SCHEMA)
    with monitoring.read() as transaction:
        assert len(alerts.find_silent(transaction, NOW_MS)[0]) == 3


# --- pending erasures -------------------------------------------------------------------------------------------------


async def test_a_session_reads_each_erasure_request_once(monkeypatch):
    async with empty_network() as care:
        await care.admit_petra()
        imported = await care.import_notes(1)
        request = partial(
            erasure.request,
            care.north,
            "recorded-in-error",
            patient=care.petra.identity,
            record_ids=imported.records,
        )
        session, events, events_of = care.patient, [], erasure.events_of

        async def record_events(*arguments):
            async for event in events_of(*arguments):
                events.append(event)
                yield event

        monkeypatch.setattr(erasure, "events_of", record_events)
        for _ in range(3):
            verdict, _ = await request()
            await care.tick()
            events.clear()
            for _ in range(2):
                assert list(await erasure.pending(session)) == [verdict.erasure]
            assert len(events) == 1
            await erasure.contest(session, verdict.erasure)
            await care.tick()
        assert (await erasure.pending(session), session.erasure_backlog.ids) == ({}, {})


async def test_a_new_session_reads_only_the_requests_after_the_nodes_backlog(monkeypatch):
    monkeypatch.setattr(erasure_backlog, "REQUESTS_PER_ROUND_MAX", 2)
    async with empty_network() as care:
        await care.admit_petra()
        imported = await care.import_notes(1)
        backlog, events, events_of = care.service.erasure_backlog, [], erasure.events_of

        async def request():
            verdict, _ = await erasure.request(
                care.north, "recorded-in-error", patient=care.petra.identity, record_ids=imported.records
            )
            await care.tick()
            return verdict.erasure

        async def record_events(*arguments):
            async for event in events_of(*arguments):
                events.append(event)
                yield event

        async def first_result():
            events.clear()
            return list(await erasure.pending(care.session(care.petra))), len(events)

        erasure_ids = [await request() for _ in range(5)]
        for erasure_id in erasure_ids[1:4]:
            await erasure.contest(care.patient, erasure_id)
        await care.tick()
        monkeypatch.setattr(erasure, "events_of", record_events)
        pending_ids = erasure_ids[::4]
        for unread_count in (5, 3, 1):
            assert await first_result() == (pending_ids, unread_count)
            assert (await backlog.update() is None) == (unread_count == 1)
        assert backlog.current.erasures == pending_ids

        await erasure.contest(care.patient, pending_ids[0])
        pending_ids = [pending_ids[1], await request()]
        assert await first_result() == (pending_ids, 1)
        monkeypatch.setattr(erasure_backlog, "PENDING_MAX", 2)
        await backlog.update()  # The full backlog only drops the contested request.
        assert (await first_result(), len(backlog.current.erasures)) == ((pending_ids, 1), 1)
        monkeypatch.delitem(METHODS, "erasures.backlog")  # An earlier release's node lacks the method.
        assert await first_result() == (pending_ids, 6)
