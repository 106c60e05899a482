"""The format-independent model of device readings.

A reading is identified by its device, the run of the device's counter, and its sequence number. Time is not an
identifier, because real sensors repeat timestamps across thousands of readings. A battery change starts a new run.

Times are Unix milliseconds. `taken_ms` uses the device's clock and `arrived_ms` the gateway's.
"""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Final

import msgspec

from consilium.ledger.api import codec

WORD_CHARS_MAX: Final = 200
NAMES_MAX: Final = 16
VALUES_MAX: Final = 64
READINGS_MAX: Final = 250_000
"""The maximum number of readings in one file: about three days at one per second."""
VOID: Final = frozenset({"cancelled", "entered-in-error", "registered", "trial"})
"""The statuses of readings that are excluded from all statistics."""

Word = Annotated[str, msgspec.Meta(max_length=WORD_CHARS_MAX)]
Names = Annotated[tuple[Word, ...], msgspec.Meta(max_length=NAMES_MAX)]
"""The identifiers of a device or the codes of a measurement, each written as `system|value`."""


class Value(codec.Wire, frozen=True, kw_only=True):
    """One value of a reading; a blood pressure has two or three.

    `number` is None if the sensor had no value. `bound` is `<` or `>` if the true value is below or above the
    number.
    """

    kind: Names
    """The measurement's LOINC and IEEE 11073 codes, or its Open mHealth name."""
    number: Decimal | None
    unit: Word
    """A UCUM code."""
    bound: Word = ""


class Reading(codec.Wire, frozen=True, kw_only=True):
    """One measurement by a device.

    If `clock_known` is False, the device lost its time and only `arrived_ms` is reliable.
    """

    device: Names
    run: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)] = 0
    number: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)] | None = None
    """The sequence number, or None if the format has no counter."""
    gateway: Names = ()
    person: Names = ()
    """The person that the source document names. The device assignment, not this field, determines the patient."""
    taken_ms: codec.Uint | None
    until_ms: codec.Uint | None = None
    """The end of a measurement that covers a period."""
    arrived_ms: codec.Uint | None = None
    clock_known: bool = True
    values: Annotated[tuple[Value, ...], msgspec.Meta(max_length=VALUES_MAX)]
    status: Word = "final"
    """The FHIR status, or `trial` for a test measurement. Readings with a status in VOID are kept but not counted."""
    names: Names = ()
    """The sender's identifiers for this reading, which distinguish readings that have no sequence number."""
    corrected: bool = False
    """Whether the sender already corrected `taken_ms` to its own clock (HL7 PHD), so that no further correction
    applies.
    """

    @property
    def counts(self) -> bool:
        """Whether the reading is included in counts, means and trends: it is not void and has a number."""
        return self.status not in VOID and any(value.number is not None for value in self.values)

    @property
    def moment_ms(self) -> int | None:
        """The measurement time, or the arrival time if the device's clock was lost."""
        return self.taken_ms if self.clock_known and self.taken_ms is not None else self.arrived_ms


class ClockNote(codec.Wire, frozen=True, kw_only=True):
    """A gateway's comparison of a device's clock with its own. The difference corrects the device's readings.

    `device_ms` is None if the device has lost its time.
    """

    device: Names
    gateway: Names = ()
    device_ms: codec.Uint | None
    gateway_ms: codec.Uint


class Device(codec.Wire, frozen=True, kw_only=True):
    """A device or gateway as described in a source document."""

    names: Names
    types: Names = ()
    """The device's IEEE 11073 type codes."""
    is_gateway: bool = False
    maker: Word = ""
    model: Word = ""
    serial: Word = ""


class DeviceUse(codec.Wire, frozen=True, kw_only=True):
    """A source document's statement that a person uses a device. `until_ms` is None if it gives no end."""

    device: Names
    person: Names
    since_ms: codec.Uint | None = None
    until_ms: codec.Uint | None = None
    status: Word = "active"


class Metric(codec.Wire, frozen=True, kw_only=True):
    """A measurement that a device provides, with its unit and last calibration time."""

    names: Names
    device: Names
    kind: Names
    unit: Word = ""
    calibrated_ms: codec.Uint | None = None


class Remark(codec.Wire, frozen=True, kw_only=True):
    """Non-numeric information from a device, such as poor signal quality or a recent meal."""

    device: Names
    taken_ms: codec.Uint | None
    about: Names
    says: Names


@dataclass(frozen=True, slots=True)
class DeviceFileContents:
    """All device data read from a file, in file order."""

    readings: tuple[Reading, ...] = ()
    clocks: tuple[ClockNote, ...] = ()
    devices: tuple[Device, ...] = ()
    uses: tuple[DeviceUse, ...] = ()
    metrics: tuple[Metric, ...] = ()
    remarks: tuple[Remark, ...] = ()
