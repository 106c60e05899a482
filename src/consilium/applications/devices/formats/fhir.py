"""Read readings, devices and clock comparisons from FHIR R4, including HL7's Personal Health Device (PHD) guide.

An Observation with a numeric value is a reading, and one with several components is a single reading with several
values. Non-numeric content becomes a remark. A PHD gateway corrects the times before it sends readings, so the
accompanying clock comparison is evidence and is not applied again.

Sources: FHIR R4 observation.html, device.html, devicemetric.html, deviceusestatement.html,
datatypes.html#SampledData; HL7 PHD, "Coincident Time Stamp" and "Base Observation Profile".
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import tzinfo
from functools import partial
from typing import Final

from consilium.applications.devices.errors import BAD_DOCUMENT, BAD_MEMBER, TOO_MANY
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
from consilium.applications.devices.model.timestamps import parse_span
from consilium.applications.devices.model.units import ucum
from consilium.formats import Document, LocatedResource, Member, read_resource, strict

SUPPORTED_TYPES: Final = ("Observation", "Device", "DeviceMetric", "DeviceUseStatement")
HARMLESS: Final = {
    "Observation": (
        "identifier",
        "category",
        "code.text",
        "component.code.text",
        "*interpretation.text",
        "*valueCodeableConcept.text",
        "*Quantity.system",
        "*origin.system",
    ),
    "Device": ("identifier", "type.text", "specialization", "deviceName", "version", "udiCarrier"),
    "DeviceMetric": ("identifier", "category", "color"),
    "DeviceUseStatement": ("identifier",),
}
"""The FHIR elements that are not reported as unread, by resource type. Either they do not affect a reading, or they are
identifiers that `fhir_references.names` reads.
"""
GATEWAY: Final = f"{IEEE}|531981"
"""The device type that the PHD guide uses for a gateway (an application hosting device)."""


def read_fhir(raw: bytes, zone: tzinfo) -> DeviceFileContents:
    """Read all device data from a FHIR file. `zone` applies to dates and times without one.

    Raises:
        Refused: `devices.bad_document`, `devices.bad_member`, `devices.wrong_unit`, `devices.too_many` or
            `bundle.*`.
    """
    document = Document(raw, BAD_DOCUMENT)
    document.require(*SUPPORTED_TYPES)
    readings: list[Reading] = []
    clocks: list[ClockNote] = []
    remarks: list[Remark] = []
    for resource in document.of("Observation"):
        with read_resource(resource.value, BAD_MEMBER, HARMLESS["Observation"]) as fields:
            observation = Observation(document, resource, fields, zone)
            if observation.is_clock:
                clocks += filter(None, [observation.clock()])
                continue
            for reading in observation.readings():
                if len(readings) == READINGS_MAX:
                    raise TOO_MANY(f"more than {READINGS_MAX} readings")
                readings.append(reading)
            remarks += observation.remarks()
    for resource_type in sorted(
        {resource.kind for resource in document.found} - {*SUPPORTED_TYPES, "Bundle", "Patient"}
    ):
        strict.skipped(resource_type)
    return DeviceFileContents(
        readings=tuple(readings),
        clocks=tuple(clocks),
        devices=_read_each(document, "Device", _device),
        uses=_read_each(document, "DeviceUseStatement", partial(_use, document, zone)),
        metrics=_read_each(document, "DeviceMetric", partial(_metric, document, zone)),
        remarks=tuple(remarks),
    )


def _read_each[T](
    document: Document, resource_type: str, read: Callable[[LocatedResource, Member], T]
) -> tuple[T, ...]:
    results = []
    for resource in document.of(resource_type):
        with read_resource(resource.value, BAD_MEMBER, HARMLESS[resource_type]) as fields:
            results.append(read(resource, fields))
    return tuple(results)


def _device(resource: LocatedResource, fields: Member) -> Device:
    if fields["status"].text() not in ("", "active", "unknown"):
        strict.note("A Device is not active. Its readings count unless you run `consilium devices stop`.")
    types = (
        *fields["type"].names(),
        *(
            name
            for specialization in fields["specialization"]
            for name in specialization["systemType"].names()
        ),
    )
    return Device(
        names=fhir_references.names(resource),
        types=fhir_references.bounded(types),
        is_gateway=GATEWAY in types,
        maker=fields["manufacturer"].text(),
        model=fields["modelNumber"].text() or fields["deviceName"]["name"].text(),
        serial=fields["serialNumber"].text(),
    )


def _use(document: Document, zone: tzinfo, resource: LocatedResource, fields: Member) -> DeviceUse:
    period, moment = fields["timingPeriod"], fields["timingDateTime"]
    end_span = _time(period["end"], zone)
    return DeviceUse(
        device=fhir_references.target_names(document, resource, fields["device"]),
        person=fhir_references.target_names(document, resource, fields["subject"]),
        since_ms=_time(period["start"] or moment, zone)[0],
        until_ms=end_span[1] or end_span[0],
        status=fields["status"].text(),
    )


def _metric(document: Document, zone: tzinfo, resource: LocatedResource, fields: Member) -> Metric:
    units = [ucum(unit_name.rpartition("|")[2]) for unit_name in fields["unit"].names()]
    calibration_times = [_time(calibration["time"], zone)[0] for calibration in fields["calibration"]]
    return Metric(
        names=fhir_references.names(resource),
        device=fhir_references.target_names(
            document, resource, fields["source"] or fields["device"]
        ),  # since R5
        kind=fhir_references.codes(fields["type"]),
        unit=next(iter(units), ""),
        calibrated_ms=max(filter(None, calibration_times), default=None),
    )


def _time(element: Member, zone: tzinfo) -> tuple[int | None, int | None]:
    """Return the start and end of a FHIR time, or two Nones if it is absent."""
    if not element:
        return None, None
    try:
        return parse_span(element.text(), zone)
    except ValueError as error:
        raise element.refuse(f"{element.text()[:40]!r}: {error}") from None
