"""The analytes whose mass, amount of substance and equivalents can be converted into each other."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from consilium.formats.fhir.code_systems import LOINC
from consilium.formats.terminology.codes import Code

HBA1C: Final = "hba1c"


class Analyte(NamedTuple):
    """A substance's molar mass in g/mol, its charge, and the LOINC codes that measure it. Zero means not applicable."""

    molar_mass: float
    charge: int
    loinc: str


ANALYTES: Final = {
    "glucose": Analyte(
        180.156,
        0,
        "2339-0 2340-8 2345-7 1558-6 41653-7 32016-8 99504-3 15074-8 14749-6 14743-9 14745-4 14771-0",
    ),
    "cholesterol": Analyte(386.65, 0, "2093-3 2085-9 2089-1 13457-7 18262-6 14647-2 14646-4 22748-8 39469-2"),
    "triglycerides": Analyte(885.7, 0, "2571-8 14927-8"),
    "creatinine": Analyte(113.12, 0, "2160-0 38483-4 14682-9 59826-8"),
    "urea": Analyte(60.06, 0, "3091-6 22664-7"),
    "urea nitrogen": Analyte(28.014, 0, "3094-0 6299-2 14937-7"),
    "urate": Analyte(168.11, 0, "3084-1 14933-6"),
    "bilirubin": Analyte(584.66, 0, "1975-2 1968-7 14631-6"),
    # Laboratories report the molar concentration of the haemoglobin monomer.
    "haemoglobin": Analyte(16_114.5, 0, "718-7 59260-0"),
    "calcium": Analyte(40.078, 2, "17861-6 49765-1 2000-8"),
    "magnesium": Analyte(24.305, 2, "19123-9 2601-3"),
    "sodium": Analyte(22.99, 1, "2951-2 2947-0"),
    "potassium": Analyte(39.098, 1, "2823-3 6298-4"),
    "chloride": Analyte(35.45, 1, "2075-0 2069-3"),
    HBA1C: Analyte(0, 0, "4548-4 4549-2 17856-6 59261-8"),
}
_BY_CODE: Final = {
    Code(LOINC, code): name for name, analyte in ANALYTES.items() for code in analyte.loinc.split()
}


def analyte_of(codes: Iterable[Code]) -> str | None:
    """Return the name of the analyte that one of these LOINC codes measures, or None."""
    return next((_BY_CODE[code] for code in codes if code in _BY_CODE), None)
