"""What is written for other systems is valid FHIR R4, and says the same when it is read again."""

from __future__ import annotations

from datetime import UTC
from decimal import Decimal
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, strategies as st
from msgspec.structs import replace

from consilium.applications.devices.formats.fhir import read_fhir
from consilium.applications.devices.formats.fhir_export import _identity, _serialise, write_observation
from consilium.applications.devices.model.measurements import IEEE, KINDS
from consilium.applications.devices.model.readings import Device, DeviceFileContents, Reading, Value
from consilium.formats import concept
from consilium.formats.fhir.strict_json import read_json
from consilium.ingest.validation.structure import check_resource
from tests.conftest import test_data as test_data


def write_device(device: Device) -> bytes:
    """Serialise a FHIR Device.

    For a reading's device, only the names are known: pass `Device(names=reading.device)`.
    """
    return _serialise(
        {
            "resourceType": "Device",
            **_identity("Device", device.names),
            "manufacturer": device.maker,
            "serialNumber": device.serial,
            "modelNumber": device.model,
            "type": concept(device.types),
        }
    )


READING = Reading(
    device=("urn:serial|77", "Device|meter"),
    person=("Patient|ada",),
    gateway=("Device|hub",),
    taken_ms=1_772_452_800_000,
    values=(),
)


def read_again(raw: bytes) -> DeviceFileContents:
    """What was written, if it is valid."""
    findings = check_resource(read_json(raw, 64, 100_000))
    assert (findings.faults, findings.remarks) == ([], [])
    return read_fhir(raw, UTC)


@st.composite
def values(draw: st.DrawFn) -> Value:
    kind = draw(st.sampled_from(KINDS))
    unit = draw(st.sampled_from(list(kind.scale.units)))
    number = draw(st.none() | st.decimals(0, 1000, places=2))
    bound = draw(st.sampled_from(["", "<", ">"]))
    return Value(
        kind=kind.names(unit),
        number=number,
        unit=kind.scale.default_unit if number is None else unit,
        bound=bound,
    )


@given(
    st.lists(values(), min_size=1, max_size=3),
    st.sampled_from(["final", "cancelled", "entered-in-error", "trial"]),
    st.none() | st.integers(0, 10**6),
    st.none() | st.integers(1_772_452_800_001, 1_782_452_800_000),
    st.sampled_from(["UTC", "America/New_York"]),
)
def test_a_reading_round_trips_through_fhir(
    found: list[Value], status: str, number: int | None, until_ms: int | None, zone: str
) -> None:
    reading = replace(READING, values=tuple(found), status=status, number=number, run=2, until_ms=until_ms)
    (again,) = read_again(write_observation(reading, ZoneInfo(zone))).readings
    assert again == replace(reading, run=0 if number is None else 2)


def test_a_reading_from_a_lost_clock_is_exported_with_only_its_arrival_time() -> None:
    value = Value(kind=("|mood",), number=Decimal(3), unit="stars")
    lost = replace(READING, clock_known=False, arrived_ms=1_772_452_900_000, values=(value,))
    (again,) = read_again(write_observation(lost)).readings
    assert (again.taken_ms, again.moment_ms, again.values) == (None, lost.moment_ms, lost.values)


def test_a_device_round_trips_through_fhir() -> None:
    device = Device(
        names=("urn:serial|77", "Device|meter"),
        types=(f"{IEEE}|528391",),
        maker="Acme",
        model="M2",
        serial="77",
    )
    assert read_again(write_device(device)).devices == (device,)
    assert read_again(write_device(Device(names=READING.device))).devices[0].names == READING.device


@pytest.mark.parametrize("folder", ["fhir-phd", "fhir-r4"])
def test_published_examples_round_trip_through_fhir(test_data: Path, folder: str) -> None:
    for path in sorted((test_data / "devices" / folder).iterdir()):
        found = read_fhir(path.read_bytes(), UTC)
        for reading in found.readings:
            (again,) = read_again(write_observation(reading)).readings
            assert set(again.device) <= set(reading.device), path.name  # a reference has one identifier
            assert (again.taken_ms, again.status, again.names) == (
                reading.taken_ms,
                reading.status,
                reading.names,
            )
            for value, known in zip(again.values, reading.values, strict=True):
                assert (value.number, value.unit) == (known.number, known.unit), path.name
                assert set(value.kind) >= set(known.kind), path.name  # LOINC is added where it was missing
        for device in found.devices:
            (known,) = read_again(write_device(device)).devices
            assert replace(known, is_gateway=device.is_gateway) == device, path.name
