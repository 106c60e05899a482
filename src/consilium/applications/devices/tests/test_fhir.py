"""What FHIR R4 says of devices, as servers and gateways write it."""

from __future__ import annotations

import json
from datetime import UTC
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from consilium.applications.devices.formats.fhir import read_fhir
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.readings import DeviceFileContents, Reading
from consilium.applications.devices.tests.fhir_fixtures import IEEE, clock, coded, observation
from consilium.ledger.errors import Refused

NOON_MS = 1_772_452_800_000  # 2026-03-02T12:00:00Z
GATEWAY = {
    "url": "http://hl7.org/fhir/StructureDefinition/observation-gatewayDevice",
    "valueReference": {"reference": "Device/hub"},
}
BESIDE_CLOCK = {
    "url": "http://hl7.org/fhir/uv/phd/StructureDefinition/CoincidentTimeStampReference",
    "valueReference": {"reference": "Observation/clock"},
}


def read(*resources: dict[str, Any], zone: str = "UTC") -> DeviceFileContents:
    bundle = {"resourceType": "Bundle", "entry": [{"resource": one} for one in resources]}
    return read_fhir(json.dumps(bundle).encode(), ZoneInfo(zone))


def one(*resources: dict[str, Any], zone: str = "UTC") -> Reading:
    (found,) = read(*resources, zone=zone).readings
    return found


def test_a_reading_has_its_device_its_patient_and_its_time() -> None:
    device = {
        "resourceType": "Device",
        "id": "oximeter",
        "identifier": [{"system": "urn:serial", "value": "77"}],
    }
    found = one(device, observation())
    assert found.device == ("urn:serial|77", "Device|oximeter")
    assert (found.person, found.taken_ms, found.counts) == (("Patient|ada",), NOON_MS, True)


def test_a_blood_pressure_is_one_reading_with_its_numbers() -> None:
    parts = [
        {"code": coded(code), "valueQuantity": {"value": value, "unit": "mmHg"}}
        for code, value in (("150021", 120), ("150022", 80))
    ]
    found = one(observation("150020", valueQuantity=None, component=parts))
    assert [(value.number, value.unit) for value in found.values] == [(120, "mm[Hg]"), (80, "mm[Hg]")]


@pytest.mark.parametrize("status", ["cancelled", "entered-in-error", "registered"])
def test_an_observation_with_a_void_status_is_read_but_not_counted(status: str) -> None:
    assert not one(observation(status=status)).counts


def test_a_test_measurement_is_not_counted() -> None:
    assert not one(observation(meta={"security": [{"code": "HTEST"}]})).counts


def test_an_absent_value_is_a_reading_without_a_number() -> None:
    found = one(observation(valueQuantity=None, dataAbsentReason=coded("not-a-number", "urn:x")))
    assert (found.values[0].number, found.values[0].unit, found.counts) == (None, "%", False)


@pytest.mark.parametrize(("comparator", "bound"), [("<", "<"), ("<=", "<"), (">", ">")])
def test_a_comparator_becomes_the_bound_of_the_value(comparator: str, bound: str) -> None:
    quantity = {"value": 40, "comparator": comparator, "code": "mg/dL"}
    assert one(observation("160184", valueQuantity=quantity)).values[0].bound == bound


@pytest.mark.parametrize(
    ("code", "system", "number", "unit", "kind"),
    [
        ("188424", IEEE, 99.1, "[degF]", measurements.TEMPERATURE),
        ("188736", IEEE, 176.8, "263904", measurements.WEIGHT),
        ("152584", IEEE, 820, "265201", measurements.PEAK_FLOW),
        ("160260", IEEE, 2.4, "262656", measurements.CLOTTING),
        ("46418-0", "http://loinc.org", 2.4, "{INR}", measurements.CLOTTING),
        ("2339-0", "urn:oid:2.16.840.1.113883.6.1", 1.1, "g/L", measurements.GLUCOSE),
        ("160208", IEEE, 5.5, "mmol/L", None),  # the solution that a meter is tried with
        ("131329", IEEE, 0.4, "mV", None),
    ],
)
def test_home_measurements_are_recognised_by_their_codes(
    code: str, system: str, number: float, unit: str, kind: Any
) -> None:
    quantity = {"value": number, "code": unit}
    (value,) = one(observation(valueQuantity=quantity) | {"code": coded(code, system)}).values
    assert (measurements.kind_of(value.kind), float(value.number or 0)) == (kind, number)


def test_a_date_without_a_time_spans_that_day_in_the_patients_zone() -> None:
    found = one(observation(effectiveDateTime="2026-03-29"), zone="Europe/Berlin")  # clocks go forward
    assert found.until_ms is not None
    assert found.taken_ms is not None
    assert (found.until_ms - found.taken_ms) / 3_600_000 == 23


def test_a_coincident_time_stamp_becomes_a_clock_comparison() -> None:
    found = read(clock(valueDateTime="2026-03-02T11:59:55Z"))
    (note,) = found.clocks
    assert (note.device, note.gateway) == (("Device|oximeter",), ("Device|hub",))
    assert note.device_ms is not None
    assert note.gateway_ms - note.device_ms == 5_000
    assert found.readings == ()


def test_a_clock_comparison_from_an_earlier_phd_guide_edition_is_parsed() -> None:
    patient = {"subject": {"reference": "Patient/ada"}, "device": {"reference": "Device/oximeter"}}
    (note,) = read(clock(**patient, extension=[GATEWAY], valueDateTime="2026-03-02T12:00:00Z")).clocks
    assert (note.device, note.gateway) == (("Device|oximeter",), ("Device|hub",))


def test_a_relative_clock_is_converted_from_microseconds() -> None:
    (note,) = read(clock(valueQuantity={"value": 5_000_000, "code": "us"})).clocks
    assert note.device_ms == 5_000


def test_a_reading_from_a_phd_gateway_is_marked_as_already_corrected() -> None:
    found = one(clock(valueDateTime="2026-03-02T14:00:00Z"), observation(extension=[GATEWAY, BESIDE_CLOCK]))
    assert (found.gateway, found.corrected, found.clock_known) == (("Device|hub",), True, True)


def test_the_arrival_time_is_used_if_the_device_lost_its_clock() -> None:
    lost = clock(dataAbsentReason=coded("unknown", "urn:x"))
    found = one(lost, observation(extension=[BESIDE_CLOCK], issued="2026-03-02T13:00:00Z"))
    assert not found.clock_known
    assert found.moment_ms == NOON_MS + 3_600_000


def test_each_sample_of_sampled_data_is_a_separate_reading() -> None:
    sampled = {
        "origin": {"value": -3.5, "code": "1"},
        "period": 20,
        "factor": 0.5,
        "dimensions": 1,
        "data": "10 E U 12",
        "upperLimit": 100,
    }
    found = read(observation("150452", valueQuantity=None, valueSampledData=sampled)).readings
    assert [(one.taken_ms or 0) - NOON_MS for one in found] == [0, 20, 40, 60]
    assert [one.values[0].number for one in found] == [Decimal("1.5"), None, Decimal("46.5"), Decimal("2.5")]
    assert found[2].values[0].bound == ">"


def test_each_ecg_lead_has_its_own_samples() -> None:
    def lead(code: str, data: str) -> dict[str, Any]:
        sampled = {"origin": {"value": 0}, "period": 10, "dimensions": 1, "data": data}
        return {"code": coded(code), "valueSampledData": sampled}

    found = read(
        observation("131328", valueQuantity=None, component=[lead("131329", "1 2"), lead("131330", "3 4")])
    )
    assert [(one.values[0].kind, one.values[0].number) for one in found.readings] == [
        ((f"{IEEE}|{code}",), number)
        for code, number in (("131329", 1), ("131329", 2), ("131330", 3), ("131330", 4))
    ]


def test_a_non_numeric_value_becomes_a_remark() -> None:
    poor = {"code": coded("150604.11", "urn:x"), "valueBoolean": True}
    found = read(observation("150604", valueQuantity=None, component=[poor]))
    assert found.readings == ()
    assert [(one.about, one.says) for one in found.remarks] == [(("urn:x|150604.11",), ("|true",))]


def test_device_use_periods_and_calibration_times_are_read() -> None:
    use = {
        "resourceType": "DeviceUseStatement",
        "status": "completed",
        "subject": {"reference": "Patient/ada"},
        "device": {"reference": "Device/oximeter"},
        "timingPeriod": {"start": "2026-03-01", "end": "2026-03-02"},
    }
    metric = {
        "resourceType": "DeviceMetric",
        "type": coded("150456"),
        "unit": coded("262688"),
        "source": {"reference": "Device/oximeter"},
        "calibration": [{"time": "2026-03-02T12:00:00Z"}],
    }
    found = read(use, metric)
    assert found.uses[0].until_ms == NOON_MS + 12 * 3_600_000
    assert (found.metrics[0].unit, found.metrics[0].calibrated_ms) == ("%", NOON_MS)


@pytest.mark.parametrize(
    ("said", "code", "reason"),
    [
        (
            {"valueQuantity": {"value": 97, "code": "kg"}},
            "devices.wrong_unit",
            "valueQuantity: 'kg' is not a unit for",
        ),
        (
            {"valueQuantity": {"value": "high", "code": "%"}},
            "devices.bad_member",
            "valueQuantity.value: 'high'",
        ),
        (
            {"implicitRules": "urn:rules"},
            "devices.bad_member",
            "implicitRules: this element changes the meaning",
        ),
        (
            {"valueQuantity": {"value": 9, "comparator": "ad"}},
            "devices.bad_member",
            "comparator: 'ad' is not",
        ),
        ({"valueQuantity": {"value": 0.97, "code": "%"}}, "devices.wrong_unit", "seems to be a fraction"),
        ({"status": "done"}, "devices.bad_member", "Observation.status: 'done' is not one of"),
        (
            {"modifierExtension": [{"url": "urn:x"}]},
            "devices.bad_member",
            "the modifier extension 'urn:x' changes the meaning",
        ),
        (
            {"valueSampledData": {"origin": {"code": "%"}, "data": "1"}},
            "devices.bad_member",
            "the sampling interval",
        ),
    ],
)
def test_an_invalid_observation_is_rejected_with_its_code_and_reason(
    said: dict[str, Any], code: str, reason: str
) -> None:
    with pytest.raises(Refused, match=reason) as refused:
        read(observation(**said))
    assert refused.value.code == code


def test_a_file_without_observations_is_rejected_with_its_resource_types() -> None:
    with pytest.raises(Refused, match=r"contains no Observation .*, only Patient"):
        read_fhir(b'{"resourceType": "Patient"}', UTC)


def test_too_many_samples_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consilium.applications.devices.formats.fhir.READINGS_MAX", 3)
    sampled = {"origin": {"value": 0, "code": "1"}, "period": 10, "dimensions": 1, "data": "1 2 3 4"}
    with pytest.raises(Refused, match="more than 3 readings"):
        read(observation("150452", valueQuantity=None, valueSampledData=sampled))
