"""One decision opens another institution's long chart, and a slow opening keeps its work."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import replace

import pytest

from consilium.client.custody import anchoring
from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import accesses_of
from consilium.client.operations.records import corrections
from consilium.client.operations.records.records import HeaderFields, Payload, import_records
from consilium.contracts.access import access
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.classes import HIV, SUBSTANCE_USE
from consilium.contracts.kernel.conditions import Condition
from consilium.gateway.protocols.bulk.export.copies import ExportPolicy
from consilium.gateway.shared.charts import openings, records as chart_records
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger import codec
from consilium.node.custody import custodian as custody
from consilium.testkit.memory.network import HEADER, MemoryNetwork, code_of, network
from tests.unit.gateway.endpoints import served
from tests.unit.gateway.protocols.writes.desk import read_as_author
from tests.unit.gateway.shared.charts.cache_fixtures import Custodian, charts_of, permit, record, write

OBSERVATIONS = 20
WHOLE_CHART = {"Patient": 1, "Condition": 2, "Observation": OBSERVATIONS}


@pytest.fixture
async def care(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[MemoryNetwork]:
    monkeypatch.setattr(openings, "STAGED_RECORDS_MIN", 16)
    monkeypatch.setattr(openings, "STAGED_SEGMENT_RECORDS_MIN", 16)
    monkeypatch.setattr(openings, "AFTER_SUMMARY_S", 0.0)
    async with network() as care:
        await write(care, ["Observation"] * OBSERVATIONS + ["Condition"] * 2)
        yield care


@pytest.fixture
def custodian(care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch) -> Custodian:
    custodian = Custodian(care)
    monkeypatch.setattr(care.rpc, "release", custodian)
    return custodian


def types_in(chart: OpenChart) -> Counter[str]:
    return Counter(entry.type for entry in chart)


async def named_counts(care: MemoryNetwork) -> list[int | None]:
    """Return how many records each logged verdict names, or None for a whole compartment."""
    await care.catch_up()
    return [line.records for line in await accesses_of(care.rpc, care.petra.identity)]


async def open_summary(care: MemoryNetwork, charts: OpenCharts, custodian: Custodian) -> OpenChart:
    custodian.may_finish.clear()
    return await charts.open(FhirRequester(care.south, accepts_incomplete=True), care.petra.identity)


@pytest.mark.parametrize("is_old", [False, True])
async def test_one_decision_that_names_no_record_opens_the_chart(
    care: MemoryNetwork, custodian: Custodian, is_old: bool
) -> None:
    await permit(care, care.petra)
    custodian.is_old = is_old
    chart = await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
    assert (types_in(chart), chart.is_incomplete) == (WHOLE_CHART, False)
    assert await named_counts(care) == [None]
    assert custodian.page_sizes == ([22] if is_old else [2, 22])
    ((transaction, _),) = {entry.decision for entry in chart if entry.decision}
    decision = await care.south.state(access.DECISIONS, transaction, access.operation_bytes(0))
    assert len(codec.encode(decision)) < 500


async def test_updates_and_records_with_several_categories_are_requested_by_id(care: MemoryNetwork) -> None:
    await write(care, ["Procedure"], (SUBSTANCE_USE, HIV))
    await permit(care, care.petra, compartments="everything")
    charts, requester = charts_of(care), FhirRequester(care.south)
    await charts.open(requester, care.petra.identity)
    await write(care, ["Goal"] * 17)
    charts.mark_outdated(care.petra.identity)
    assert types_in(await charts.open(requester, care.petra.identity))["Goal"] == 17
    assert await named_counts(care) == [None, 1, 17]


async def test_a_refused_chart_names_no_record_either(care: MemoryNetwork) -> None:
    assert (
        await code_of(charts_of(care).open(FhirRequester(care.south), care.petra.identity))
        == "gateway.denied"
    )
    assert set(await named_counts(care)) == {None}


async def test_an_unfinished_opening_starts_again_when_the_permissions_change(care, custodian):
    await permit(care, care.petra)
    charts = charts_of(care)
    await open_summary(care, charts, custodian)
    await permit(care, care.petra, compartments="everything")
    charts.mark_outdated(care.petra.identity)
    await open_summary(care, charts, custodian)
    assert await named_counts(care) == [None, None]
    custodian.may_finish.set()
    assert types_in(await charts.open(FhirRequester(care.south), care.petra.identity)) == WHOLE_CHART


async def test_the_summary_comes_first_and_the_rest_follows_under_the_same_decision(
    care: MemoryNetwork, custodian: Custodian
) -> None:
    await permit(care, care.petra)
    charts, requester = charts_of(care), FhirRequester(care.south)
    summary = await open_summary(care, charts, custodian)
    assert (types_in(summary), summary.is_incomplete) == ({"Patient": 1, "Condition": 2}, True)
    assert await open_summary(care, charts, custodian) is summary
    custodian.may_finish.set()
    async with asyncio.timeout(20):
        while not charts.has_news(requester, care.petra.identity):
            await care.tick()
    chart = await charts.open(requester, care.petra.identity)
    assert (types_in(chart), chart.is_incomplete) == (WHOLE_CHART, False)
    assert (await named_counts(care), custodian.page_sizes) == ([None], [2, 22])


async def test_a_request_that_times_out_loses_no_work(
    care: MemoryNetwork, custodian: Custodian, monkeypatch: pytest.MonkeyPatch
) -> None:
    await permit(care, care.petra)
    charts, requester = charts_of(care), FhirRequester(care.south)
    custodian.may_finish.clear()
    with monkeypatch.context() as patch:
        patch.setattr(openings, "OPENING_S", 0.0)
        assert await code_of(charts.open(requester, care.petra.identity)) == "gateway.unreachable"
    custodian.may_finish.set()
    assert types_in(await charts.open(requester, care.petra.identity)) == WHOLE_CHART
    assert (await named_counts(care), custodian.page_sizes) == ([None], [2, 22])


async def test_an_outage_leaves_the_chart_incomplete_and_needs_no_new_decision(
    care: MemoryNetwork, custodian: Custodian
) -> None:
    await permit(care, care.petra)
    charts, requester = charts_of(care), FhirRequester(care.south)
    custodian.is_down = True
    assert (await charts.open(requester, care.petra.identity)).is_incomplete
    custodian.is_down = False
    chart = await charts.open(requester, care.petra.identity)
    assert (types_in(chart), chart.is_incomplete) == (WHOLE_CHART, False)
    assert await named_counts(care) == [None]


async def test_a_revocation_ends_an_unfinished_opening(care: MemoryNetwork, custodian: Custodian) -> None:
    consent_id = await permit(care, care.petra)
    charts = charts_of(care)
    await open_summary(care, charts, custodian)
    await consent.revoke(care.patient, consent_id)
    await care.tick()
    charts.close_of(care.petra.identity)
    assert not charts.has_others
    custodian.may_finish.set()
    assert await code_of(charts.open(FhirRequester(care.south), care.petra.identity)) == "gateway.denied"
    assert custodian.page_sizes == [2]


async def test_a_worklist_row_fetches_only_its_types(care: MemoryNetwork, custodian: Custodian) -> None:
    await record(care, care.petra, "CarePlan")
    await permit(care, care.petra)
    charts, requester = charts_of(care), FhirRequester(care.south)
    row = await charts.open(requester.for_excerpt("CarePlan"), care.petra.identity)
    assert (types_in(row), row.is_incomplete) == ({"Patient": 1, "CarePlan": 1}, False)
    assert await charts.open(requester.for_excerpt(), care.petra.identity) is row
    assert custodian.page_sizes == [1]
    # A search follows references, so the row's chart does not answer it.
    searcher = replace(requester, searched_types=frozenset({"CarePlan"}))
    assert types_in(await charts.open(searcher, care.petra.identity)) == WHOLE_CHART | {"CarePlan": 1}
    assert await named_counts(care) == [None]


async def test_an_export_may_copy_the_records_of_a_whole_compartment(care: MemoryNetwork) -> None:
    await permit(care, care.petra)
    chart = await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
    copies = ExportPolicy(FhirRequester(care.south), care.south.clock_ms)
    assert Counter(copy.entry.type for copy in await copies.of(chart)) == WHOLE_CHART


async def test_records_that_a_condition_excludes_are_neither_named_nor_missed(care: MemoryNetwork) -> None:
    await consent.grant_provisions(
        care.patient,
        [
            Provision(
                depth=0,
                effect="permit",
                actors=[care.south.identity],
                purposes=["TREAT"],
                compartments=None,
                not_before=0,
                not_after=consent.FOREVER,
                conditional=True,
            )
        ],
        conditions=[Condition(0, resource_types=["Condition"])],
    )
    chart = await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
    assert (types_in(chart), chart.is_incomplete) == ({"Patient": 1, "Condition": 2}, False)
    assert await named_counts(care) == [None]


async def test_a_correction_and_a_record_that_are_written_during_an_opening_arrive(
    care: MemoryNetwork, custodian: Custodian
) -> None:
    old_id = await record(care, care.petra, "AllergyIntolerance")
    await permit(care, care.petra)
    charts = charts_of(care)
    assert old_id in {entry.record for entry in await open_summary(care, charts, custodian)}
    new_id, goal_id = [await record(care, care.petra, name) for name in ("AllergyIntolerance", "Goal")]
    await corrections.correct(care.north, {new_id: old_id})
    await care.catch_up()
    charts.mark_outdated(care.petra.identity)
    summary = await open_summary(care, charts, custodian)
    assert summary.is_incomplete
    assert old_id not in {entry.record for entry in summary}
    custodian.may_finish.set()
    chart = await charts.open(FhirRequester(care.south), care.petra.identity)
    assert {entry.record for entry in chart.of_types(["AllergyIntolerance", "Goal"])} == {new_id, goal_id}
    assert (types_in(chart)["Observation"], chart.is_incomplete) == (OBSERVATIONS, False)


async def test_a_withheld_record_is_in_no_row_summary_or_chart(care: MemoryNetwork) -> None:
    record_id = await record(care, care.petra, "Flag")
    await permit(care, care.petra)
    await consent.withhold(care.patient, record_id, HeaderFields("Flag", "1", "application/fhir+json"))
    await care.catch_up()
    charts, requester = charts_of(care), FhirRequester(care.south)
    for reader in (requester.for_excerpt("Flag"), replace(requester, accepts_incomplete=True), requester):
        chart = await charts.open(reader, care.petra.identity)
        assert "Flag" not in types_in(chart)
    assert types_in(chart) == WHOLE_CHART


@pytest.mark.integration
async def test_a_read_by_id_does_not_report_an_arriving_record_as_absent(
    care: MemoryNetwork, custodian: Custodian, monkeypatch: pytest.MonkeyPatch
) -> None:
    await permit(care, care.petra)
    requester = FhirRequester(care.south)
    whole_chart = await charts_of(care).open(requester, care.petra.identity)
    path = f"Observation/{whole_chart.of_types(['Observation'])[0].id}"
    charts = charts_of(care)
    async with served(charts) as endpoint:
        endpoint.askers.one = requester
        await open_summary(care, charts, custodian)
        with monkeypatch.context() as patch:
            patch.setattr(openings, "OPENING_S", 0.0)
            await endpoint.get(path, 503)
        custodian.may_finish.set()
        await endpoint.get(path)
        await endpoint.get(f"Observation/{bytes(16).hex()}", 404)


async def test_idle_rows_do_not_displace_a_running_opening(
    care: MemoryNetwork, custodian: Custodian, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(openings, "UNATTENDED_MAX", 1)
    await permit(care, care.petra)
    charts, requester = charts_of(care), FhirRequester(care.south)
    await open_summary(care, charts, custodian)
    await charts.open(replace(requester, purpose="COC").for_excerpt("Condition"), care.petra.identity)
    custodian.may_finish.set()
    assert types_in(await charts.open(requester, care.petra.identity)) == WHOLE_CHART
    assert await named_counts(care) == [None, None]


async def test_a_chart_with_more_records_than_one_verdict_releases_omits_none(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The institution's own records take up the positions of a whole compartment's release too.
    await import_records(care.south, care.petra.identity, [Payload(b"{}", HEADER)] * 2)
    await write(care, ["Flag"])
    for module in (custody, chart_records):
        monkeypatch.setattr(module, "RELEASED_RECORDS_MAX", OBSERVATIONS + 3)
    monkeypatch.setattr(chart_records, "_read_own", read_as_author)
    await permit(care, care.petra)
    row = await charts_of(care).open(FhirRequester(care.south).for_excerpt("Flag"), care.petra.identity)
    assert (types_in(row)["Flag"], row.is_incomplete) == (1, False)


@pytest.mark.parametrize(("single_count", "page_sizes"), [(0, [22]), (24, [2, 46])])
async def test_the_summary_comes_first_only_if_most_records_are_outside_segments(
    care, custodian, monkeypatch, single_count, page_sizes
):
    monkeypatch.setattr(openings, "STAGED_SEGMENT_RECORDS_MIN", 1_000)
    monkeypatch.setattr(anchoring, "SEGMENT_RECORDS_MAX", 1)
    if single_count:
        await write(care, ["Observation"] * single_count)
    await permit(care, care.petra)
    await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
    assert custodian.page_sizes == page_sizes
