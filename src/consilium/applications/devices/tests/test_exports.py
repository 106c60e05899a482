"""The exports of device makers, as `consilium convert` shows them."""

import json
import tracemalloc
from datetime import UTC, datetime
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest

from consilium.applications.devices.formats import apple_health
from consilium.applications.devices.formats.converter import convert
from consilium.applications.devices.formats.readers import read
from consilium.applications.devices.model.measurements import KINDS
from consilium.applications.devices.tests.exports import apple, archive, dexcom, libreview, record
from consilium.formats import strict
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data

GERMAN_LIBRE = (
    "Gerät,Seriennummer,Gerätezeitstempel,Aufzeichnungstyp,Glukosewert-Verlauf mmol/L,Glukose-Scan mmol/L,"
    "Notizen,Glukose-Teststreifen mmol/L,Keton mmol/L"
)
POLISH_LIBRE = "Urządzenie,Numer,Znacznik czasu,Typ zapisu,Poziom glukozy mg/dL,Skan glukozy mg/dL"
PRESSURE = [record("BloodPressureDiastolic", 84, "mmHg"), record("BloodPressureSystolic", 133, "mmHg")]


@pytest.fixture
def shown(tmp_path):
    """Convert a file in Berlin, and return its readings as lines of text, and the notes."""

    def show(content, name="export"):
        path = tmp_path / name
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        with strict.collect(institution_zone=ZoneInfo("Europe/Berlin")) as notes:
            found = convert(path)
        lines = [
            f"{one['taken'][5:16]} "
            + ", ".join(f"{v['kind']} {v['bound']}{v['number'] or ''} {v['unit']}" for v in one["values"])
            for one in found["readings"]
        ]
        return lines, "\n".join(notes.lines)

    return show


def test_public_exports_agree_with_their_known_answers(test_data):
    folder = test_data / "formats" / "device-exports"
    if not folder.is_dir():
        pytest.skip(f"no device exports at {folder}")
    files = json.loads((folder / "expected.json").read_bytes())["files"]
    assert len(files) >= 5
    for name, expected in files.items():
        with strict.collect(institution_zone=UTC) as notes:
            found = convert(folder / name)
        by_kind = {one["kind"]: one for one in found["series"]}
        if "glucose" in expected:
            series = {"glucose": expected["glucose"]}
            assert by_kind["glucose"]["unit"] == expected["unit"]
            for event in expected["rows_by_event_type"].keys() - {"EGV"}:
                assert f"Not read: rows of the event type {event}" in notes.lines
        else:
            kinds = apple_health.KINDS
            series = {kinds[one["type"]].name: one for one in expected["series"] if one["type"] in kinds}
            others = {one["type"]: one["count"] for one in expected["series"] if one["type"] not in kinds}
            assert {kind: count for kind, count in found["not_read"].items() if kind[:2] == "HK"} == others
            assert found["not_read"].get("Workout", 0) == expected["workouts"]
        assert by_kind.keys() == series.keys()
        for kind, known in series.items():
            for key in ("count", "min", "max", "sum"):
                assert Decimal(by_kind[kind][key]) == Decimal(known[key]), (name, kind, key)
            for key in ("first", "last"):
                assert by_kind[kind][key][:19] == known[key][0][:19].replace(" ", "T")


def test_only_the_sensor_rows_of_a_dexcom_export_are_readings(shown):
    lines, notes = shown(dexcom(101, "Low", 47, "High"))
    assert lines == [
        "11-13T05:00 glucose 101 mg/dL",
        "11-13T05:05 glucose < mg/dL",
        "11-13T05:10 glucose 47 mg/dL",
        "11-13T05:15 glucose > mg/dL",
    ]
    assert all(
        word in notes for word in ("Alert", "Calibration", "Insulin", "Europe/Berlin, the institution")
    )


def test_a_translated_dexcom_export_is_read_by_position(shown):
    text = dexcom(101, "Low").replace(",", ";").replace(";101;", ";5,6;").replace("mg/dL", "mmol/L")
    words = {"Event Type": "Ereignisart", "Glucose Value": "Glukosewert", "YYYY-MM-DD": "JJJJ-MM-TT"}
    for english, german in (words | {"EGV": "GGW", "Low": "Niedrig", "Timestamp": "Zeitstempel"}).items():
        text = text.replace(english, german)
    assert shown(text)[0] == ["11-13T05:00 glucose 5.6 mmol/L", "11-13T05:05 glucose < mmol/L"]


def test_each_libreview_record_type_has_its_own_column(shown):
    rows = ["0,110,,,,,", "1,,112,,,,", "2,,,,,108,", "3,,,,,,0.4", "4,,,6,,,", "6,,,,tired,,"]
    lines, notes = shown(libreview(*(f"02-27-2026 01:05 PM,{row}" for row in rows)))
    assert lines == [f"02-27T12:05 glucose {value} mg/dL" for value in (110, 112, 108)]
    assert all(word in notes for word in ("(ketones)", "(insulin)", "(notes)"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (libreview('27-02-2026 13:05,0,"5,6",,,,', header=GERMAN_LIBRE), "02-27T12:05 glucose 5.6 mmol/L"),
        (libreview("27-02-2026 13:05,1,,99", header=POLISH_LIBRE), "02-27T12:05 glucose 99 mg/dL"),
        (libreview("27/02/2026 12:05 AM,0,LO"), "02-26T23:05 glucose < mg/dL"),
        (libreview("03-02-2026 08:00,0,90", exported="14-02-2026 09:00 UTC"), "02-03T07:00 glucose 90 mg/dL"),
        (
            libreview("03-02-2026 08:00,0,90", exported="03-14-2026 09:00 AM UTC"),
            "03-02T07:00 glucose 90 mg/dL",
        ),
        (libreview("03-02-2026 23:50,0,90", "04-02-2026 00:05,0,91"), "02-03T22:50 glucose 90 mg/dL"),
        (libreview("03-02-2026 23:50,0,90", "03-03-2026 00:05,0,91"), "03-02T22:50 glucose 90 mg/dL"),
    ],
)
def test_libreview_is_read_in_any_language_unit_and_date_order(shown, text, expected):
    assert shown(text)[0][0] == expected


def test_the_user_decides_an_ambiguous_date_order():
    raw = libreview("03-02-2026 08:00,0,90").encode()
    with pytest.raises(Refused, match="line 3: '03-02-2026' may be 2026-02-03 or 2026-03-02"):
        read(raw, UTC)
    (found,) = read(raw, UTC, day_first=True).readings
    assert found.taken_ms == datetime(2026, 2, 3, 8, tzinfo=UTC).timestamp() * 1000


@pytest.mark.parametrize(
    ("text", "expected", "noted"),
    [
        (
            "Measurement Date,Timezone,SYS(mmHg),DIA(mmHg),Pulse(bpm),Irregular heartbeat detected,"
            "room temperature(°C)\n2026/03/02 06:45,America/Denver,142,88,71,Detected,21.0",
            "03-02T13:45 systolic 142 mm[Hg], diastolic 88 mm[Hg], pulse 71 /min",
            "Not read: column Irregular heartbeat detected\nNot read: column room temperature(°C)",
        ),
        (
            "測定日,タイムゾーン,最高血圧(mmHg),最低血圧(mmHg),脈拍(bpm),室温(℃)\n"
            "2026/03/02 09:00,Asia/Tokyo,142,88,71,9",
            "03-02T00:00 systolic 142 mm[Hg], diastolic 88 mm[Hg], pulse 71 /min",
            "Not read: column 室温(℃)",
        ),
        (
            "Date,Time,Systolic (mmHg),Diastolic (mmHg),Pulse (bpm),TruRead,Notes\n"
            "Mar 2 2026,8:12 PM,118,77,58,Average,-",
            "03-02T19:12 systolic 118 mm[Hg], diastolic 77 mm[Hg], pulse 58 /min",
            "Not read: column TruRead",
        ),
        (
            'Date,"Weight (lb)","Fat mass (lb)","Muscle weight (lb)",Comments\n"2026-03-02 07:00:00",170.2,30,120,',
            "03-02T06:00 weight 170.2 [lb_av]",
            "Not read: column Muscle weight (lb)",
        ),
        ("date,SpO2,unit\n2026-03-02 07:00Z,0.935,%", "03-02T07:00 oxygen 93.5 %", "read as fractions"),
        ("date,weight,unit\n2026-03-02 07:00Z,150,lbs", "03-02T07:00 weight 150 [lb_av]", ""),
        (
            "date,TZ,BG\n2026-03-02 07:00,-5,95",
            "03-02T12:00 glucose 95 mg/dL",
            "no unit. It was read in mg/dL",
        ),
        (
            "time,target glucose,glucose mg/dL\n2026-03-02 07:00Z,100,52",
            "03-02T07:00 glucose 52 mg/dL",
            "target",
        ),
    ],
)
def test_a_tables_time_zone_unit_and_extra_columns_are_interpreted_correctly(shown, text, expected, noted):
    lines, notes = shown(text)
    assert lines == [expected]
    assert noted in notes
    assert ("Times without a zone" in notes) == ("Mar 2" in text or "Fat mass" in text)


def test_withings_measurements_are_identified_by_their_file_names(shown):
    files = {
        "weight.csv": 'Date,"Weight (kg)","Fat mass (kg)"\n"2026-03-02 07:00:00",71.4,15.0',
        "bp.csv": 'Date,"Heart rate",Systolic,Diastolic,Comments\n"2026-03-02 08:00:00",61,121,79,',
        "height.csv": 'Date,"Height (m)",Comments\n',
        "raw_hr_hr.csv": 'start,duration,value\n2026-03-02T09:00:00+01:00,"[60,120]","[70,74]"',
        "sleep.csv": "from,to",
    }
    lines, notes = shown(archive(files))
    assert lines == [
        "03-02T06:00 weight 71.4 kg",
        "03-02T07:00 systolic 121 mm[Hg], diastolic 79 mm[Hg], pulse 61 /min",
        "03-02T08:00 pulse 70 /min",
        "03-02T08:01 pulse 74 /min",
    ]
    assert "Not read: sleep.csv" in notes


@pytest.mark.parametrize("is_zipped", [False, True])
def test_an_apple_export_counts_each_value_once(shown, is_zipped):
    text = apple(
        *PRESSURE,
        record("OxygenSaturation", "0.9", "%", inside='<MetadataEntry key="HKWasUserEntered" value="1"/>'),
        record("BloodGlucose", "5.2", "mmol&lt;180.1558800000541&gt;/L"),
        record("BodyMass", "160", "lb"),
        record("BodyMassIndex", "23.1", "count"),
        record("RestingHeartRate", "55", "count/min").replace("Watch", "My\x0bWatch"),
        f'<Correlation type="HKCorrelationTypeIdentifierBloodPressure">{"".join(PRESSURE)}</Correlation>',
        doctype="<!DOCTYPE HealthData [<!ELEMENT HealthData (Record*)><!ATTLIST broken>>]>",
    )
    files = {
        "apple_health_export/export_cda.xml": "<ClinicalDocument/>",
        "apple_health_export/导出.xml": text,
    }
    lines, notes = shown(archive(files) if is_zipped else text)
    assert lines == [
        "11-13T06:00 oxygen 90 %",
        "11-13T06:00 glucose 5.2 mmol/L",
        "11-13T06:00 weight 160 [lb_av]",
        "11-13T06:00 bmi 23.1 kg/m2",
        "11-13T06:00 systolic 133 mm[Hg], diastolic 84 mm[Hg]",
    ]
    assert "1 of HKQuantityTypeIdentifierRestingHeartRate" in notes
    assert "HKWasUserEntered" in notes
    assert "zone" not in notes
    assert set(apple_health.KINDS.values()) <= set(KINDS)


def test_the_memory_for_an_apple_export_does_not_grow_with_its_size(tmp_path, monkeypatch):
    monkeypatch.setattr(apple_health, "CHUNK_BYTES", 8_192)
    path = tmp_path / "export.xml"
    padded = record("HeartRate", 60, "count/min").replace("Watch", "W" * 1_000)
    path.write_text(apple(*[padded] * 3_000))
    with path.open("rb") as file:
        export = apple_health.AppleHealthExport(file, UTC, ("D1",))
        next(export.readings())  # The first use loads modules and fills caches.
        tracemalloc.start()
        try:
            export.check()
            count = sum(map(len, export.readings()))
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert count == 3_000
    assert peak < path.stat().st_size / 10


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (
            "id\tlocal time\tMin\tmmol/L\nA\t2026-03-02T07:00:00\t5\t2.9",
            "'mmol/L' does not say what was measured",
        ),
        ("time,weight_kg,unit\n2026-03-02 07:00,150,lb", "line 2: 'lb' is not the unit of any column"),
        ("time,SpO2\n2026-03-02 07:00,96\n2026-03-02 08:00,0.95", "line 3, column 'SpO2': .* a fraction"),
        ("time,zone,pulse\n2026-03-02 07:00,Mars/Base,70", "line 2: 'Mars/Base' is not a time zone"),
        ("user,time,pulse\nA,2026-03-02 07:00,70\nB,2026-03-02 08:00,71", "line 3, .* several people"),
        ("row,time,pulse\n1,,120\n2,2026-03-02 07:00,70", "line 2 has a number but no time"),
        (dexcom(), "no sensor readings"),
        (dexcom(90, "ninety"), "line 8, column 'Glucose Value .mg/dL.': 'ninety' is not a number"),
        (
            libreview("27-02-2026 13:05,6,50"),
            "line 3: a glucose value is not in the column of record type '6'",
        ),
        (apple(record("HeartRate", "fast", "count/min")), "line 3: value 'fast' is not a number"),
        (apple(record("BodyMass", 70, "")), "line 3: it has no unit for body weight"),
        (apple(record("BodyMass", 70, "kg", start="")), "line 3: startDate '' is not a time"),
        (apple(record("BodyMass", 70, "kg"))[:-9], "line 4: unclosed token"),
        (apple('<Me a="&e;"/>', doctype='<!DOCTYPE HealthData [<!ENTITY e "x">]>'), "undefined entity"),
        (apple(f'<Me a="{"x" * 2_000_000}"/>'), "an element has more than"),
        (apple(*(f"<E{number}/>" for number in range(2_000))), "more than 1000 different names"),
        (apple("<a>" * 20), "nest too deeply"),
        (
            archive({"bp.csv": "Date,Systolic\n2026-03-02 07:00,120\nsoon,121"}),
            "line 3: 'soon' is not a time",
        ),
    ],
    ids=lambda value: str(value)[:30],
)
def test_an_import_error_names_the_file_the_location_and_the_cause(shown, content, reason):
    with pytest.raises(Refused, match=f"given.dat: .*{reason}"):
        shown(content, "given.dat")


def test_non_device_formats_are_rejected_and_left_to_other_converters(tmp_path):
    with pytest.raises(Refused, match="HL7 v2 message"):
        read(b"MSH|^~\\&|METER|HOME", UTC)
    for text in ("MSH|^~\\&|", '{"resourceType": "Claim"}', "record_id,date,weight_kg\n1,2026-03-02,70", ""):
        (tmp_path / "other").write_text(text)
        assert convert(tmp_path / "other") is None
