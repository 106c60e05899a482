"""Read readings, devices and clock comparisons from FHIR R4, including HL7's Personal Health Device (PHD) guide.

An Observation with a numeric value is a reading, and one with several components is a single reading with several
values. Non-numeric content becomes a remark. A PHD gateway corrects the times before it sends readings, so the
accompanying clock comparison is evidence and is not applied again.

Sources: FHIR R4 observation.html, device.html, devicemetric.html, deviceusestatement.html,
datatypes.html#SampledData; HL7 PHD, "Coincident Time Stamp" and "Base Observation Profile".
"""

from __future__ import annotations

from datetime import tzinfo
from typing import Final

from consilium.applications.devices.errors import BAD_DOCUMENT, TOO_MANY
from consilium.applications.devices.formats import fhir_references
from consilium.applications.devices.formats.fhir_observation import Observation
from consilium.applications.devices.model.measurements import IEEE
from consilium.applications.devices.model.readings import (
    READINGS_MAX,
    ClockNote,
    Device,
    DeviceFileContents,
    DeviceUse,
    Metric,
    Reading,
    Remark,
)
from consilium.applications.devices.model.timestamps import span
from consilium.applications.devices.model.units import ucum
from consilium.formats import Document, Found, Member

KNOWN: Final = ("Observation", "Device", "DeviceMetric", "DeviceUseStatement")
GATEWAY: Final = f"{IEEE}|531981"
"""The device type that the PHD guide uses for a gateway (an application hosting device)."""


def read_fhir(raw: bytes, zone: tzinfo) -> DeviceFileContents:
    """Read all device data from a FHIR file. `zone` is the patient's time zone, used for dates without a time.

    Raises:
        Refused: `devices.bad_document`, `devices.bad_member`, `devices.wrong_unit`, `devices.too_many` or
            `bundle.*`.
    """
    document = Document(raw, BAD_DOCUMENT)
    document.require(*KNOWN)
    readings: list[Reading] = []
    clocks: list[ClockNote] = []
    remarks: list[Remark] = []
    for found in document.of("Observation"):
        one = Observation(document, found, zone)
        if one.is_clock:
            clocks += filter(None, [one.clock()])
            continue
        for reading in one.readings():
            if len(readings) == READINGS_MAX:
                raise TOO_MANY(f"more than {READINGS_MAX} readings")
            readings.append(reading)
        remarks += one.remarks()
    return DeviceFileContents(
        readings=tuple(readings),
        clocks=tuple(clocks),
        devices=tuple(map(_device, document.of("Device"))),
        uses=tuple(_use(document, one, zone) for one in document.of("DeviceUseStatement")),
        metrics=tuple(_metric(document, one, zone) for one in document.of("DeviceMetric")),
        remarks=tuple(remarks),
    )


def _device(found: Found) -> Device:
    said = fhir_references.member(found)
    types = (
        *said["type"].names(),
        *(name for one in said["specialization"] for name in one["systemType"].names()),
    )
    return Device(
        names=fhir_references.names(found),
        types=fhir_references.bounded(types),
        is_gateway=GATEWAY in types,
        maker=said["manufacturer"].text(),
        model=said["modelNumber"].text() or said["deviceName"]["name"].text(),
        serial=said["serialNumber"].text(),
    )


def _use(document: Document, found: Found, zone: tzinfo) -> DeviceUse:
    said = fhir_references.member(found)
    period, moment = said["timingPeriod"], said["timingDateTime"]
    until = _time(period["end"], zone)
    return DeviceUse(
        device=fhir_references.target_names(document, found, said["device"]),
        person=fhir_references.target_names(document, found, said["subject"]),
        since_ms=_time(period["start"] or moment, zone)[0],
        until_ms=until[1] or until[0],
        status=said["status"].text(),
    )


def _metric(document: Document, found: Found, zone: tzinfo) -> Metric:
    said = fhir_references.member(found)
    units = [ucum(one.rpartition("|")[2]) for one in said["unit"].names()]
    calibrated = [_time(one["time"], zone)[0] for one in said["calibration"]]
    return Metric(
        names=fhir_references.names(found),
        device=fhir_references.target_names(document, found, said["source"] or said["device"]),  # since R5
        kind=fhir_references.codes(said["type"]),
        unit=next(iter(units), ""),
        calibrated_ms=max(filter(None, calibrated), default=None),
    )


def _time(said: Member, zone: tzinfo) -> tuple[int | None, int | None]:
    """Return the start and end of a FHIR time, or two Nones if it is absent."""
    if not said:
        return None, None
    try:
        return span(said.text(), zone)
    except ValueError as error:
        raise said.refuse(f"{said.text()[:40]!r}: {error}") from None
