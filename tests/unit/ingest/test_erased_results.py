"""An erased result stays out of the chart, but it does not keep out another result of the same test and day."""

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.session import Session
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.matching.conflicts import BOTH_STAY
from consilium.ingest.review.store import ReviewQueue
from tests.unit.ingest.correction_cases import potassium
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.repair_fixtures import send
from tests.unit.ingest.sources import Sources


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


async def erase_the_result(sources):
    ((line, _),) = await sources.chart("Observation")
    wallets, session = ManagedWallets(sources.database), sources.session
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    patient = Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)
    await erasure.request(patient, "objected", record_ids=[line.record])


@pytest.mark.parametrize("route", ["mllp", "file"])
@pytest.mark.parametrize("status", ["F", "P"])
async def test_another_result_without_an_order_number_is_recorded_after_an_erasure(sources, route, status):
    await send(sources, route, potassium(1, 4.1))
    await erase_the_result(sources)
    await send(sources, route, potassium(2, 6.9, status), potassium(3, 6.9), potassium(4, 6.9))
    assert len(await sources.chart("Observation")) == 1
    messages = [item.description.message for item in ReviewQueue(sources.database).page()]
    assert BOTH_STAY in messages


@pytest.mark.parametrize(
    ("value", "status", "numbers"), [(4.1, "F", "|"), (4.1, "P", "|"), (4.5, "C", "|"), (4.5, "F", "|K1")]
)
async def test_an_erased_result_does_not_return_by_a_repetition_or_a_correction(
    sources, value, status, numbers
):
    await send(sources, "mllp", potassium(1, 4.1, numbers=numbers))
    await erase_the_result(sources)
    await send(sources, "mllp", potassium(2, value, status, numbers))
    assert await sources.chart("Observation") == []


async def test_an_earlier_version_of_an_erased_result_does_not_return(sources):
    await send(sources, "mllp", potassium(1, 4.1), potassium(2, 4.5, "C"))
    await erase_the_result(sources)
    await send(sources, "mllp", potassium(3, 4.1))
    assert await sources.chart("Observation") == []
