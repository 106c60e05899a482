"""A later HL7 v2 message changes an order's status or corrects a report's time, in a file as over MLLP."""

from __future__ import annotations

import pytest

from consilium.ingest.review.store import ReviewQueue
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import Sources, hl7, report

pytestmark = [
    pytest.mark.integration,
    pytest.mark.parametrize("route", ["file", "mllp"]),
    pytest.mark.extended,
]

POTASSIUM, SODIUM = "2823-3", "2951-2"


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


async def send(sources, route, *messages):
    for one in messages:
        await getattr(sources, route)(one)
        await sources.drain()


def warfarin(hour, number, control="NW", dose="5"):
    return hl7("RDE^O11", hour, f"ORC|{control}|{number}", f"RXE||855332^Warfarin^RXNORM|{dose}||mg")


async def orders(sources, kind="MedicationRequest"):
    return {one["identifier"][0]["value"]: one for _, one in await sources.chart(kind)}


def notices(sources):
    return [one.description.label.split()[0] for one in ReviewQueue(sources.database).page()]


async def test_an_order_control_without_details_changes_the_orders_status(sources, route):
    await send(sources, route, warfarin(8, "P1"), hl7("ORM^O01", 8, "ORC|NW|P2", "OBR|1|P2||2823-3^K^LN"))
    before = (await orders(sources))["P1"]
    await send(sources, route, hl7("ORM^O01", 10, "ORC|HD|P1", "ORC|CA|P2", "OBR|1|P2"))
    assert (await orders(sources))["P1"] == before | {"status": "on-hold"}
    assert (await orders(sources, "ServiceRequest"))["P2"]["status"] == "revoked"
    late = hl7("RDE^O11", 11, "ORC|RL|P1"), warfarin(9, "P1", "XO", "3")
    await send(sources, route, hl7("RDE^O11", 12, "ORC|DC|P1"), *late)
    ((_, order),) = await sources.chart("MedicationRequest")
    dose = order["dosageInstruction"][0]["doseAndRate"][0]["doseQuantity"]["value"]
    assert (order["status"], dose, notices(sources)) == ("stopped", 3, [])


async def test_a_status_change_waits_for_its_order_and_is_reported(sources, route):
    await send(sources, route, hl7("RDE^O11", 9, "ORC|SC|P1|||CM"))
    assert notices(sources) == ["Order"]
    await send(sources, route, warfarin(8, "P1"))
    assert (await orders(sources))["P1"]["status"] == "completed"


async def test_a_correction_with_another_time_replaces_the_report(sources, route):
    correction = report(9, "C", {POTASSIUM: 3}, taken="0530")
    await send(sources, route, report(8, "F", {POTASSIUM: 1, SODIUM: 2}), correction)
    reports = [one["status"] for _, one in await sources.chart("DiagnosticReport")]
    assert (await sources.values(), reports, notices(sources)) == ([3], ["corrected"], [])


async def test_a_report_replaced_by_mistake_is_restored_when_the_report_to_be_corrected_arrives(
    sources, route
):
    correction, late = (
        report(12, "C", {POTASSIUM: 3}, taken="1000"),
        report(11, "F", {POTASSIUM: 2}, taken="1000"),
    )
    await send(sources, route, report(7, "F", {POTASSIUM: 1}), correction, late)
    assert (await sources.values(), len(await sources.chart("DiagnosticReport"))) == ([1, 3], 2)
    await send(sources, route, report(13, "C", {POTASSIUM: 4}, taken="0800"))
    assert (await sources.values(), notices(sources)) == ([1, 3, 4], ["DiagnosticReport"])


async def test_an_order_is_discontinued_under_the_fillers_number(sources, route):
    await send(sources, route, warfarin(8, "P1|F1"), warfarin(9, "|F1", "DC"))
    assert [one["status"] for _, one in await sources.chart("MedicationRequest")] == ["stopped"]


@pytest.mark.parametrize("step", [1, -1])
async def test_an_order_control_without_details_may_have_only_the_filler_number(sources, route, step):
    messages = [warfarin(8, "P1|F1"), hl7("RDE^O11", 9, "ORC|DC||F1")]
    await send(sources, route, warfarin(8, "P2|F2"), *messages[::step])
    statuses = {number: one["status"] for number, one in (await orders(sources)).items()}
    assert statuses == {"P1": "stopped", "P2": "active"}


async def test_a_report_keeps_one_value_if_its_order_numbers_change(sources, route):
    def numbered(numbers, *arguments):
        return report(*arguments).replace("OBR|1||F1", f"OBR|1|{numbers}")

    await send(sources, route, numbered("P1|", 8, "P", {POTASSIUM: 1, SODIUM: 2}))
    await send(sources, route, numbered("P1|F1", 9, "C", {POTASSIUM: 3}))
    assert (await sources.values(), len(await sources.chart("DiagnosticReport"))) == ([3], 1)
    await send(sources, route, numbered("P1|", 10, "W", {POTASSIUM: 3}))
    assert await sources.values() == []


async def test_a_cancelled_report_withdraws_its_results(sources, route):
    await send(
        sources, route, report(8, "P", {POTASSIUM: 1}), report(10, "X", {}), report(9, "P", {SODIUM: 2})
    )
    reports = [one["status"] for _, one in await sources.chart("DiagnosticReport")]
    assert (await sources.values(), reports) == ([], ["cancelled"])
