"""An import does not report success while another process is still protecting the chart's earlier records."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from consilium.ingest.matching import dependencies
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.tables import RECLASSIFICATIONS
from consilium.ingest.reclassification import with_journal
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

PATIENT, NOW_MS = b"a" * 16, 1_000


@pytest.fixture
def claimed_chart(database, monkeypatch):
    """Provide a queued chart that another process has claimed."""
    monkeypatch.setattr(with_journal, "wait_until_visible", AsyncMock())
    monkeypatch.setattr(with_journal, "CLAIM_WAIT", Retry(first_s=0.01, within_s=30))
    journal, run_pass = IntakeJournal(database), AsyncMock()
    journal.queue_reclassification(PATIENT)
    session = SimpleNamespace(clock_ms=NOW_MS, rpc=None)
    return SimpleNamespace(
        journal=journal,
        request=dependencies.claim(database, PATIENT, NOW_MS, with_journal.CLAIM_MS),
        run_pass=run_pass,
        protect=lambda: with_journal.protect_queued(session, journal, PATIENT, run_pass),
    )


@pytest.mark.parametrize("is_finished", [True, False])
async def test_an_import_waits_for_the_claim_and_does_the_work_that_is_left(
    database, claimed_chart, is_finished
):
    protection = asyncio.create_task(claimed_chart.protect())
    _, waiting_tasks = await asyncio.wait([protection], timeout=0.1)
    assert waiting_tasks
    if is_finished:
        await database.run(dependencies.finish, database, PATIENT, claimed_chart.request)
    else:
        await database.run(claimed_chart.journal.queue_reclassification, PATIENT)
    await protection
    assert claimed_chart.run_pass.called != is_finished
    assert not await database.run(dependencies.is_queued, database, PATIENT, NOW_MS)


async def test_an_import_says_that_the_claim_has_outlasted_its_wait(database, claimed_chart, monkeypatch):
    monkeypatch.setattr(with_journal, "CLAIM_WAIT", Retry(attempts=3))
    with pytest.raises(Refused, match=r"bundle\.not_protected"):
        await claimed_chart.protect()
    assert await database.run(dependencies.is_queued, database, PATIENT, NOW_MS)


async def test_an_import_does_not_wait_for_its_charts_turn_after_an_upgrade(
    database, claimed_chart, monkeypatch
):
    def queue_as_an_upgrade_does():
        with database.write() as transaction:
            transaction.execute(RECLASSIFICATIONS.update().values(account=None, request=b""))

    monkeypatch.setattr(with_journal, "CLAIM_WAIT", Retry(attempts=1))
    await database.run(queue_as_an_upgrade_does)
    await claimed_chart.protect()
    assert await database.run(dependencies.queued_among, database, [PATIENT]) == [PATIENT]
