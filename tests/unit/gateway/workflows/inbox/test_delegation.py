"""A delegated consent reaches the inbox without a further record, as the patient's own consent does."""

from types import SimpleNamespace

from consilium.client.operations.consent import consent
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import following, inbox
from consilium.database.following import Follower
from consilium.database.jobs import failed_items
from consilium.gateway.workflows.inbox.access_warnings import AccessWarnings
from consilium.gateway.workflows.inbox.collector import Collector
from consilium.testkit.memory.network import network


def do(database, work, *arguments):
    for schema in (following.SCHEMA, inbox.SCHEMA, failed_items.SCHEMA):
        database.prepare(schema)
    with database.write() as transaction:
        return work(transaction, *arguments)


async def delegate_to_south(care, job, end_ms):
    """Let West pass its consent on to South, and let a job handle only that event."""
    parent_id, _ = await consent.grant(
        care.patient, care.west.identity, ["TREAT"], not_after_ms=end_ms, transferable=True
    )
    await care.catch_up()
    await job.run_once()
    await consent.pass_on(
        care.west, parent_id, care.south.identity, ["TREAT"], not_before_ms=0, not_after_ms=end_ms
    )
    await care.catch_up()
    await job.run_once()


async def test_a_delegated_consent_wakes_the_check_of_the_missed_records(database):
    async def linked_accounts(patient):
        return ()

    async with network() as care:
        patient, now_ms = care.petra.identity, care.south.clock_ms
        missed = inbox.Check(patient, "missed", now_ms, missed=(bytes(16),), missed_compartments=(bytes(16),))
        do(database, inbox.queue_check, missed, now_ms + 7 * DAY_MS)
        gate = SimpleNamespace(linked_accounts=linked_accounts)
        await delegate_to_south(
            care, Collector(care.south, database, gate, lambda: None).job, now_ms + DAY_MS
        )
        due_times_ms = do(
            database, lambda transaction: [row.due_ms for row in transaction.rows_of(inbox.CHECKS, patient)]
        )
        assert sorted(due_times_ms) == [0, now_ms + 7 * DAY_MS]


async def test_a_delegated_consent_postpones_the_warning(database):
    async with network() as care:
        patient, now_ms = care.petra.identity, care.south.clock_ms
        do(database, following.start, Follower(patient, following.REGISTRATION, "family-doctor", now_ms))
        await consent.grant(care.patient, care.south.identity, ["TREAT"], not_after_ms=now_ms + 10 * DAY_MS)
        await care.catch_up()
        warnings = AccessWarnings(care.south, database)
        await warnings.update(patient)
        await delegate_to_south(care, warnings.job, now_ms + 30 * DAY_MS)
        (item,) = do(database, inbox.of_patient, patient)
        assert item.parts[0].time_ms == now_ms + 30 * DAY_MS
