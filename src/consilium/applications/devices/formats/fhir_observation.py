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
from consilium.applications.devices.model.timestamps import span
from consilium.formats import Document, Found, Member, strict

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

    def __init__(self, document: Document, found: Found, said: Member, zone: tzinfo) -> None:
        """`said` is the resource from `read_resource`. `zone` applies to dates and times without one."""
        self.document = document
        self.found = found
        self.zone = zone
        self.said = said
        self.status = said["status"].word(STATES) or "unknown"
        self.code = fhir_references.codes(self.said["code"])

    @property
    def is_clock(self) -> bool:
        """Whether this Observation compares a device's clock with its gateway's instead of reporting a reading."""
        return not CLOCKS.isdisjoint(self.code)

    # --- device and gateway -------------------------------------------------------------------------------------------

    def _referred(self, reference: Member) -> Names:
        return fhir_references.target_names(self.document, self.found, reference)

    @cached_property
    def device(self) -> Names:
        """The names of the measuring device. For a DeviceMetric, the parent device's names come first."""
        part = self.document.follow(self.said["device"].value, self.found)
        whole: Names = ()
        if part is not None and part.kind == "DeviceMetric":
            whole = fhir_references.target_names(self.document, part, fhir_references.member(part)["source"])
        return fhir_references.bounded((*whole, *self._referred(self.said["device"])))

    @cached_property
    def gateway(self) -> Names:
        """The names of the gateway that forwarded the Observation."""
        for one in self.said.extensions("observation-gatewayDevice", "device-gateway"):
            return self._referred(one["valueReference"] or one["valueCodeableReference"]["reference"])
        return ()

    # --- time ---------------------------------------------------------------------------------------------------------

    def _time(self, said: Member) -> tuple[int, int | None]:
        try:
            return span(said.text(), self.zone)
        except ValueError as error:
            raise said.refuse(f"{said.text()[:40]!r}: {error}") from None

    @cached_property
    def taken(self) -> tuple[int | None, int | None]:
        """The start and end of the measurement, or two Nones if the Observation has no time."""
        period = self.said["effectivePeriod"]
        if period["start"] and period["end"]:
            end = self._time(period["end"])
            return self._time(period["start"])[0], end[1] or end[0]
        moments = (
            self.said["effectiveDateTime"],
            self.said["effectiveInstant"],
            *self.said["effectiveTiming"]["event"],
        )
        said = next((one for one in (*moments, period["start"], period["end"]) if one), None)
        return (None, None) if said is None else self._time(said)

    @cached_property
    def _clock_notes(self) -> list[Member]:
        """References to the gateway's clock comparisons for this Observation."""
        wanted = self.said.extensions("CoincidentTimeStampReference")
        return [one["valueReference"] for one in wanted]

    def _clock_known(self) -> bool:
        """Return False if a referenced clock comparison says that the device lost its time."""
        for reference in self._clock_notes:
            note = self.document.follow(reference.value, self.found)
            if note is not None and "dataAbsentReason" in note.value:
                return False
        return True

    def clock(self) -> ClockNote | None:
        """Return the clock comparison, or None if the device's clock is the more accurate and needs no correction."""
        device, gateway = self.device, self.gateway
        if fhir_references.refers_to_type(self.document, self.found, self.said["subject"], "Device"):
            device, gateway = (
                self._referred(self.said["subject"]),
                self.device,
            )  # since edition 2 of the guide
        gateway_ms = self.taken[0]
        if self.status in VOID:
            strict.note("A clock comparison is void, so it corrects no time.")
        if gateway_ms is None or self.status in VOID:
            return None
        device_ms = None
        if self.said["valueDateTime"]:
            device_ms = self._time(self.said["valueDateTime"])[0]
        elif self.said["valueQuantity"]:
            ticks = self.said["valueQuantity"]
            counted, size = fhir_values.decimal(ticks["value"]), TICKS.get(ticks["code"].text())
            if size is None or counted is None or counted < 0:
                raise ticks.refuse("not a valid tick count: give microseconds with the code `us`")
            device_ms = int(counted / size)
        return ClockNote(device=device, gateway=gateway, device_ms=device_ms, gateway_ms=gateway_ms)

    # --- values -------------------------------------------------------------------------------------------------------

    def readings(self) -> Iterator[Reading]:
        """Yield one reading for numeric values, one per sample for sampled data, or none if there are no numbers."""
        parts = [
            (self.said, self.code),
            *((one, fhir_references.codes(one["code"])) for one in self.said["component"]),
        ]
        sampled = [(one["valueSampledData"], code) for one, code in parts if one["valueSampledData"]]
        start, whole = self.taken[0], self._reading()
        if sampled and start is None:
            raise self.said["effectiveDateTime"].refuse("missing: without it samples have no times")
        rows = (sample for one, code in sampled for sample in fhir_values.samples(one, code))
        for place, (after_ms, values) in enumerate(rows):
            number = None if whole.number is None else whole.number + place
            yield replace(
                whole, number=number, taken_ms=(start or 0) + after_ms, until_ms=None, values=values
            )
        values = fhir_values.numbers(self.said, self.code)
        if values:
            yield replace(whole, values=values)

    def remarks(self) -> Iterator[Remark]:
        """Yield the non-numeric content as remarks."""
        for about, says in fhir_values.non_numeric_values(self.said, self.code):
            yield Remark(device=self.device, taken_ms=self.taken[0], about=about, says=says)

    def _reading(self) -> Reading:
        """Build a reading with every field except its values."""
        names = fhir_references.names(self.found)
        numbered = next(filter(None, map(_NUMBERED.fullmatch, names)), None)
        is_trial = any(one["code"].text() == TRIAL for one in self.said["meta"]["security"])
        is_person = not fhir_references.refers_to_type(
            self.document, self.found, self.said["subject"], "Device"
        )
        return Reading(
            device=self.device,
            run=int(numbered[1]) if numbered else 0,
            number=int(numbered[2]) if numbered else None,
            gateway=self.gateway,
            person=self._referred(self.said["subject"]) if is_person else (),
            taken_ms=self.taken[0],
            until_ms=self.taken[1],
            arrived_ms=self._time(self.said["issued"])[0] if self.said["issued"] else None,
            clock_known=self._clock_known(),
            values=(),
            status="trial" if is_trial else self.status,
            names=tuple(one for one in names if not one.startswith(NUMBER_SYSTEM)),
            corrected=bool(self._clock_notes),
        )
