"""Find the application that reads a file, for `consilium convert`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

from consilium.appkit import plugins
from consilium.formats import strict
from consilium.formats.recognition import recognise
from consilium.ledger.errors import Refused
from consilium.runtime.files import is_file

CHART: Final = "chart"
EXAMINED_BYTES_MAX: Final = 16 * 1024 * 1024

_FHIR: Final = re.compile(rb'"resourceType"|xmlns\s*=\s*["\']http://hl7\.org/fhir["\']')
_CLINICAL: Final = re.compile(
    rb'(?:"resourceType"\s*:\s*"|<)'
    rb"(?:AllergyIntolerance|CarePlan|Condition|DiagnosticReport|DocumentReference|Encounter|FamilyMemberHistory"
    rb"|ImagingStudy|MedicationAdministration|MedicationStatement|Observation|Procedure)\b"
)


def read_as(file: Path, application: str | None) -> dict[str, Any] | None:
    """Convert a file with the application that understands its format, and return the result.

    Returns None if the file should be read as a patient's chart instead.

    Raises:
        Refused: `cli.bad_value` if the chosen application does not read the file, `cli.ambiguous` if several
            applications do, or the error of the application's reader.
    """
    converters = plugins.converters()
    if application == CHART:
        return None
    if application is not None:
        if application not in converters:
            raise Refused(
                "cli.bad_value", f"--for {application}: use one of {', '.join([CHART, *converters])}"
            )
        if (converted := converters[application](file)) is None:
            raise Refused("cli.bad_value", f"{file} is not in a format that {application} reads")
        return {"application": application, "read": converted}
    if not is_file(file):
        return None
    with file.open("rb") as stream:
        head = stream.read(EXAMINED_BYTES_MAX)
    detected_format = recognise(head)
    head = head.replace(b"\0", b"")  # The patterns then match UTF-16 too.
    is_fhir = _FHIR.search(head) is not None
    if (detected_format and detected_format.key in ("cda", "hl7v2", "gzip")) or (
        is_fhir and _CLINICAL.search(head)
    ):
        return None
    results_by_application, errors = _try_converters(file)
    if len(results_by_application) == 1:
        ((name, (converted, lines)),) = results_by_application.items()
        for line in lines:
            strict.note(line)
        return {"application": name, "read": converted}
    if is_fhir:
        if results_by_application:
            strict.note(
                f"The file was read as a chart. {' and '.join(results_by_application)} read it too: "
                "choose one with --for."
            )
        for name, error in errors.items():
            strict.note(f"The file was read as a chart. The application {name} refuses it: {error.words}")
    elif results_by_application:
        raise Refused(
            "cli.ambiguous", f"{' and '.join(results_by_application)} read {file}: choose one with --for"
        )
    elif errors:
        raise next(iter(errors.values()))
    return None


def _try_converters(file: Path) -> tuple[dict[str, tuple[Any, list[str]]], dict[str, Refused]]:
    """Return the result and notes of each application that reads the file, and the error of each that refuses it."""
    results_by_application, errors = {}, {}
    zone = strict.institution_zone()
    for name, convert in plugins.converters().items():
        with strict.collect(institution_zone=zone) as notes:
            try:
                if (converted := convert(file)) is not None:
                    results_by_application[name] = converted, notes.lines
            except Refused as error:
                if error.code != "bundle.other_format":
                    errors[name] = error
    return results_by_application, errors
