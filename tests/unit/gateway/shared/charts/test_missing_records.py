"""A chart from which an allowed record is missing says so, and other charts do not."""

from __future__ import annotations

import pytest

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts.access import COPIED_S
from consilium.client.operations.consent import consent
from consilium.client.operations.records import corrections
from consilium.client.operations.records.records import Payload, import_records
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.contracts.records import records
from consilium.gateway.shared.charts import openings
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.testkit.memory.network import MemoryNetwork, network
from tests.unit.gateway.shared.charts.cache_fixtures import charts_of, permit, record


async def lose(care: MemoryNetwork, identifier: bytes) -> None:
    known = await care.north.state(records.RECORDS, identifier)
    assert known is not None
    care.service._custody.vault.forget([known.envelope])
    await care.pass_time(int(2_000 * COPIED_S))


async def test_only_a_lost_record_that_the_reader_may_read_makes_a_chart_incomplete(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(openings, "REPAIR_WAIT_S", 0.0)
    async with network() as care:

        async def opened() -> tuple[list[str], bool]:
            chart = await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
            return [one.type for one in chart], chart.is_incomplete

        await record(care, care.petra)
        allergy = await record(care, care.petra, "AllergyIntolerance")
        await lose(care, await record(care, care.petra, "Observation", RESTRICTED))
        await permit(care, care.petra)
        assert await opened() == (["Patient", "Condition", "AllergyIntolerance"], False)
        await lose(care, allergy)
        assert await opened() == (["Patient", "Condition"], True)
        await corrections.correct(care.north, {await record(care, care.petra, "AllergyIntolerance"): allergy})
        await care.tick()
        assert await opened() == (["Patient", "Condition", "AllergyIntolerance"], False)


@pytest.mark.integration
async def test_a_large_record_leaves_a_chart_complete() -> None:
    media = b'{"resourceType":"Media","content":{"contentType":"image/png","data":"%b"}}' % (b"A" * 2**22)
    async with network() as care:
        await import_records(
            care.north,
            care.petra.identity,
            [Payload(media, HeaderFields("Media", "", "application/fhir+json"))],
        )
        await permit(care, care.petra)
        chart = await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
        assert ([entry.type for entry in chart], chart.is_incomplete) == (["Patient", "Media"], False)


async def test_a_chart_that_is_lost_for_good_is_not_described_as_an_outage(monkeypatch):
    monkeypatch.setattr(openings, "REPAIR_WAIT_S", 0.0)
    async with network() as care:
        await lose(care, await record(care, care.petra))
        await permit(care, care.petra)
        chart = await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
        assert (chart.is_incomplete, chart.incompleteness_error().code) == (True, "gateway.records_missing")


@pytest.mark.parametrize(("category", "is_named"), [(GENERAL, True), (RESTRICTED, False)])
async def test_only_a_missing_general_record_names_its_author(monkeypatch, category, is_named):
    monkeypatch.setattr(openings, "REPAIR_WAIT_S", 0.0)
    async with network() as care:
        await record(care, care.petra)
        await lose(care, await record(care, care.petra, "Observation", category))
        await permit(care, care.petra, compartments=consent.EVERYTHING)
        chart_read = await charts_of(care).reload(
            FhirRequester(care.south), care.petra.identity, permitted_only=False
        )
        assert chart_read.chart.is_incomplete
        assert chart_read.missing_authors == ({care.north.identity} if is_named else set())
