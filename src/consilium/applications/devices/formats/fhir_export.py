"""Export readings and devices as valid FHIR R4 that round-trips through the FHIR reader.

An uncertain time is omitted. A value outside the device's range has no number, only a below-range or above-range
flag.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, tzinfo
from typing import Final

from consilium.applications.devices.formats.fhir_observation import NUMBER_SYSTEM, TRIAL
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import IEEE, LOINC, kind_of
from consilium.applications.devices.model.readings import Reading, Value
from consilium.applications.devices.model.timestamps import format_instant
from consilium.applications.devices.model.units import UNITS, display_unit
from consilium.formats import (
    REASON,
    Json,
    coded,
    concept,
    encode_document as encoded,
    identity,
    lean,
    reference,
)

HL7: Final = "http://terminology.hl7.org/CodeSystem/"
UCUM: Final = "http://unitsofmeasure.org"
GATEWAY: Final = "http://hl7.org/fhir/StructureDefinition/observation-gatewayDevice"
VITAL_SIGNS: Final = (
    measurements.SYSTOLIC,
    measurements.DIASTOLIC,
    measurements.PULSE,
    measurements.OXYGEN,
    measurements.TEMPERATURE,
    measurements.WEIGHT,
    measurements.HEIGHT,
    measurements.BREATHING,
)
BLOOD_PRESSURE: Final = (f"{LOINC}|85354-9", f"{IEEE}|150020")


def write_observation(reading: Reading, zone: tzinfo = UTC) -> bytes:
    """Serialise a reading as a FHIR Observation, with times in `zone`."""
    values = reading.values
    measurement_types = [kind_of(value.kind) for value in values]
    components = [_component(value) for value in values]
    if len(components) == 1:
        value_elements = components[0]
    else:
        is_pressure = (
            measurements.SYSTOLIC in measurement_types and measurements.DIASTOLIC in measurement_types
        )
        codes = BLOOD_PRESSURE if is_pressure else ("|several values",)
        value_elements = {"code": concept(codes), "component": components}
    sequence_names = [f"{NUMBER_SYSTEM}|{reading.run}/{reading.number}"] * (reading.number is not None)
    is_trial = reading.status == "trial"
    vital_signs = coded(f"{HL7}observation-category", "vital-signs")
    return _serialise(
        {
            "resourceType": "Observation",
            **_identity("Observation", (*reading.names, *sequence_names)),
            "meta": {"security": [{"system": f"{HL7}v3-ActReason", "code": TRIAL}] * is_trial},
            "extension": [{"url": GATEWAY, "valueReference": reference(reading.gateway)}]
            * bool(reading.gateway),
            "status": "final" if is_trial else reading.status,
            "category": [vital_signs]
            * any(measurement_type in VITAL_SIGNS for measurement_type in measurement_types),
            "subject": reference(reading.person),
            **_time(reading, zone),
            "issued": None if reading.arrived_ms is None else format_instant(reading.arrived_ms, zone),
            "device": reference(reading.device),
            **value_elements,
        }
    )


# --- internal ---------------------------------------------------------------------------------------------------------


def _serialise(resource: Json) -> bytes:
    return encoded(lean(resource))


def _time(reading: Reading, zone: tzinfo) -> Json:
    """Build the `effective[x]` element, or nothing if the device's clock was unknown."""
    if reading.taken_ms is None or not reading.clock_known:
        return {}
    start = format_instant(reading.taken_ms, zone)
    if reading.until_ms is None:
        return {"effectiveDateTime": start}
    return {"effectivePeriod": {"start": start, "end": format_instant(reading.until_ms, zone)}}


def _component(value: Value) -> Json:
    """Build the code and the value of a measurement, or the reason why the value is absent."""
    measurement_type = kind_of(value.kind)
    codes = value.kind
    if measurement_type is not None and not any(code.startswith(LOINC) for code in codes):
        codes = (*measurement_type.names(value.unit), *codes)  # other systems search by LOINC code
    component: Json = {"code": concept(codes)}
    if value.number is None:
        component["dataAbsentReason"] = coded(f"{HL7}data-absent-reason", "unknown")
        component["interpretation"] = [coded(f"{HL7}v3-ObservationInterpretation", value.bound)] * bool(
            value.bound
        )
        return component
    is_known_unit = value.unit in UNITS
    component["valueQuantity"] = {
        "value": value.number,
        "comparator": value.bound,
        "unit": display_unit(value.unit) or value.unit,
        "system": UCUM if is_known_unit else None,
        "code": value.unit if is_known_unit else None,
    }
    return component


def _identity(resource_type: str, names: Sequence[str]) -> Json:
    """Build `id` and `identifier`, but omit an id that FHIR does not allow."""
    elements = identity(resource_type, names)
    return elements if REASON["id"](elements["id"]) is None else {**elements, "id": None}
