"""Find the application that reads a file, for `consilium convert`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

from consilium.appkit import plugins
from consilium.formats import strict
from consilium.formats.recognition import recognise
from consilium.ledger.errors import Refused

CHART: Final = "chart"
EXAMINED_BYTES_MAX: Final = 16 * 1024 * 1024

_FHIR: Final = re.compile(rb'"resourceType"|xmlns\s*=\s*["\']http://hl7\.org/fhir["\']')
_CLINICAL: Final = re.compile(
    rb'(?:"resourceType"\s*:\s*"|<)'
    rb"(?:AllergyIntolerance|CarePlan|Condition|DiagnosticReport|DocumentReference|Encounter|FamilyMemberHistory"
    rb"|ImagingStudy|MedicationAdministration|MedicationStatement|Observation|Procedure)\b"
)


def read_as(file: Path, chosen: str | None) -> dict[str, Any] | None:
    """Return what an application reads from a file, or None if the file is to be read as a chart.

    Raises:
        Refused: `cli.bad_value` if the chosen application does not read the file, `cli.ambiguous` if several
            applications do, or the error of the application's reader.
    """
    converters = plugins.converters()
    if chosen == CHART:
        return None
    if chosen is not None:
        if chosen not in converters:
            raise Refused("cli.bad_value", f"--for {chosen}: use one of {', '.join([CHART, *converters])}")
        if (read := converters[chosen](file)) is None:
            raise Refused("cli.bad_value", f"{file} is not in a format that {chosen} reads")
        return {"application": chosen, "read": read}
    if not file.is_file():
        return None
    with file.open("rb") as opened:
        start = opened.read(EXAMINED_BYTES_MAX)
    known = recognise(start)
    start = start.replace(b"\0", b"")  # The patterns then match UTF-16 too.
    is_fhir = _FHIR.search(start) is not None
    if (known and known.key in ("cda", "hl7v2", "gzip")) or (is_fhir and _CLINICAL.search(start)):
        return None
    found, errors = _try_each(file)
    if len(found) == 1:
        ((name, (read, lines)),) = found.items()
        for line in lines:
            strict.note(line)
        return {"application": name, "read": read}
    if is_fhir:
        if found:
            strict.note(
                f"The file was read as a chart. {' and '.join(found)} read it too: choose one with --for."
            )
        for name, error in errors.items():
            strict.note(f"The file was read as a chart. The application {name} refuses it: {error.words}")
    elif found:
        raise Refused("cli.ambiguous", f"{' and '.join(found)} read {file}: choose one with --for")
    elif errors:
        raise next(iter(errors.values()))
    return None


def _try_each(file: Path) -> tuple[dict[str, tuple[Any, list[str]]], dict[str, Refused]]:
    """Return the result and notes of each application that reads the file, and the error of each that refuses it."""
    found, errors = {}, {}
    zone = strict.institution_zone()
    for name, convert in plugins.converters().items():
        with strict.collect(institution_zone=zone) as notes:
            try:
                if (read := convert(file)) is not None:
                    found[name] = read, notes.lines
            except Refused as error:
                if error.code != "bundle.other_format":
                    errors[name] = error
    return found, errors
