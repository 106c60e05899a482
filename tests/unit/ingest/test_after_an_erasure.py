"""An erased record stays out of the chart, and staff learn if that may keep out a different fact."""

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.session import Session
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.matching.conflicts import KEPT_OUT
from consilium.ingest.review.store import ReviewQueue
from tests.unit.ingest.correction_cases import adt, note, potassium
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.repair_fixtures import send
from tests.unit.ingest.sources import Sources


def allergy(hour, name):
    return adt(hour, f"AL1|1|DA|99999^{name}^L|SV|Anaphylaxis")


def diagnosis(hour, name):
    return adt(hour, f"PV1|1|I{'|' * 17}V1\rDG1|1||99999^{name}^L")


CASES = {
    "result": ("Observation", lambda hour: potassium(hour, 4.1), lambda hour: potassium(hour, 6.9)),
    "preliminary result": (
        "Observation",
        lambda hour: potassium(hour, 4.1, "P"),
        lambda hour: potassium(hour, 6.9),
    ),
    "ordered result": (
        "Observation",
        lambda hour: potassium(hour, 4.1, numbers="|K1"),
        lambda hour: potassium(hour, 6.9, numbers="|K1"),
    ),
    "allergy": (
        "AllergyIntolerance",
        lambda hour: allergy(hour, "Latex"),
        lambda hour: allergy(hour, "Penicillin"),
    ),
    "diagnosis": ("Condition", lambda hour: diagnosis(hour, "Gout"), lambda hour: diagnosis(hour, "Sepsis")),
    "note": ("DocumentReference", lambda hour: note(hour, "Continue."), lambda hour: note(hour, "Stop.")),
}
"""The resource type, the message of the erased fact, and the message of another fact."""


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


async def facts(sources, kind):
    """Return the lines of a type's current records, without the original messages."""
    return [
        line for line, resource in await sources.chart(kind) if "hl7-v2" not in str(resource.get("content"))
    ]


async def erase(sources, kind):
    (line,) = await facts(sources, kind)
    wallets, session = ManagedWallets(sources.database), sources.session
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    patient = Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)
    await erasure.request(patient, "objected", record_ids=[line.record])


def notice_count(sources):
    return sum(item.description.message == KEPT_OUT for item in ReviewQueue(sources.database).page())


@pytest.mark.parametrize("route", ["mllp", "file"])
@pytest.mark.parametrize("case", CASES)
async def test_only_different_content_causes_a_notice_and_only_once(sources, case, route):
    kind, erased_fact, other_fact = CASES[case]
    await send(sources, route, erased_fact(1))
    await erase(sources, kind)
    await send(sources, route, erased_fact(2))
    assert (await facts(sources, kind), notice_count(sources)) == ([], 0)
    await send(sources, route, other_fact(3), other_fact(4))
    assert (await facts(sources, kind), notice_count(sources)) == ([], 1)


@pytest.mark.parametrize("resent_value", [4.1, 4.5])
async def test_no_version_of_an_erased_result_returns(sources, resent_value):
    await send(sources, "mllp", potassium(1, 4.1), potassium(2, 4.5, "C"))
    await erase(sources, "Observation")
    await send(sources, "mllp", potassium(3, resent_value))
    assert await sources.chart("Observation") == []
