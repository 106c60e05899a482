"""A subscriber learns what becomes of a record that they were notified of, whatever their filter."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consilium.contracts.writing import corrections
from consilium.gateway.protocols.subscriptions import topics
from consilium.gateway.protocols.subscriptions.sources import Records
from consilium.ingest.validation.sender_addresses import DELETED
from consilium.ledger.execution import Event
from tests.unit.gateway.endpoints import PATIENT, RECORDED_MS, FakeAskers, chart_of
from tests.unit.gateway.protocols.subscriptions.changes_fixtures import result
from tests.unit.gateway.protocols.subscriptions.desk import FakeLedger, NewsCharts, desk

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("fate", ["retracted", "deleted", "restricted", "erased"])
async def test_a_change_to_a_notified_resource_is_sent_regardless_of_the_filter(database, monkeypatch, fate):
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe(topics.RECORD, "full-resource", filters=("Observation?code=2823-3",))
        await one.until(made, "active")
        potassium, sodium, marker = result(b"K"), result(b"N", "2951-2"), result(b"M")
        charts = one.endpoint.charts.by_patient
        charts[PATIENT] = chart_of([potassium, sodium])
        await one.happens(*one.chart.of_types(["Observation"]))
        focus = f"Observation/{potassium.record.hex()}"
        assert (await one.hook.next())["events"] == [(1, focus)]

        tag = {"meta": {"tag": [DELETED]}} if fate == "deleted" else {}
        final = [
            replace(
                result(new, "none", status="entered-in-error", **tag),
                first_record=old.record,
                version_number=2,
            )
            for new, old in ((b"k", potassium), (b"n", sodium))
        ]
        is_readable = fate in ("retracted", "deleted")
        older = [replace(each, is_current=False) for each in (potassium, sodium)]
        charts[PATIENT] = chart_of([*older, *final, marker] if is_readable else [marker])
        one.ledger.current = {each.first_record: None if fate == "erased" else each.record for each in final}
        one.ledger.closed = set() if is_readable else {each.record for each in final}
        for _ in range(2):
            await one.rpc.say(Event(corrections.CORRECTED.name, [PATIENT], bytes(32), 0, RECORDED_MS, b""))
        told = await one.hook.next()
        assert told["events"] == [(2, focus)]
        (entry,) = told["bundle"]["entry"][1:]
        if fate == "retracted":
            assert entry["resource"]["status"] == "entered-in-error"
        else:
            assert (entry["request"], "resource" in entry) == ({"method": "DELETE", "url": focus}, False)
        await one.happens(one.chart.find("Observation", marker.record.hex()))
        assert (await one.hook.next())["events"] == [(3, f"Observation/{marker.record.hex()}")]


async def test_a_resource_that_changes_twice_in_quick_succession_is_not_reported_as_deleted():
    first = replace(result(b"1"), is_current=False)
    second = replace(result(b"2"), first_record=first.record, version_number=2, is_current=False)
    third = replace(result(b"3"), first_record=first.record, version_number=3)
    ledger, charts = FakeLedger(), NewsCharts([chart_of([first, second, third])])
    source, focus = Records(charts, ledger), f"Observation/{first.record.hex()}"
    requester = FakeAskers().one
    ledger.current = {first.record: second.record}
    assert await source.changes(requester, PATIENT, {focus: first.record}) == {}
    ledger.current = {first.record: third.record}
    assert await source.changes(requester, PATIENT, {focus: first.record}) == {focus: third.record}
