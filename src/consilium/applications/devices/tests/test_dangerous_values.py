"""A dangerous value raises its alert, whatever the export's language and however late it arrives."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from consilium.applications.devices.database import alerts
from consilium.applications.devices.formats import readers
from consilium.applications.devices.model.alert_rules import read_rules
from consilium.applications.devices.tests.exports import dexcom
from consilium.applications.devices.tests.file_import_fixtures import imported, watch
from consilium.applications.devices.tests.home import home
from consilium.ledger.errors import Refused

CUFF = "Date,Time,{} (mmHg),{} (mmHg),Pulse (bpm)\n2026-03-14,{},195,125,70\n"


def read(text, name=""):
    return readers.read(text.encode(), UTC, file_name=name).readings


@pytest.mark.parametrize(
    ("text", "name", "rule"),
    [
        (CUFF.format("Bovendruk", "Onderdruk", "08:10"), "", "systolic above 180"),
        (CUFF.format("Systoliskt", "Diastoliskt", "08:10"), "", "diastolic above 120"),
        (dexcom("Lav"), "", "glucose below 54"),
        (dexcom("Élevée"), "", "glucose above 300"),
        ("date,value (°F)\n2026-03-14 08:10:00,103.1\n", "body_temperature.csv", "temperature above 39"),
        ("date,value\n2026-03-14 08:10:00,85\n", "manual_spo2.csv", "spo2 below 90"),
    ],
)
def test_a_dangerous_value_matches_its_rule(text, name, rule):
    ((found,), (parsed,)) = read(text, name), read_rules([rule])
    assert parsed.is_met(found)


def test_a_rule_checks_every_value_of_a_reading():
    (left,), (right,) = (
        read(CUFF.replace("195", one).format("SYS", "DIA", "08:10")) for one in ("130", "195")
    )
    (rule,) = read_rules(["systolic above 180"])
    assert rule.is_met(left) is False
    assert rule.is_met(replace(left, values=(*left.values, *right.values))) is True


def test_pressures_with_unknown_headings_are_not_dropped():
    with pytest.raises(Refused, match="rename them to Systolic"):
        read(CUFF.format("Büyük", "Küçük", "08:10"))


def test_a_time_of_day_is_parsed_or_rejected_but_never_defaults_to_midnight():
    for clock in ("6:10\u202fPM", "6:10 p. m."):
        (found,) = read(CUFF.format("SYS", "DIA", clock))
        assert found.taken_ms == datetime(2026, 3, 14, 18, 10, tzinfo=UTC).timestamp() * 1000
    with pytest.raises(Refused, match=r"line 2: .* is not a time of day"):
        read(CUFF.format("SYS", "DIA", "下午6:10"))


async def test_a_late_reading_raises_an_alert_after_a_newer_one_was_closed(tmp_path):
    async with home(tmp_path) as at:
        await watch(at, "blood glucose below 54 mg/dL")
        await imported(at, dexcom(90, 90, 50))
        (newer,) = await at.book.ask(alerts.open_alerts)
        await at.book.change(lambda one: alerts.mark_raised(one, newer.id, newer.last_ms))
        await at.book.change(lambda one: alerts.mark_closed(one, newer.id, newer.last_ms))
        time = datetime.fromtimestamp(newer.first_ms // 1000 - 60, UTC).isoformat()
        assert await imported(at, f"time,glucose_mg_dl\n{time},41\n") == {"kept": 1}
        (late,) = await at.book.ask(alerts.open_alerts)
        assert late.last_ms == newer.first_ms - 60_000
