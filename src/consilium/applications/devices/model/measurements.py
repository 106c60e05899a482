"""The supported measurement types, with their LOINC, IEEE 11073 and Open mHealth codes and their valid units.

A value keeps the codes with which it arrived. This module defines which codes are equivalent.
"""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal
from functools import cache, lru_cache
from typing import Final

from consilium.applications.devices.errors import BAD_MEMBER, WRONG_UNIT
from consilium.applications.devices.model import units
from consilium.applications.devices.model.readings import Names, Value
from consilium.applications.devices.model.units import Scale
from consilium.formats import terminology

LOINC: Final = "http://loinc.org"
IEEE: Final = "urn:iso:std:iso:11073:10101"
OPEN_MHEALTH: Final = "omh"
IEEE_OID: Final = "urn:oid:2.16.840.1.113883.6.24"
DIGITS_MAX: Final = 20
NAMES_KEPT_MAX: Final = 4_096
"""The size of the cache of code lookups."""


@dataclass(frozen=True, slots=True, eq=False)
class MeasurementType:
    """A measurement type. The first code in `loinc` and in `ieee` is the most general one."""

    name: str
    title: str
    scale: Scale
    loinc: tuple[str, ...]
    ieee: tuple[str, ...] = ()
    word: str = ""
    """The Open mHealth name."""

    def names(self, unit: str) -> Names:
        """Return the default codes for a value in this unit that arrived without a code."""
        loinc = IN_MOLES if unit == "mmol/L" else self.loinc
        return tuple(f"{system}|{codes[0]}" for system, codes in ((LOINC, loinc), (IEEE, self.ieee)) if codes)


IN_MOLES: Final = ("15074-8", "14749-6", "14743-9", "14771-0", "105272-9")
"""The separate LOINC codes for glucose in mmol/L."""

GLUCOSE: Final = MeasurementType(
    "glucose",
    "Blood glucose",
    units.GLUCOSE,
    ("2339-0", "2345-7", "1558-6", "32016-8", "41604-0", "41653-7", "2340-8", "99504-3", *IN_MOLES),
    ("160364", "160184", "160188", "160192", "160196", "160200", "160204", "160212", "160368"),
    "blood-glucose",
)
SYSTOLIC: Final = MeasurementType(
    "systolic", "Systolic blood pressure", units.PRESSURE, ("8480-6",), ("150021",), "systolic-blood-pressure"
)
DIASTOLIC: Final = MeasurementType(
    "diastolic",
    "Diastolic blood pressure",
    units.PRESSURE,
    ("8462-4",),
    ("150022",),
    "diastolic-blood-pressure",
)
MEAN_PRESSURE: Final = MeasurementType(
    "mean-pressure", "Mean blood pressure", units.PRESSURE, ("8478-0",), ("150023",)
)
PULSE: Final = MeasurementType(
    "pulse",
    "Pulse",
    units.RATE,
    ("8867-4", "8889-8", "8893-0", "40443-4", "68999-2"),
    ("149546", "149530", "147842"),
    "heart-rate",
)
OXYGEN: Final = MeasurementType(
    "oxygen",
    "Oxygen saturation",
    units.PROPORTION,
    ("59408-5", "2708-6", "20564-1", "2710-2"),
    ("150456",),
    "oxygen-saturation",
)
TEMPERATURE: Final = MeasurementType(
    "temperature",
    "Body temperature",
    units.TEMPERATURE,
    ("8310-5", "8331-1", "8328-7", "8329-5", "8332-9", "8333-7"),
    ("150364", "150392", "188420", "188424", "188428"),
    "body-temperature",
)
WEIGHT: Final = MeasurementType(
    "weight",
    "Body weight",
    units.WEIGHT,
    ("29463-7", "3141-9", "3142-7", "8335-2"),
    ("188736",),
    "body-weight",
)
HEIGHT: Final = MeasurementType(
    "height", "Body height", units.LENGTH, ("8302-2", "3137-7", "8301-4"), ("188740",), "body-height"
)
STEPS: Final = MeasurementType("steps", "Steps", units.STEPS, ("55423-8", "41950-7"), (), "step-count")
BREATHING: Final = MeasurementType(
    "breathing", "Breathing", units.RATE, ("9279-1",), ("151562",), "respiratory-rate"
)
MASS_INDEX: Final = MeasurementType(
    "bmi", "Body mass index", units.MASS_INDEX, ("39156-5",), ("188752",), "body-mass-index"
)
PEAK_FLOW: Final = MeasurementType("peak-flow", "Peak flow", units.FLOW, ("33452-4", "19935-6"), ("152584",))
FORCED_VOLUME: Final = MeasurementType(
    "fev1",
    "Forced volume in one second",
    units.VOLUME,
    ("20150-9",),
    ("152586",),
    "forced-expiratory-volume-1-second",
)
FORCED_CAPACITY: Final = MeasurementType(
    "fvc", "Forced vital capacity", units.VOLUME, ("19868-9", "19870-5"), (), "forced-vital-capacity"
)
CLOTTING: Final = MeasurementType("inr", "INR", units.CLOTTING, ("46418-0", "34714-6", "6301-6"), ("160260",))
SIGNAL: Final = MeasurementType("signal", "Pulse wave", units.NUMBER, (), ("150452",))
"""The raw optical (PPG) waveform. Its peaks are heartbeats, and its absolute values have no meaning."""

KINDS: Final = (
    GLUCOSE,
    SYSTOLIC,
    DIASTOLIC,
    MEAN_PRESSURE,
    PULSE,
    OXYGEN,
    TEMPERATURE,
    WEIGHT,
    HEIGHT,
    STEPS,
    BREATHING,
    MASS_INDEX,
    PEAK_FLOW,
    FORCED_VOLUME,
    FORCED_CAPACITY,
    CLOTTING,
    SIGNAL,
)
"""The measurement types by the names that commands accept."""


@cache
def _by_code() -> dict[terminology.Code, MeasurementType]:
    return {
        terminology.Code.of(system, code): kind
        for kind in KINDS
        for system, codes in (
            (LOINC, kind.loinc),
            (IEEE, kind.ieee),
            (IEEE_OID, kind.ieee),
            (OPEN_MHEALTH, (kind.word,)),
        )
        for code in codes
        if code
    }


@lru_cache(maxsize=NAMES_KEPT_MAX)
def kind_of(names: Names) -> MeasurementType | None:
    """Return the measurement type for these codes, however their system is spelled, or None.

    A glucose control solution, for example, has no type.
    """
    return next(filter(None, (_by_code().get(terminology.Code.parse(name)) for name in names)), None)


def is_measurable(number: Decimal) -> bool:
    """Return whether a number is finite and within the supported magnitude and precision."""
    return (
        number.is_finite()
        and abs(number.adjusted()) < DIGITS_MAX
        and len(number.as_tuple().digits) <= DIGITS_MAX
    )


def measured(names: Names, number: Decimal | None, unit: str, *, where: str, bound: str = "") -> Value:
    """Build a value after checking that its unit suits the measurement. The number is not converted.

    `where` identifies the value in error messages.

    Raises:
        Refused: `devices.wrong_unit` or `devices.bad_member`.
    """
    measurement_type, unit_code = kind_of(names), units.ucum(unit)
    if measurement_type is not None and number is not None and not is_measurable(number):
        raise BAD_MEMBER(f"{where}: {str(number)[:40]} is not a number of at most {DIGITS_MAX} digits")
    if measurement_type is not None and unit_code not in measurement_type.scale.units:
        if unit_code or len(measurement_type.scale.units.keys() - {"1"}) > 1:
            problem = f"{unit_code[:40]!r} is not a unit" if unit_code else "it has no unit"
            raise WRONG_UNIT(
                f"{where}: {problem} for {measurement_type.title.lower()}, "
                f"which is measured in {measurement_type.scale.format_units()}"
            )
        unit_code = measurement_type.scale.default_unit
    if measurement_type is OXYGEN and unit_code == "%" and number is not None and 0 < number <= 1:
        raise WRONG_UNIT(
            f"{where}: an oxygen saturation of {number} % seems to be a fraction: multiply it by 100"
        )
    return Value(kind=names, number=number, unit=unit_code, bound=bound)
