"""Validate CVX, ATC and SNOMED CT vaccine codes and look up their target diseases.

`vaccines.json` maps codes to diseases, and an ATC code also covers its subcodes. A well-formed code that is not in
the table is accepted, because new vaccines appear every year.

Sources: CDC's code set CVX with its vaccine groups, WHO's ATC index (J07), and KBV's map from SNOMED CT to ATC.
"""

from __future__ import annotations

import json
import re
from functools import cache
from importlib.resources import files
from typing import Any, Final, NamedTuple

SYSTEMS: Final = {
    "cvx": "http://hl7.org/fhir/sid/cvx",
    "atc": "http://www.whocc.no/atc",
    "snomed": "http://snomed.info/sct",
}
"""The FHIR URI of each code system."""
ALIASES: Final = {
    **{uri: name for name, uri in SYSTEMS.items()},
    "http://fhir.de/codesystem/bfarm/atc": "atc",
    "http://fhir.de/codesystem/dimdi/atc": "atc",
    "sct": "snomed",
    "snomedct": "snomed",
    "snomed ct": "snomed",
    "snomed-ct": "snomed",
    "urn:oid:2.16.840.1.113883.12.292": "cvx",
    "urn:oid:2.16.840.1.113883.6.73": "atc",
    "urn:oid:2.16.840.1.113883.6.96": "snomed",
}

_ATC: Final = re.compile(r"J07[A-Z](?:[A-Z](?:[0-9]{2})?)?")
_ATC_LIKE: Final = re.compile(r"[A-Z][0-9]{2}[A-Z]{1,2}(?:[0-9]{2})?")
_CVX: Final = re.compile(r"[0-9]{1,3}")
_SNOMED: Final = re.compile(r"[1-9][0-9]{5,17}")


class Code(NamedTuple):
    """A vaccine code and its code system."""

    system: str
    code: str

    def __str__(self) -> str:
        return f"{self.system}|{self.code}"


def code_of(system: str, text: str) -> Code | None:
    """Parse a vaccine code, or return None if its system is unsupported. Without a system, infer it from the form.

    Raises ValueError with the reason if it is not a valid vaccine code.
    """
    system_name = system.strip().casefold()
    system_key = ALIASES.get(system_name, system_name if system_name in SYSTEMS else "")
    if system_name and not system_key:
        return None
    text = text.strip().upper()
    if not system_key:
        system_key = "atc" if _ATC_LIKE.fullmatch(text) else "cvx" if _CVX.fullmatch(text) else "snomed"
    if system_key == "cvx":
        if not _CVX.fullmatch(text):
            raise ValueError(f"{text[:40]!r} is not a CVX code, which has up to 3 digits")
        text = f"{int(text):02}"
        if text in _table()["none"]:
            raise ValueError(f"CVX {text} is not a vaccine")
    elif system_key == "atc":
        if not _ATC.fullmatch(text):
            raise ValueError(f"{text[:40]!r} is not a vaccine: ATC codes of vaccines begin with J07")
    elif not _SNOMED.fullmatch(text) or _verhoeff_checksum(text):
        raise ValueError(
            f"{text[:40]!r} is not a valid code: a digit is wrong, or the system is missing, as in cvx|208"
        )
    return Code(system_key, text)


def is_atc(text: str) -> bool:
    """Return whether the text has the form of an ATC code, which no vaccine name has."""
    return _ATC_LIKE.fullmatch(text.strip().upper()) is not None


def against(code: Code) -> tuple[str, ...]:
    """Return a code's target diseases in name order, or an empty tuple if the code is not in the table."""
    table: dict[str, tuple[str, ...]] = _table()[code.system]
    if code.system != "atc":
        return table.get(code.code, ())
    prefixes = (code.code[:length] for length in range(len(code.code), 3, -1))
    return next((table[prefix] for prefix in prefixes if prefix in table), ())


@cache
def _table() -> dict[str, Any]:
    document = json.loads((files(__package__) / "vaccines.json").read_text(encoding="utf-8"))
    diseases_by_system: dict[str, Any] = {
        system: {code: tuple(row["against"]) for row in document["vaccines"] for code in row[system]}
        for system in SYSTEMS
    }
    return {**diseases_by_system, "none": frozenset(document["no_vaccines"])}


# --- SNOMED CT's Verhoeff check digit ---------------------------------------------------------------------------------

_PERMUTATION: Final = (1, 5, 7, 6, 2, 8, 3, 0, 9, 4)


def _multiply(left: int, right: int) -> int:
    """Multiply two elements of the dihedral group D5."""
    if left < 5:
        return (left + right) % 5 if right < 5 else 5 + (left + right) % 5
    return 5 + (left - right) % 5 if right < 5 else (left - right) % 5


def _verhoeff_checksum(digits: str) -> int:
    """Return the Verhoeff checksum, which is 0 if the check digit is correct."""
    checksum = 0
    for position, digit in enumerate(reversed(digits)):
        number = int(digit)
        for _ in range(position % 8):
            number = _PERMUTATION[number]
        checksum = _multiply(checksum, number)
    return checksum
