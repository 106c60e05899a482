"""A day's readings become one record, even if the outcome of the first attempt was unknown."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from consilium.applications.devices.tests.home import DAY_MS, home, reading
from consilium.applications.devices.workflows.recording import record_due
from consilium.client.operations.charts import charts
from consilium.client.operations.records import corrections
from consilium.client.session import RefusedByLedger
from consilium.testkit.memory.network import code_of
from tests.unit.client.faults import fail_over


@pytest.fixture
async def at(tmp_path):
    async with home(tmp_path) as found:
        await found.measure(1)
        await found.pass_time(2 * DAY_MS)
        yield found


async def record(at):
    """Record what is due a day from now, when any postponed day is due again."""
    await at.pass_time(DAY_MS)
    return await record_due(at.care.north, at.book, at.owner, at.now_ms)


async def record_count(at):
    await at.care.tick()
    return len(await charts.read_chart(at.care.patient, [at.care.rpc], "PATRQT", at.care.petra.identity))


async def test_a_day_is_not_recorded_twice_after_a_failover(at):
    fail_over(at.care, "identity.key_not_authorised")
    await code_of(record_due(at.care.north, at.book, at.owner, at.now_ms))
    await record(at)
    assert await record_count(at) == 1


async def test_a_rejected_correction_does_not_duplicate_the_daily_record(at, monkeypatch):
    measured_ms = at.now_ms - 2 * DAY_MS
    await record(at)
    await at.gateway.ingest([reading(2, measured_ms + 1, 103, arrived_ms=None)])
    monkeypatch.setattr(
        corrections, "correct", AsyncMock(side_effect=RefusedByLedger("corrections.unknown_record"))
    )
    (second,) = await record(at)
    assert (second.version, second.refusal.code) == (2, "corrections.unknown_record")
    assert await record(at) == []
    assert await record_count(at) == 2


async def test_a_correction_that_the_ledger_may_accept_later_is_retried(at, monkeypatch):
    measured_ms = at.now_ms - 2 * DAY_MS
    (first,) = await record(at)
    await at.gateway.ingest([reading(2, measured_ms + 1, 103, arrived_ms=None)])
    with monkeypatch.context() as patched:
        patched.setattr(corrections, "correct", AsyncMock(side_effect=RefusedByLedger("quota.patient_full")))
        (second,) = await record(at)
    assert second.refusal.code == "quota.patient_full"
    assert await record(at) == []
    await at.care.tick()
    assert await corrections.newest(at.care.north, [first.record]) == [second.record]
