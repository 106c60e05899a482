"""The search parameters that US Core 6.1.0 adds to FHIR R4, in the format of `parameters_r4.json`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

_US_CORE: Final = "http://hl7.org/fhir/us/core"


def _row(definition: str, parameter_type: str, path: str, data_type: str) -> dict[str, Any]:
    url = f"{_US_CORE}/SearchParameter/us-core-{definition}"
    return {"type": parameter_type, "paths": {path: data_type}, "definition": url}


def _omb_codes(name: str) -> dict[str, Any]:
    path = f"extension[url={_US_CORE}/StructureDefinition/us-core-{name}].extension.valueCoding"
    return _row(name, "token", path, "Coding")


ROWS: Final[Mapping[str, Mapping[str, Mapping[str, Any]]]] = {
    "CareTeam": {"role": _row("careteam-role", "token", "participant.role", "CodeableConcept")},
    "Condition": {
        "asserted-date": _row(
            "condition-asserted-date",
            "date",
            "extension[url=http://hl7.org/fhir/StructureDefinition/condition-assertedDate].valueDateTime",
            "dateTime",
        )
    },
    "Encounter": {
        "discharge-disposition": _row(
            "encounter-discharge-disposition",
            "token",
            "hospitalization.dischargeDisposition",
            "CodeableConcept",
        )
    },
    "Goal": {"description": _row("goal-description", "token", "description", "CodeableConcept")},
    "Patient": {"ethnicity": _omb_codes("ethnicity"), "race": _omb_codes("race")},
}
