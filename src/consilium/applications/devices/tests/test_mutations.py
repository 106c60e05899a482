"""Each field of a valid file changes the result, is refused, is reported, or is known to be harmless."""

import csv
import io
import json
from datetime import UTC
from xml.sax.saxutils import quoteattr

import pytest

from consilium.applications.devices.formats.hub_messages import read_line
from consilium.applications.devices.formats.readers import read, report_unstored
from consilium.applications.devices.tests.exports import LIBRE_HEADER, apple, dexcom
from consilium.applications.devices.tests.fhir_fixtures import observation
from consilium.applications.devices.tests.open_mhealth_fixtures import GLUCOSE, HEADER
from consilium.testkit.mutations import ignored_fields


def read_rows(rows, file_name=""):
    text = io.StringIO()
    writer = csv.DictWriter(text, list(rows[0]))
    writer.writeheader()
    writer.writerows(rows)
    return read(text.getvalue().encode(), UTC, file_name=file_name)


def read_json(document):
    found = read(json.dumps(document).encode(), UTC)
    report_unstored(found)
    return found


@pytest.mark.parametrize(
    ("lines", "file_name", "harmless"),
    [
        (
            dexcom(90, 95).splitlines()[:1]
            + dexcom(90, 95).replace(",,,,600", ",,,-1.5,600").splitlines()[-2:],
            "",
            {"Index", "Source Device ID", "Transmitter ID", "Transmitter Time (Long Integer)"},
        ),
        (
            [
                LIBRE_HEADER,
                "FreeStyle,A1,27-02-2026 13:05,0,90,,,note,,",
                "FreeStyle,A1,27-02-2026 13:06,1,,91,,,,",
            ],
            "",
            {"Device"},
        ),
        (
            [
                "Measurement Date,Timezone,SYS(mmHg),DIA(mmHg),Pulse(bpm),Body Movement,room temperature(°C)",
                "2026/03/02 06:45,Asia/Tokyo,142,88,71,Detected,21.0",
            ],
            "",
            set(),
        ),
        (
            ["Date,Heart rate,Systolic,Diastolic,Comments", "2026-03-02 08:00:00,61,121,79,dizzy"],
            "bp.csv",
            set(),
        ),
        (
            ["start,duration,value", '2026-03-02T09:00:00+01:00,"[60,60]","[70,74]"'],
            "raw_hr_hr.csv",
            {"duration"},
        ),
        (["time,weight,unit,status", "2026-03-02 08:00,70,kg,checked"], "", set()),
    ],
    ids=["dexcom", "libreview", "omron", "withings", "withings watch", "table"],
)
def test_the_table_reader_silently_ignores_only_harmless_fields(lines, file_name, harmless):
    """The last duration of a watch's row is harmless, because no sample follows it."""
    assert ignored_fields(list(csv.DictReader(lines)), lambda rows: read_rows(rows, file_name)) == harmless


def test_the_apple_health_reader_silently_ignores_only_the_source_name():
    def read_record(attributes):
        written = " ".join(f"{name}={quoteattr(value)}" for name, value in attributes.items())
        return read(apple(f"<Record {written}/>").encode(), UTC)

    attributes = {"type": "HKQuantityTypeIdentifierStepCount", "unit": "count", "value": "40", "novel": "a"}
    attributes |= {"startDate": "2026-03-02 07:00:00 +0100", "endDate": "2026-03-02 07:10:00 +0100"}
    assert ignored_fields(attributes | {"sourceName": "Phone"}, read_record) == {"sourceName"}


def test_the_fhir_reader_silently_ignores_only_the_unit_system():
    document = observation(
        id="one",
        valueQuantity={"value": 70, "comparator": "<", "code": "%", "system": "http://unitsofmeasure.org"},
        issued="2026-03-02T12:01:00Z",
        focus=[{"reference": "Patient/child"}],
        bodySite={"text": "finger"},
        interpretation=[{"coding": [{"code": "L"}]}],
        component=[{"code": {"text": "signal"}, "valueString": "weak"}],
    )
    assert ignored_fields(document, read_json) == {"valueQuantity.system"}


def test_the_open_mhealth_reader_silently_ignores_only_harmless_header_fields():
    header = HEADER | {
        "user_id": "ada",
        "acquisition_provenance": {"source_name": "app", "modality": "sensed"},
    }
    body = GLUCOSE | {"specimen_source": "capillary blood", "novel": {"value": 1}}
    assert ignored_fields({"header": header, "body": body}, read_json) == {
        "header.acquisition_provenance.source_name",
        "header.schema_id.namespace",
        "header.schema_id.version",
    }


@pytest.mark.parametrize(
    "line",
    [
        {
            "run": 2,
            "number": 7,
            "taken": "2026-03-02T08:00:00Z",
            "value": 95,
            "unit": "mg/dL",
            "kind": "glucose",
        },
        {"values": {"systolic": 140, "diastolic": 90}, "unit": "mmHg", "kind": "pressure", "gateway": "G1"},
        {"clock": "2026-03-02T08:00:00Z", "arrived": "2026-03-02T09:00:00Z", "value": 95},
    ],
)
def test_the_line_reader_silently_ignores_no_field(line):
    assert not ignored_fields(
        {"device": "D1", **line}, lambda one: read_line(json.dumps(one).encode(), UTC, 1)
    )


def test_glucose_in_urine_is_not_blood_glucose():
    blood, urine = (read_json(GLUCOSE | {"specimen_source": one}) for one in ("capillary blood", "urine"))
    assert [one.readings[0].values[0].kind for one in (blood, urine)] == [
        ("omh|blood-glucose",),
        ("omh|blood-glucose urine",),
    ]
