"""A reading as a device took it, whichever format brought it here.

A reading is known by its device, the run of that device's counter, and its number there, and never by its time: a real
sensor gives thousands of readings the time of an earlier one. A new battery begins a new run.

Times are milliseconds since 1970 (UTC). `taken_ms` is by the device's clock, `arrived_ms` by the gateway's.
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
"""Of a file, at a time: three days with one each second."""
VOID: Final = frozenset({"cancelled", "entered-in-error", "registered", "trial"})
"""The states of a reading that counts for nothing."""

Word = Annotated[str, msgspec.Meta(max_length=WORD_CHARS_MAX)]
Names = Annotated[tuple[Word, ...], msgspec.Meta(max_length=NAMES_MAX)]
"""By which a device or a kind of reading may be known: `system|value` of each identifier or coding."""


class Value(codec.Wire, frozen=True, kw_only=True):
    """One number of a reading: a blood pressure has two or three. `number` is None where the sensor had no value, and
    `bound` is `<` or `>` where it only says that there is less or more than that."""

    kind: Names
    """What was measured: LOINC and IEEE 11073 codes, or a word of Open mHealth."""
    number: Decimal | None
    unit: Word
    """As UCUM writes it."""
    bound: Word = ""


class Reading(codec.Wire, frozen=True, kw_only=True):
    """See the module. `clock_known` is False where the device had lost its clock: then only `arrived_ms` is certain."""

    device: Names
    run: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)] = 0
    number: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)] | None = None
    """None where the format has no counter."""
    gateway: Names = ()
    person: Names = ()
    """Whom the document names. Whose reading it is, the binding says."""
    taken_ms: codec.Uint | None
    until_ms: codec.Uint | None = None
    """Of a reading that took some time."""
    arrived_ms: codec.Uint | None = None
    clock_known: bool = True
    values: Annotated[tuple[Value, ...], msgspec.Meta(max_length=VALUES_MAX)]
    status: Word = "final"
    """As FHIR has it: one that was cancelled or entered in error stays, and counts for nothing. `trial` is one that
    measured nobody."""
    names: Names = ()
    """What its sender calls this very reading: with the time, they tell one without a number from the others."""
    corrected: bool = False
    """The gateway has moved `taken_ms` to its own clock already, as HL7's guide wants: no clock note moves it again."""

    @property
    def counts(self) -> bool:
        """Whether it is in counts, means and trends: it holds, and has a number."""
        return self.status not in VOID and any(one.number is not None for one in self.values)

    @property
    def moment_ms(self) -> int | None:
        """When it was taken; where the device had lost its clock, when it arrived."""
        return self.taken_ms if self.clock_known and self.taken_ms is not None else self.arrived_ms


class ClockNote(codec.Wire, frozen=True, kw_only=True):
    """That a gateway compared a device's clock with its own: readings by the device's clock are corrected by the
    difference. Without `device_ms` the device has lost its clock."""

    device: Names
    gateway: Names = ()
    device_ms: codec.Uint | None
    gateway_ms: codec.Uint


class Device(codec.Wire, frozen=True, kw_only=True):
    """A device or a gateway, as a document describes it."""

    names: Names
    types: Names = ()
    """IEEE 11073 codes of what it is."""
    is_gateway: bool = False
    maker: Word = ""
    model: Word = ""
    serial: Word = ""


class DeviceUse(codec.Wire, frozen=True, kw_only=True):
    """That somebody uses a device, as a document says. `until_ms` is None where nobody said an end."""

    device: Names
    person: Names
    since_ms: codec.Uint | None = None
    until_ms: codec.Uint | None = None
    status: Word = "active"


class Metric(codec.Wire, frozen=True, kw_only=True):
    """What a device measures, in which unit, and when it was last calibrated."""

    names: Names
    device: Names
    kind: Names
    unit: Word = ""
    calibrated_ms: codec.Uint | None = None


class Remark(codec.Wire, frozen=True, kw_only=True):
    """What a device says without a number: that its signal is poor, or that somebody had eaten."""

    device: Names
    taken_ms: codec.Uint | None
    about: Names
    says: Names


@dataclass(frozen=True, slots=True)
class Contents:
    """All that a file has of devices, each in the file's order."""

    readings: tuple[Reading, ...] = ()
    clocks: tuple[ClockNote, ...] = ()
    devices: tuple[Device, ...] = ()
    uses: tuple[DeviceUse, ...] = ()
    metrics: tuple[Metric, ...] = ()
    remarks: tuple[Remark, ...] = ()
