"""An HL7 v2 message reads only its related records, however long the chart is, and still finds its earlier versions."""

from __future__ import annotations

from collections import Counter

import pytest

from consilium.database import DatabaseTransaction
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.tables import MARKS, RECLASSIFICATIONS, SUMMARIES
from tests.unit.ingest.queue.pipeline_fixtures import opened as opened
from tests.unit.ingest.sources import NORA, Sources, hl7, observation, report

pytestmark = pytest.mark.integration

POTASSIUM, SODIUM = "2823-3", "2951-2"


@pytest.fixture
def related_records_suffice():
    """Switch off the second comparison, whose reads would be counted too."""


@pytest.fixture
def database_setting(database_url):
    return database_url


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


@pytest.fixture
def cost_of(sources, monkeypatch):
    """Provide a function that records a message, and counts the values and fingerprints that were decrypted."""
    counts, unpack = Counter[str](), DatabaseTransaction.unpack

    def counting_unpack(transaction, ciphertext, kind):
        value = unpack(transaction, ciphertext, kind)
        if kind == list[RecordFingerprint]:
            counts.update(rows=1, fingerprints=len(value))
        return value

    async def cost(message):
        counts.clear()
        await sources.mllp(message)
        await sources.drain()
        return counts["rows"], counts["fingerprints"]

    monkeypatch.setattr(DatabaseTransaction, "unpack", counting_unpack)
    return cost


async def test_a_result_its_duplicate_and_its_correction_cost_the_same_in_a_longer_chart(sources, cost_of):
    async def costs_of_order(order, value):
        first_values, corrected_values = {POTASSIUM: value, SODIUM: value + 1}, {POTASSIUM: value + 2}
        versions = ((8, "F", first_values), (8, "F", first_values), (9, "C", corrected_values))
        return [await cost_of(report(*version, order)) for version in versions]

    await cost_of(report(7, "F", {POTASSIUM: 1}, "FIRST"))
    short_chart_costs = await costs_of_order("SHORT", 10)
    for number in range(5):
        await cost_of(report(7, "F", {POTASSIUM: 2}, f"OTHER{number}"))
    assert await costs_of_order("LONG", 20) == short_chart_costs
    assert short_chart_costs[0] == (0, 0)
    assert all(row_count for row_count, _ in short_chart_costs[1:])
    assert [value for value in await sources.values() if value >= 10] == [12, 22]


async def test_a_correction_finds_its_result_in_a_chart_of_an_earlier_release(sources, cost_of):
    await cost_of(report(8, "F", {POTASSIUM: 1}, "A"))
    await cost_of(report(8, "F", {POTASSIUM: 2}, "B"))
    old_summary = sources.journal.summary(sources.account())[:4]
    with sources.database.write() as transaction:
        packed_summary = transaction.pack(sources.database.patient_ref(sources.account()), old_summary)
        transaction.execute(SUMMARIES.update().values(summary=packed_summary))
        transaction.execute(MARKS.delete())
    await cost_of(report(9, "C", {POTASSIUM: 3}, "A"))
    row_count, _ = await cost_of(report(9, "C", {POTASSIUM: 4}, "B"))
    assert (row_count, await sources.values()) == (1, [3, 4])


async def test_a_late_sensitive_order_still_has_its_result_classified_again(sources, cost_of):
    def is_queued():
        with sources.database.read() as transaction:
            return transaction.execute(RECLASSIFICATIONS.select()).first() is not None

    order_number = {"identifier": {"system": "urn:oid:1.2.9", "value": "P7"}}
    await sources.connector(NORA, observation("early", 5, basedOn=[order_number]))
    await sources.drain()
    assert not is_queued()
    await cost_of(
        hl7("ORM^O01", 8, "ORC|NW|P7^^1.2.9^ISO", "OBR|1|P7^^1.2.9^ISO||75622-1^HIV 1 and 2 tests^LN")
    )
    assert is_queued()
