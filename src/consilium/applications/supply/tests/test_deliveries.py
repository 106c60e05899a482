"""Deliveries that span several files, and events and lots that an earlier release recorded."""

from __future__ import annotations

import json
from datetime import date

import msgspec
import pytest

from consilium.applications.supply.formats import documents
from consilium.applications.supply.model import expiry
from consilium.applications.supply.tests.market import (
    LAST_DAY,
    MAKER,
    PHARMACY,
    case,
    document,
    event,
    lot,
    made,
    pack,
    packed,
    packs,
    sent,
    trade,
    wrong,
)
from consilium.applications.supply.tests.outside_goods_fixtures import FOREIGN, SUPPLIER, asked, stock
from consilium.applications.supply.workflows import capture
from consilium.applications.supply.workflows.event_inputs import ReportedEvent
from consilium.ledger.errors import Refused

RELEASED_HASH = "ni:///sha-256;5cfd046673fee67f7bd1ac1e0c605f98538656768c1a658600d7176c767dad10?ver=CBV2.0"
"""The hash that the earlier release calculated for `cooled_lot`."""


def cooled_lot(event_id=None, is_wrong=False):
    report = {"type": "Temperature", "component": "cbv:Comp-x", "value": 2**53 + 1, "bizRules": "urn:x:cold"}
    quantity = [{"epcClass": lot(), "quantity": 5}]
    one = made(0, [], name="A1", quantityList=quantity, sensorElementList=[{"sensorReport": [report]}])
    one = {name: value for name, value in (one | {"eventID": event_id, "ex:copy": "1"}).items() if value}
    whole = json.loads(document(wrong(one) if is_wrong else one))
    whole["@context"].append({"ex": "https://example.com/"})
    return json.dumps(whole | {"ex:ignoreFields": ["ex:copy"]}).encode()


@pytest.mark.parametrize("event_id", [None, "urn:x:1"])
async def test_an_event_that_an_earlier_release_recorded_is_known_and_can_be_retracted(tmp_path, event_id):
    (parsed,) = documents.read(cooled_lot(event_id))
    assert parsed.hash != RELEASED_HASH
    released = msgspec.structs.replace(parsed, id=event_id or RELEASED_HASH, hash=RELEASED_HASH)
    async with trade(tmp_path) as here:
        recorder = capture.Recorder(here.sessions[MAKER], here.books[MAKER])
        await recorder.record([ReportedEvent(released, b"earlier")])
        (again,) = await recorder.capture(cooled_lot(event_id))
        assert (again.refusal, again.is_known) == (None, True)
        assert [one["held"] for one in await stock(here, MAKER)] == [5]
        (retracted,) = await recorder.capture(cooled_lot(event_id, is_wrong=True))
        assert (retracted.refusal, retracted.is_known) == (None, False)


def test_an_earlier_releases_placeholder_date_is_not_reported_as_a_lots_expiry_date():
    placeholder, month_end = date(2037, 1, 1), date(2037, 1, 31)
    assert expiry.last_day_of(expiry.midnight_after(placeholder), is_outside=False) is None
    assert expiry.placeholder_day(expiry.midnight_after(placeholder)) == placeholder
    assert expiry.last_day_of(expiry.midnight_after(month_end), is_outside=False) == month_end
    stated = expiry.end_of(placeholder, 0, is_outside=False)
    assert expiry.last_day_of(stated, is_outside=False) == placeholder


async def test_a_recall_of_one_pack_covers_the_packs_of_its_lot_without_an_expiry_date(tmp_path):
    undated = made(0, packs(1, 1)) | {"ilmd": {"cbvmda:lotNumber": "LA26"}}
    recall = event(2, MAKER, "inspecting", packs(2, 1), disposition="recalled")
    async with trade(tmp_path) as here:
        assert await here.record(MAKER, undated, made(1, packs(2, 1)), recall) == ["ok"] * 3
        assert (await asked(here, MAKER, pack(1))).against.code == "supply.recalled"


async def test_a_delivery_can_span_several_files(tmp_path):
    events = [
        sent(2, SUPPLIER, PHARMACY, [case(1)]),
        packed(1, SUPPLIER, case(1), FOREIGN),
        made(0, FOREIGN, SUPPLIER, "Q4"),
    ]
    paths = [tmp_path / f"{number}.json" for number in range(4)]
    for path, raw in zip(paths, [*map(document, events), b"{}"], strict=True):
        path.write_bytes(raw)
    async with trade(tmp_path) as here:
        assert await here.record(PHARMACY, events[0]) == ["no_contents"]
        files = capture.Recorder(here.sessions[PHARMACY], here.books[PHARMACY]).capture_files(paths)
        for expected in paths[:3]:
            path, (outcome,) = await anext(files)
            assert (path, outcome.refusal) == (expected, None)
        with pytest.raises(Refused, match=r"3\.json"):
            await anext(files)
        found = [(one["lot"], one["last_day"], one["coming"]) for one in await stock(here, PHARMACY)]
        assert found == [("Q4", LAST_DAY, 3)]
