"""Extract the device, patient, time and readings from one FHIR Observation."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import tzinfo
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from consilium.applications.devices.formats import fhir_references, fhir_values
from consilium.applications.devices.model.measurements import IEEE
from consilium.applications.devices.model.readings import VOID, ClockNote, Names, Reading, Remark
from consilium.applications.devices.model.timestamps import parse_span
from consilium.formats import Document, LocatedResource, Member, strict

NUMBER_SYSTEM: Final = "urn:consilium:reading"
"""The identifier system under which exported Observations carry their run and sequence number, such as `2/41`."""
STATES: Final = frozenset(
    {
        "amended",
        "cancelled",
        "corrected",
        "entered-in-error",
        "final",
        "preliminary",
        "registered",
        "unknown",
    }
)
TRIAL: Final = "HTEST"
"""The security label of a test measurement that is not from a patient."""
CLOCKS: Final = frozenset(f"{IEEE}|{code}" for code in ("67975", "67983", "68072", "68226"))
"""The codes of Observations that compare a device's clock with its gateway's."""
TICKS: Final = {"ms": 1, "us": 1_000}
"""Ticks per millisecond, by unit, for clocks that only count elapsed time."""

_NUMBERED: Final = re.compile(rf"{NUMBER_SYSTEM}\|([0-9]{{1,18}})/([0-9]{{1,18}})")


class Observation:
    """A parser for one FHIR Observation. It raises `devices.bad_member` or `devices.wrong_unit` on invalid content."""

    def __init__(self, document: Document, resource: LocatedResource, fields: Member, zone: tzinfo) -> None:
        """Wrap a resource. `fields` comes from `read_resource`, and `zone` applies to dates and times without a
        zone.
        """
        self.document = document
        self.resource = resource
        self.zone = zone
        self.fields = fields
        self.status = fields["status"].word(STATES) or "unknown"
        self.code = fhir_references.codes(self.fields["code"])

    @property
    def is_clock(self) -> bool:
        """Whether this Observation compares a device's clock with its gateway's instead of reporting a reading."""
        return not CLOCKS.isdisjoint(self.code)

    # --- device and gateway -------------------------------------------------------------------------------------------

    def _target_names(self, reference: Member) -> Names:
        return fhir_references.target_names(self.document, self.resource, reference)

    @cached_property
    def device(self) -> Names:
        """The names of the measuring device. For a DeviceMetric, the parent device's names come first."""
        target = self.document.follow(self.fields["device"].value, self.resource)
        parent_names: Names = ()
        if target is not None and target.kind == "DeviceMetric":
            parent_names = fhir_references.target_names(
                self.document, target, fhir_references.member(target)["source"]
            )
        return fhir_references.bounded((*parent_names, *self._target_names(self.fields["device"])))

    @cached_property
    def gateway(self) -> Names:
        """The names of the gateway that forwarded the Observation."""
        for extension in self.fields.extensions("observation-gatewayDevice", "device-gateway"):
            return self._target_names(
                extension["valueReference"] or extension["valueCodeableReference"]["reference"]
            )
        return ()

    # --- time ---------------------------------------------------------------------------------------------------------

    def _time(self, element: Member) -> tuple[int, int | None]:
        try:
            return parse_span(element.text(), self.zone)
        except ValueError as error:
            raise element.refuse(f"{element.text()[:40]!r}: {error}") from None

    @cached_property
    def time_span(self) -> tuple[int | None, int | None]:
        """The start and end of the measurement, or two Nones if the Observation has no time."""
        period = self.fields["effectivePeriod"]
        if period["start"] and period["end"]:
            end = self._time(period["end"])
            return self._time(period["start"])[0], end[1] or end[0]
        moments = (
            self.fields["effectiveDateTime"],
            self.fields["effectiveInstant"],
            *self.fields["effectiveTiming"]["event"],
        )
        time_element = next(
            (element for element in (*moments, period["start"], period["end"]) if element), None
        )
        return (None, None) if time_element is None else self._time(time_element)

    @cached_property
    def _clock_notes(self) -> list[Member]:
        """References to the gateway's clock comparisons for this Observation."""
        extensions = self.fields.extensions("CoincidentTimeStampReference")
        return [extension["valueReference"] for extension in extensions]

    def _clock_known(self) -> bool:
        """Return False if a referenced clock comparison says that the device lost its time."""
        for reference in self._clock_notes:
            clock_comparison = self.document.follow(reference.value, self.resource)
            if clock_comparison is not None and "dataAbsentReason" in clock_comparison.value:
                return False
        return True

    def clock(self) -> ClockNote | None:
        """Return this Observation as a clock comparison, or None if it is void or has no gateway time.

        A gateway omits its time if the device's clock is more accurate and needs no correction.
        """
        device, gateway = self.device, self.gateway
        if fhir_references.refers_to_type(self.document, self.resource, self.fields["subject"], "Device"):
            device, gateway = (
                self._target_names(self.fields["subject"]),
                self.device,
            )  # since edition 2 of the guide
        gateway_ms = self.time_span[0]
        if self.status in VOID:
            strict.note("A clock comparison is void, so it corrects no time.")
        if gateway_ms is None or self.status in VOID:
            return None
        device_ms = None
        if self.fields["valueDateTime"]:
            device_ms = self._time(self.fields["valueDateTime"])[0]
        elif self.fields["valueQuantity"]:
            ticks = self.fields["valueQuantity"]
            tick_count, ticks_per_ms = fhir_values.decimal(ticks["value"]), TICKS.get(ticks["code"].text())
            if ticks_per_ms is None or tick_count is None or tick_count < 0:
                raise ticks.refuse("not a valid tick count: give microseconds with the code `us`")
            device_ms = int(tick_count / ticks_per_ms)
        return ClockNote(device=device, gateway=gateway, device_ms=device_ms, gateway_ms=gateway_ms)

    # --- values -------------------------------------------------------------------------------------------------------

    def readings(self) -> Iterator[Reading]:
        """Yield one reading for numeric values, one per sample for sampled data, or none if there are no numbers."""
        parts = [
            (self.fields, self.code),
            *(
                (component, fhir_references.codes(component["code"]))
                for component in self.fields["component"]
            ),
        ]
        sampled_parts = [(part["valueSampledData"], code) for part, code in parts if part["valueSampledData"]]
        start, template = self.time_span[0], self._reading()
        if sampled_parts and start is None:
            raise self.fields["effectiveDateTime"].refuse("missing: without it samples have no times")
        rows = (
            sample
            for sampled_data, code in sampled_parts
            for sample in fhir_values.samples(sampled_data, code)
        )
        for index, (after_ms, values) in enumerate(rows):
            number = None if template.number is None else template.number + index
            yield replace(
                template, number=number, taken_ms=(start or 0) + after_ms, until_ms=None, values=values
            )
        values = fhir_values.numbers(self.fields, self.code)
        if values:
            yield replace(template, values=values)

    def remarks(self) -> Iterator[Remark]:
        """Yield the non-numeric content as remarks."""
        for code, value_names in fhir_values.non_numeric_values(self.fields, self.code):
            yield Remark(device=self.device, taken_ms=self.time_span[0], about=code, says=value_names)

    def _reading(self) -> Reading:
        """Build a reading with every field except its values."""
        names = fhir_references.names(self.resource)
        number_match = next(filter(None, map(_NUMBERED.fullmatch, names)), None)
        is_trial = any(label["code"].text() == TRIAL for label in self.fields["meta"]["security"])
        is_person = not fhir_references.refers_to_type(
            self.document, self.resource, self.fields["subject"], "Device"
        )
        return Reading(
            device=self.device,
            run=int(number_match[1]) if number_match else 0,
            number=int(number_match[2]) if number_match else None,
            gateway=self.gateway,
            person=self._target_names(self.fields["subject"]) if is_person else (),
            taken_ms=self.time_span[0],
            until_ms=self.time_span[1],
            arrived_ms=self._time(self.fields["issued"])[0] if self.fields["issued"] else None,
            clock_known=self._clock_known(),
            values=(),
            status="trial" if is_trial else self.status,
            names=tuple(name for name in names if not name.startswith(NUMBER_SYSTEM)),
            corrected=bool(self._clock_notes),
        )
