"""The journal's rounds, its cost when nothing changes, and the upgrade that starts it for more tables."""

import asyncio
from contextlib import suppress
from unittest import mock

import msgspec
import pytest
import sqlalchemy as sa

from consilium.config.backup_status import read_status, update_status
from consilium.database import StoreSchema
from consilium.database.schema import STORES
from consilium.database.versions import upgrade
from consilium.gateway.protocols.applications import schema as routes
from consilium.gateway.protocols.applications.idempotency import IdempotentRequests, Reply
from consilium.gateway.protocols.audit import outbox
from consilium.ledger.errors import Refused
from consilium.node.backup import journal, service
from consilium.node.backup.repository import open_repository
from consilium.node.backup.verify import backup_state
from consilium.runtime.failing_parts import FailingParts
from consilium.runtime.jobs import JobRunner
from consilium.runtime.retry import Retry
from tests.unit.gateway.protocols.audit.outbox_fixtures import message_about

pytestmark = pytest.mark.integration

ADA, BEA = b"a" * 16, b"b" * 16


def test_a_restore_applies_only_whole_rounds(institution, monkeypatch):
    monkeypatch.setattr(journal, "SEGMENT_CHANGES_MAX", 1)
    clients, write_segment = institution.table("clients"), journal.Shipper._write_segment
    institution.insert("clients", name="z", edition=1, alias="lab")
    institution.back_up()
    # The unique alias moves to a row that an earlier segment ships.
    institution.execute(clients.update().values(alias=None))
    institution.insert("clients", name="a", edition=1, alias="lab")
    expected = institution.rows("clients")

    def change_meanwhile(*arguments, **options):
        institution.execute(clients.update().values(is_active=False))
        write_segment(*arguments, **options)

    def fail_before_the_last(*arguments, **options):
        if not options["is_partial"]:
            raise Refused("backup.unreachable")
        write_segment(*arguments, **options)

    monkeypatch.setattr(journal.Shipper, "_write_segment", change_meanwhile)
    institution.ship()
    monkeypatch.setattr(journal.Shipper, "_write_segment", fail_before_the_last)
    with pytest.raises(Refused):
        institution.ship()

    report = institution.lose_and_restore()

    assert institution.rows("clients") == expected
    assert report["journal"]["gaps"] == ["the node had not finished shipping its last changes"]


def test_an_idle_database_causes_no_upload_even_if_a_row_is_written_again(institution):
    institution.insert("clients", name="ehr", edition=1)
    institution.back_up()
    with open_repository(institution.config) as repository:
        shipper = journal.Shipper(repository, institution.database, institution.schemas, lambda: 1)
        last_segment = shipper.ship()
        institution.execute(institution.table("clients").update().values(edition=1))
        assert (shipper.ship(), repository.written_bytes) == (last_segment, 0)
        institution.execute(institution.table("clients").update().values(alias="lab"))
        assert shipper.ship() == last_segment + 1


@pytest.mark.parametrize(
    ("key_type", "options", "is_journaled"),
    [
        (sa.Text, {}, True),
        (sa.Float, {}, False),
        (sa.DateTime, {}, False),
        (sa.Text, {"journaled": False}, False),
        (sa.Text, {"backed_up": False}, False),
    ],
)
def test_the_declarations_of_released_plugins_are_accepted(key_type, options, is_journaled):
    table = StoreSchema("plugin").table("rows", sa.Column("key", key_type, primary_key=True), **options)
    assert table.info["journaled"] == is_journaled


async def test_the_node_takes_a_backup_after_an_upgrade(institution):
    config = institution.config
    institution.back_up()
    assert backup_state(config, institution.database)["backup_due"] == ""
    update_status(config.data_dir, journaled={})  # An earlier release did not write this field.
    assert "before the upgrade" in backup_state(config, institution.database)["backup_due"]
    backups = service.BackupService(config, institution.stores, lambda: institution.database)

    async def newest_backup():
        return read_status(config.data_dir).newest, backups._upgrade_lock.locked()

    task = asyncio.create_task(JobRunner([backups.status_job()]).run())
    try:
        await Retry(first_s=0.05, max_s=0.05, within_s=100).poll(
            newest_backup, lambda state: state == ("2", False)
        )
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
    assert backup_state(config, institution.database)["backup_due"] == ""


def downgrade(transaction, schema, *statements):
    for statement in statements:
        transaction.connection.exec_driver_sql(statement)
    transaction.execute(STORES.update().where(STORES.c.name == schema.name).values(version=1))


def test_a_migration_puts_undelivered_audit_events_under_their_patients_keys(database):
    queue = outbox.AuditOutbox(database)
    messages = {7: message_about(ADA), 8: message_about(BEA, user=None), 9: message_about(ADA)}
    with database.write() as transaction:
        transaction.insert(
            outbox.MESSAGES,
            [
                {"number": number, "message": transaction.encrypt(None, text)}
                for number, text in messages.items()
            ],
        )
        statements = "DROP INDEX ix_audit_messages_patient", "ALTER TABLE audit_messages DROP COLUMN patient"
        downgrade(transaction, outbox.SCHEMA, *statements)

    upgrade(database, outbox.SCHEMA)

    assert queue.oldest(9) == messages
    assert database.keys.of_patient(database.patient_ref(BEA)) is None, (
        "anybody can name an id without a token"
    )
    database.erase(ADA, [outbox.SCHEMA])
    queue.add([message_about(ADA)])
    assert list(queue.oldest(9)) == [8, 10]
    assert database.keys.of_patient(database.patient_ref(ADA)) is None


@pytest.mark.parametrize("patients", [(ADA, BEA), ()], ids=["named", "unnamed"])
async def test_a_migrated_response_is_replayed_until_an_erasure_destroys_its_key(database, patients):
    requests, reply = IdempotentRequests(database), Reply(201, "text/plain", {}, b"asthma", patients)
    handle = mock.AsyncMock(return_value=reply)
    await requests.run(b"key", b"", handle)
    with database.write() as transaction:
        old_response = transaction.encrypt(None, msgspec.msgpack.encode(reply))
        transaction.execute(routes.REQUESTS.update().values(response=old_response))
        if not patients:
            transaction.execute(routes.MENTIONS.delete())
        downgrade(transaction, routes.SCHEMA, "ALTER TABLE routes_mentions DROP COLUMN share")

    upgrade(database, routes.SCHEMA)

    assert await requests.run(b"key", b"", handle) == (reply, True)
    with database.read() as transaction:
        assert b"asthma" not in transaction.decrypt(
            transaction.execute(routes.REQUESTS.select()).one().response
        )
        shares = [row.share for row in transaction.execute(routes.MENTIONS.select())]
    database.erase(ADA, [routes.SCHEMA])
    with database.read() as transaction, pytest.raises(Refused, match=r"database\.erased"):
        list(map(transaction.decrypt, shares))


async def test_the_journals_job_opens_its_target_again_after_a_failure(institution, monkeypatch):
    institution.back_up()
    shippers, ship, failing_parts = [], service._ship, FailingParts()

    def fail_once(config, shipper, **options):
        shippers.append(shipper)
        if len(shippers) == 1:
            raise Refused("database.unreachable")
        ship(config, shipper, **options)

    async def status():
        return runner.status()[0]

    monkeypatch.setattr(service, "_ship", fail_once)
    backups = service.BackupService(institution.config, institution.stores, lambda: institution.database)
    runner = JobRunner([backups.journal_job()], failing_parts=failing_parts)
    task = asyncio.create_task(runner.run())
    try:
        job = await Retry(first_s=0.05, within_s=60).poll(status, lambda job: job.last_success_ms is not None)
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
    assert job.last_success_ms is not None
    assert shippers[0] is not shippers[1]
    assert failing_parts.status() == []


async def test_the_journal_ships_once_in_each_interval_unless_a_process_waits(institution, monkeypatch):
    monkeypatch.setattr(service, "SHIP_EVERY_S", 3_600)
    institution.back_up()
    database = institution.database
    job = service.BackupService(institution.config, institution.stores, lambda: database).journal_job()

    def waiting_sources():
        with database.read() as transaction:
            return sorted(marker.source for marker in transaction.execute(journal.CHANGES.select()))

    try:
        institution.insert("clients", name="first", edition=1)
        await job.work()
        assert waiting_sources() == []
        institution.insert("clients", name="second", edition=1)
        await job.work()
        assert waiting_sources() == [institution.table("clients").name]
        assert not await journal.journal.wait_until_shipped(database, 0)
        await job.work()
        assert waiting_sources() == []
    finally:
        await job.clean_up()
    assert institution.lose_and_restore()["journal"]["gaps"] == []
    assert len(institution.rows("clients")) == 2


def test_a_running_shipper_notices_a_dropped_trigger_in_its_next_round(institution):
    institution.back_up()
    with open_repository(institution.config) as repository:
        shipper = journal.Shipper(
            repository, institution.database, institution.schemas, lambda: institution.now_ms
        )
        shipper.ship(always_writes_head=True)
        with institution.database.write() as transaction:
            journal.journal.drop_triggers(transaction, [institution.table("clients")])
        shipper.ship(always_writes_head=True)
    assert institution.lose_and_restore()["journal"]["gaps"] != []
