"""Exports reach the store whole, in the right zone, raise alerts, and are refused for an erased account."""

import json
from datetime import UTC, datetime
from functools import partial
from importlib import import_module
from zoneinfo import ZoneInfo

import pytest

from consilium.applications.devices.cli.commands import app
from consilium.applications.devices.database import alerts, assignments, device_zones
from consilium.applications.devices.database.days import readings
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.model.alert_rules import read_rules
from consilium.applications.devices.model.descriptions import measured
from consilium.applications.devices.model.measurements import GLUCOSE
from consilium.applications.devices.model.readings import Reading, Value
from consilium.applications.devices.tests.commands_fixtures import PETRA, here as here
from consilium.applications.devices.tests.exports import apple, archive, dexcom, libreview, record
from consilium.applications.devices.tests.file_import_fixtures import BERLIN, DEVICE, imported, watch
from consilium.applications.devices.tests.home import DAY_MS, HOUR_MS, MINUTE_MS, bind, clock, home, reading
from consilium.applications.devices.workflows import hub
from consilium.applications.devices.workflows.listener import Tally, ingest_lines
from consilium.client.operations.charts import erasure
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.testkit.memory.commands import MemoryNode


def stored(book, who):
    return book.ask(lambda one: readings(one, assignments.person_of(one, who), 0, 2**62))


def test_an_export_is_imported_in_the_time_zone_of_its_device(tmp_path):
    def run(*typed, status=0):
        return MemoryNode().run(import_module(app.lazy_modules[typed[0]]).app, *typed, status=status)

    (tmp_path / "sensor.csv").write_text(dexcom(90, "Low"))
    run("bind", "S1", "--patient", PETRA, "--since", "30d", "--zone", "Asia/Tokyo")
    done = run("gateway", "sensor.csv", "--device", "S1")
    assert done["kept"] == 2
    assert "Times without a zone were read in Asia/Tokyo, the device's zone." in done["reading_notes"]
    first, low = run("readings", "S1", "--since", "30d")["readings"]
    assert first["taken_ms"] == datetime(2023, 11, 12, 21, tzinfo=UTC).timestamp() * 1000
    assert (low["values"][0]["number"], low["values"][0]["bound"]) == (None, "<")
    assert run("zone", "S1", "institution")["zone"] is None
    assert run("confirm") == run("confirm", "S1") == {"confirmed": 0, "taken_up": 0}
    assert run("zone", "S1", "Mars/Base", status=2)["error"]["code"] == "cli.bad_value"


async def test_each_line_uses_the_zone_of_its_own_device(tmp_path):
    async with home(tmp_path) as at:
        await bind(at.book, at.care.petra.identity, device="D2")
        await at.book.change(lambda one: device_zones.set_zone(one, 1, ZoneInfo("Asia/Tokyo")))
        line = {"number": 1, "taken": "2023-11-13 09:00", "value": 97, "unit": "mg/dL"}
        lines = [json.dumps({"device": name, **line}).encode() for name in ("serial|D1", "D2")]
        with strict.collect() as notes:
            await ingest_lines(at.gateway, lines, BERLIN, Tally())
        found = await stored(at.book, at.care.petra.identity)
    assert [one.moment_ms % DAY_MS // HOUR_MS for one in found] == [0, 8]
    assert notes.lines == [
        "Times without a zone were read in Asia/Tokyo, the device's zone.",
        "Times without a zone were read in Europe/Berlin, the institution's zone.",
    ]


async def test_a_reading_below_the_measuring_range_raises_an_alert(tmp_path):
    async with home(tmp_path) as at:
        await watch(at, "blood glucose below 54 mg/dL")
        await imported(at, dexcom(90, "High", 60))
        assert await at.book.ask(alerts.open_alerts) == []
        assert await imported(at, dexcom(90, "High", 60, "Low")) == {"repeated": 3, "kept": 1}
        assert len(await at.book.ask(alerts.open_alerts)) == 1
        last = (await stored(at.book, at.care.petra.identity))[-1]
    assert measured(last.reading) == "blood glucose below the measuring range"


@pytest.mark.parametrize(
    ("rule", "number", "bound", "status", "expected"),
    [
        ("above 250", None, ">", "final", True),
        ("above 500", 400, ">", "final", True),
        ("below 54", 400, ">", "final", False),
        ("above 30", 40, "<", "final", None),
        ("at least 40", 40, "<", "final", False),
        ("below 54", None, "<", "entered-in-error", None),
    ],
)
def test_a_rule_distinguishes_readings_below_and_above_the_measuring_range(
    rule, number, bound, status, expected
):
    value = Value(kind=GLUCOSE.names("mg/dL"), number=number, unit="mg/dL", bound=bound)
    (parsed,) = read_rules([f"blood glucose {rule} mg/dL"])
    assert parsed.is_met(Reading(device=DEVICE, taken_ms=0, values=(value,), status=status)) is expected


async def test_readings_in_the_same_minute_stay_distinct_and_reimports_are_duplicates(tmp_path):
    scan, automatic = "13-11-2023 08:00,1,,101", "13-11-2023 08:00,0,99"
    scale = {
        "weight.csv": 'Date,"Weight (kg)"\n"2023-11-13 07:00:00",71.4',
        "bp.csv": 'Date,"Heart rate",Systolic,Diastolic,Comments\n"2023-11-13 07:00:00",61,,,',
    }
    phone = archive(
        {"export.xml": apple(record("HeartRate", 70, "count/min"), record("StepCount", 9, "count"))}
    )
    async with home(tmp_path) as at:
        assert await imported(at, libreview(scan)) == {"kept": 1}
        assert await imported(at, libreview(automatic, scan)) == {"kept": 1, "repeated": 1}
        for content in (archive(scale), phone):
            assert [await imported(at, content) for _ in range(2)] == [{"kept": 2}, {"repeated": 2}]


async def test_a_long_import_anchors_each_completed_minute_before_the_import_ends(tmp_path, monkeypatch):
    async def take_slowly(batch):
        outcomes = await take(batch)
        await at.pass_time(2 * MINUTE_MS)
        return outcomes

    async with home(tmp_path) as at:
        take = at.gateway.ingest
        monkeypatch.setattr(at.gateway, "ingest", take_slowly)
        assert await imported(at, apple(record("HeartRate", 70, "count/min"))) == {"kept": 1}
        assert await at.gateway.anchor(at.gateway.minute) == 0


async def test_nothing_of_a_refused_file_is_stored(tmp_path):
    pulses = [record("HeartRate", 70, "count/min")] * 2_000
    scale = {
        "weight.csv": "Date,Weight (kg)\n2023-11-13 07:00,71",
        "bp.csv": "Date,Systolic\n2023-11-13,9\nx,9",
    }
    async with home(tmp_path) as at:
        with pytest.raises(Refused, match="export: line 2003: value"):
            await imported(at, apple(*pulses, record("HeartRate", "", "count/min")))
        with pytest.raises(Refused, match=r"export: bp\.csv: line 3"):
            await imported(at, archive(scale))
        assert await stored(at.book, at.care.petra.identity) == []


@pytest.mark.parametrize("is_bound_first", [True, False])
async def test_the_store_remembers_that_a_clock_was_reset(tmp_path, is_bound_first):
    who, now_ms, reset_ms = b"ada".ljust(16), 20_000 * DAY_MS, 14_610 * DAY_MS
    async with DeviceDatabase(tmp_path / "book") as book:
        if is_bound_first:
            await bind(book, who, now_ms)
        await book.take([clock(reset_ms, now_ms)], now_ms)
        for run, minute, later in ((4, 0, 0), (4, 10, 10), (5, 0, 40), (5, 20, 60)):
            sent = reading(minute + 1, reset_ms + minute * MINUTE_MS, run=run, arrived_ms=None)
            await book.take([sent], now_ms + later * MINUTE_MS)
        if not is_bound_first:
            await bind(book, who, now_ms, now_ms=now_ms + 2 * HOUR_MS)
            await book.take_up(1)
        assert [one.run for one in await stored(book, who)] == [4, 4]


async def test_nothing_new_is_stored_for_an_erased_account_under_a_legal_hold(tmp_path, monkeypatch):
    async def unreachable(*_):
        raise Refused("rpc.unreachable", "the node is down")

    async with home(tmp_path) as at:
        petra = at.care.petra
        await watch(at, "no reading for 1 hour")
        await at.measure(1)
        await erasure.hold(
            at.care.north, petra.identity, "legal-obligation", not_after_ms=at.now_ms + 9 * DAY_MS
        )
        await erasure.request(at.care.patient, "consent-withdrawn")
        await at.pass_time(2 * HOUR_MS)

        assert (await at.measure(2)).refusal.code == "devices.bound_to_nobody"
        assert await at.gateway.submit_alerts() == 0
        assert await at.book.ask(alerts.open_alerts) == []
        monkeypatch.setattr(hub, "erased_patients", unreachable)
        assert (await at.measure(3)).verdict == "refused"
        assert [one.number for one in await stored(at.book, petra.identity)] == [1]
        assert await at.book.ask(lambda one: assignments.rejection_counts(one, [1], 0)) == []

        await bind(at.book, at.care.north.identity, device="D2")
        assert (await at.measure(1, device="D2")).verdict == "kept"


async def test_a_new_time_zone_does_not_store_earlier_readings_again(tmp_path):
    def line(number, hour):
        taken = f"2023-11-13 {hour:02}:00"
        return json.dumps(
            {"device": DEVICE[0], "number": number, "taken": taken, "value": 97, "unit": "mg/dL"}
        )

    async with home(tmp_path) as at:
        assert await imported(at, dexcom(90, 90)) == {"kept": 2}
        assert await imported(at, line(1, 9)) == {"kept": 1}
        for count, zone in enumerate(("America/New_York", "Asia/Tokyo"), 2):
            await at.book.change(partial(device_zones.set_zone, device_id=1, zone=ZoneInfo(zone)))
            with strict.collect() as notes:
                assert await imported(at, dexcom(*[90] * (count + 1))) == {"repeated": count, "kept": 1}
            assert any("keep the times" in note for note in notes.lines)
            assert await imported(at, line(1, 9)) == {"repeated": 1}
        assert len(await stored(at.book, at.care.petra.identity)) == 5


async def test_a_reading_is_not_mistaken_for_a_later_one_of_the_new_time_zone(tmp_path):
    async with home(tmp_path) as at:
        await imported(at, libreview("13-11-2023 00:15,0,70"))
        await at.book.change(partial(device_zones.set_zone, device_id=1, zone=ZoneInfo("Asia/Tokyo")))
        for hour in (18, 10):  # 18:00 in Tokyo is 10:00 in Berlin.
            assert await imported(at, libreview(f"13-11-2023 {hour:02}:00,0,99")) == {"kept": 1}
