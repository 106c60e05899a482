"""Every registered store is lost after a backup and further work, and the journal brings the work back."""

import asyncio
from unittest import mock

import pytest
import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.applications.claims.database.store import ClaimsDatabase
from consilium.applications.claims.tests import store_fixtures as claims
from consilium.applications.devices.database import assignments, days
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.tests import home
from consilium.config.staff_names import StaffNames, note_login
from consilium.database import filings
from consilium.database.journal import journaled_tables
from consilium.database.schema import CORE, PATIENT
from consilium.gateway.protocols.applications.idempotency import IdempotentRequests, Reply
from consilium.gateway.protocols.audit.outbox import AuditOutbox
from consilium.gateway.workflows.oversight.access_tables import SCHEMA as AUDIT_SCHEMA, TOTALS
from consilium.ledger.errors import Refused
from consilium.node.backup.tables import growing_caches
from tests.unit.gateway.protocols.audit.outbox_fixtures import message_about

pytestmark = pytest.mark.integration

SCHEMAS = plugins.schemas()
ADA, BEA = claims.ADA, claims.BEA
NOON_MS = 20_000 * home.DAY_MS + 12 * home.HOUR_MS
SAMPLES = {int: int, float: float, bool: lambda number: number % 2 == 0, str: "text, {}".format}


@pytest.fixture
def hospital(institution):
    institution.schemas[:] = SCHEMAS
    return institution


def sample_row(transaction, table, number):
    """Return a row whose values follow from the columns' types. Its binary values are encrypted for its patient."""
    patient = transaction.database.patient_ref(bytes([number]) * 16) if PATIENT in table.c else None

    def sample(column):
        if column.name == PATIENT:
            return patient
        if column.type.python_type is not bytes:
            return SAMPLES[column.type.python_type](number)
        return bytes([0, number]) if column.primary_key else transaction.pack(patient, number)

    return {column.name: sample(column) for column in table.c}


def readable_rows(database, tables):
    def readable(transaction, column, value):
        is_encrypted = isinstance(value, bytes) and not column.primary_key and column.name != PATIENT
        return transaction.unpack(value, int) if is_encrypted else value

    with database.read() as transaction:
        return {
            table.name: [
                [readable(transaction, column, row._mapping[column]) for column in table.c]
                for page in transaction.pages(table)
                for row in page
            ]
            for table in tables
        }


def test_every_table_is_journaled_or_says_why_not():
    tables = [table for schema in SCHEMAS for table in schema.tables]
    reasons = ("journaled", "cache", "short_lived")
    assert [table.name for table in tables if not any(table.info.get(name) for name in reasons)] == []


def test_every_backup_compares_only_the_tables_that_cannot_grow():
    tracked_tables = {*journaled_tables(SCHEMAS).values(), *growing_caches(SCHEMAS)}
    other_tables = [table for schema in SCHEMAS for table in schema.tables if table not in tracked_tables]
    assert {table.name for table in other_tables if table.info.get("backed_up", True)} == {
        "audit_accesses_cursors",
        "database_written_rows",
        "notifications_position",
        "pending_restrictions_position",
        "prescription_bookmarks",
    }


@pytest.mark.extended
def test_an_incremental_backup_reads_only_the_changed_totals_of_the_auditor(hospital):
    def add_totals(slots):
        with hospital.database.write() as transaction:
            transaction.insert(TOTALS, [{"reader": b"", "slot": slot, "accesses": 1} for slot in slots])

    hospital.database.prepare(AUDIT_SCHEMA)
    add_totals(range(1_000))
    hospital.back_up()
    add_totals([1_000])
    assert hospital.back_up()["items_compared"] < 500
    hospital.lose_and_restore()
    assert len(readable_rows(hospital.database, [TOTALS])[TOTALS.name]) == 1_001


@pytest.mark.extended
def test_the_journal_restores_insertions_updates_and_deletions_in_every_table(hospital, monkeypatch):
    """The tables come from the registry, so a new store is included without a change to this test."""
    stores = [schema for schema in SCHEMAS if schema is not CORE]
    tables = [table for schema in stores for table in schema.tables if table.info["journaled"]]
    for schema in stores:
        hospital.database.prepare(schema)
        monkeypatch.setattr(schema, "restore_hooks", [])  # They expect meaningful rows.
    hospital.back_up()

    def write(number, replaced_number=None):
        with hospital.database.write() as transaction:
            for table in tables:
                row = sample_row(transaction, table, number)
                if replaced_number is None:
                    transaction.insert(table, row)
                else:
                    transaction.execute(
                        table.update().where(has_key(transaction, table, replaced_number)).values(row)
                    )

    def has_key(transaction, table, number):
        row = sample_row(transaction, table, number)
        return sa.and_(*(column == row[column.name] for column in table.primary_key))

    write(1)
    write(2)
    hospital.ship()
    write(4, replaced_number=2)
    with hospital.database.write() as transaction:
        for table in tables:
            transaction.execute(table.delete().where(has_key(transaction, table, 1)))
    write(3)
    hospital.ship()
    expected = readable_rows(hospital.database, tables)
    assert {len(rows) for rows in expected.values()} == {2}

    report = hospital.lose_and_restore()

    assert (report["journal"]["gaps"], report["lost_changes"]) == ([], {})
    assert readable_rows(hospital.database, tables) == expected


@pytest.mark.extended
async def test_users_see_their_work_after_a_restore_and_nothing_about_an_erased_patient(hospital):
    replies = {b"ada": (ADA,), b"both": (ADA, BEA), b"unnamed": ()}

    async def respond(key):
        handle = mock.AsyncMock(return_value=Reply(201, "text/plain", {}, key, replies[key]))
        try:
            reply, is_replay = await IdempotentRequests(hospital.database).run(key, b"", handle)
        except Refused as refusal:
            return refusal.code
        return reply.body, is_replay

    async def view():
        async with ClaimsDatabase(hospital.database) as store, DeviceDatabase(hospital.database) as devices:
            return {
                "claim": await store.claim(claims.CLAIM.id),
                "paid": await store.payments(),
                "readings": await devices.ask(
                    lambda tables: days.readings(tables, assignments.person_of(tables, ADA), 0, 2 * NOON_MS)
                ),
                "responses": [await respond(key) for key in replies],
                "audit": list(AuditOutbox(hospital.database).oldest(9).values()),
                "staff": StaffNames(hospital.folder).all(),
            }

    await asyncio.to_thread(hospital.back_up)
    async with ClaimsDatabase(hospital.database) as store, DeviceDatabase(hospital.database) as devices:
        await store.keep_cover(claims.COVER)
        await store.keep_claim(claims.ANSWERED)
        await store.keep_payment(claims.PAYMENT)
        await devices.owner(claims.CLINIC)
        await home.bind(devices, ADA)
        await devices.take([home.reading(1, NOON_MS)], NOON_MS)
    for key in replies:
        await respond(key)
    AuditOutbox(hospital.database).add([message_about(ADA), message_about(BEA)])
    note_login(hospital.folder, b"a practitioner's", "Kim Lee")
    hospital.ship()
    hospital.database.erase(BEA, SCHEMAS)
    hospital.ship()
    expected = await view()
    assert all(expected.values())
    assert expected["responses"] == [(b"ada", True), "gateway.response_gone", "gateway.response_gone"]
    assert expected["audit"] == [message_about(ADA)]

    await asyncio.to_thread(hospital.lose_and_restore)

    assert await view() == expected
    assert hospital.database.keys.of_patient(hospital.database.patient_ref(BEA)) is None


@pytest.mark.parametrize("is_in_backup", [True, False], ids=["backup", "journal"])
def test_a_restored_database_refuses_an_erased_patient(hospital, is_in_backup):
    hospital.back_up()
    hospital.database.erase(ADA, SCHEMAS)
    if is_in_backup:
        hospital.back_up()
    hospital.ship()

    hospital.lose_and_restore()

    with hospital.database.write() as transaction:
        filings.note(transaction, BEA, ["Condition"], 0)
        with pytest.raises(Refused, match=r"database\.erased"):
            filings.note(transaction, ADA, ["Condition"], 0)
