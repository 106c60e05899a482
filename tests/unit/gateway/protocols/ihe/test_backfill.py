"""The gateway indexes the patients whom an earlier release imported."""

from unittest import mock

import pytest

from consilium.gateway.protocols.ihe import backfill
from consilium.gateway.shared.charts import records as chart_records
from consilium.ingest.matching import patient_index
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.tables import FINGERPRINTS, PATIENT_RECORDS, SCHEMA, TERMS
from consilium.ledger.errors import Refused
from tests.support.jobs import failed_codes
from tests.unit.gateway.protocols.writes.desk import person, pulse

pytestmark = [pytest.mark.integration, pytest.mark.extended]


@pytest.fixture
async def journal(desk):
    """Record two patients, and leave only what release 499cb9f knew: their accounts."""
    await desk.put(person("p1", "81221"))
    await desk.put(person("p2", "70115", "Voss"))
    await desk.record()
    await desk.send("POST", "Observation", pulse("Patient/p1"), 201)
    await desk.record()
    database = desk.writes.store.database
    with database.write() as transaction:
        transaction.execute(TERMS.delete())
        transaction.execute(FINGERPRINTS.delete())
    desk.log_in("consumer", "user/*.rs")
    return IntakeJournal(database)


async def test_the_backfill_resumes_after_an_outage_and_makes_patients_findable(desk, journal, monkeypatch):
    monkeypatch.setattr(backfill, "ACCOUNTS_PER_QUERY", 1)
    assert await desk.search("Patient?given=Nora") == []
    task = backfill.IndexBackfill(journal, desk.care.north)
    with (
        mock.patch.object(backfill, "records_of", side_effect=Refused("rpc.unreachable")),
        pytest.raises(Refused),
    ):
        await task.run()
    await desk.care.pass_time(60_000)  # The account that met the outage is delayed.
    await task.run()
    with mock.patch.object(chart_records, "_read_own", wraps=chart_records._read_own) as reads:
        found = await desk.search("Patient?given=Nora")
    assert {one["name"][0]["family"] for one in found} == {"Udall", "Voss"}
    assert [len(call.args[2]) for call in reads.call_args_list] == [1, 1]
    assert journal.unindexed(b"", 9) == []


async def test_an_unreadable_patient_is_left_for_the_next_start(desk, journal):
    with mock.patch.object(backfill, "read_own_record", return_value=None):
        await backfill.IndexBackfill(journal, desk.care.north).run()
    assert len(journal.unindexed(b"", 9)) == 2


async def test_an_erasure_permanently_removes_a_patient_from_the_index(desk, journal):
    database, (account, other) = journal.database, journal.unindexed(b"", 9)
    await backfill.IndexBackfill(journal, desk.care.north).run()
    database.erase(account, [SCHEMA])
    patient_index.add_recorded(database, account, {bytes(16): b'{"gender": "female"}'})
    with database.read() as transaction:
        for table in (TERMS, PATIENT_RECORDS):
            assert {row.patient for row in transaction.execute(table.select())} == {
                database.patient_ref(other)
            }
    assert [one["id"] for one in await desk.search("Patient?given=Nora")] == [other.hex()]


@pytest.mark.parametrize(("code", "is_complete"), [("rpc.internal", False), ("vault.deleted", True)])
async def test_the_index_is_incomplete_while_an_account_is_only_delayed(desk, journal, code, is_complete):
    with mock.patch.object(backfill, "records_of", side_effect=Refused(code)):
        for _ in range(2):  # The second pass is that of a restarted gateway.
            task = backfill.IndexBackfill(journal, desk.care.north)
            await task.run()
            assert await task.is_complete() == is_complete
    await desk.care.pass_time(60_000)
    await task.run()
    assert (await task.is_complete(), journal.unindexed(b"", 9)) == (True, [])


async def test_an_account_has_the_backfills_own_time_limit(desk, journal, monkeypatch):
    monkeypatch.setattr(backfill, "ACCOUNT_TIMEOUT_S", 0)
    await backfill.IndexBackfill(journal, desk.care.north).run()
    assert failed_codes(journal.database) == ["jobs.timeout"] * 2
