"""The search parameters that IHE's MHD and PDQm need beyond R4's own, in the format of `parameters_r4.json`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

_MHD: Final = "https://profiles.ihe.net/ITI/MHD"
_FHIR: Final = "http://hl7.org/fhir"


def _row(parameter_type: str, definition: str, path: str, data_type: str) -> dict[str, Any]:
    return {"type": parameter_type, "definition": definition, "paths": {path: data_type}}


ROWS: Final[Mapping[str, Mapping[str, Mapping[str, Any]]]] = {
    "DocumentReference": {
        "creation": _row(
            "date",
            f"{_MHD}/SearchParameter/DocumentReference-Creation",
            "content.attachment.creation",
            "dateTime",
        ),
    },
    "List": {
        "designationType": _row(
            "token",
            f"{_MHD}/SearchParameter/List-DesignationType",
            f"extension[url={_MHD}/StructureDefinition/ihe-designationType].valueCodeableConcept",
            "CodeableConcept",
        ),
        "sourceId": _row(
            "token",
            f"{_MHD}/SearchParameter/List-SourceId",
            f"extension[url={_MHD}/StructureDefinition/ihe-sourceId].valueIdentifier",
            "Identifier",
        ),
    },
    "Patient": {
        "mothersMaidenName": _row(
            "string",
            f"{_FHIR}/SearchParameter/patient-extensions-Patient-mothersMaidenName",
            f"extension[url={_FHIR}/StructureDefinition/patient-mothersMaidenName].valueString",
            "string",
        ),
    },
}
