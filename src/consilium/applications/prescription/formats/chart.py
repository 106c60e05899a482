"""Read the medications from an exported chart: the output of `consilium records read --out`, or any FHIR R4 JSON."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final, NamedTuple

from consilium.client import read_given
from consilium.formats import values
from consilium.ledger.api import Refused

FILE_BYTES_MAX: Final = 64 * 1024 * 1024
FILES_MAX: Final = 100_000
ENDED: Final = frozenset({"cancelled", "completed", "entered-in-error", "not-taken", "stopped"})
"""The statuses of requests and statements which mean that the patient is not taking the medicine."""
_KINDS: Final = ("MedicationRequest", "MedicationStatement")


class ChartMedication(NamedTuple):
    """A medication entry from a chart."""

    request: str
    """The resource's id."""
    medicine: str
    products: tuple[str, ...]
    status: str


def medicines(path: Path) -> list[ChartMedication]:
    """Read the medications from a file or a folder. Raises Refused `cli.bad_value`, `cli.unreadable`."""
    files = sorted(path.glob("*.json"))[:FILES_MAX] if path.is_dir() else [path]
    resources = [one for file in files for one in values.resources(_read(file))]
    named = {
        f"Medication/{one.get('id')}": one for one in resources if one.get("resourceType") == "Medication"
    }
    return [_charted(one, named) for one in resources if one.get("resourceType") in _KINDS]


def _read(path: Path) -> Any:
    try:
        return json.loads(read_given(path, FILE_BYTES_MAX))
    except (ValueError, RecursionError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None


def _charted(resource: dict[str, Any], named: dict[str, dict[str, Any]]) -> ChartMedication:
    concept = resource.get("medicationCodeableConcept")
    reference = resource.get("medicationReference")
    told = ""
    if not isinstance(concept, dict):
        pointer = str(reference.get("reference", "")) if isinstance(reference, dict) else ""
        told = str(reference.get("display", "")) if isinstance(reference, dict) else ""
        contained = values.parts(resource.get("contained"))
        inside = next((one for one in contained if f"#{one.get('id')}" == pointer), None)
        found = inside or named.get("/".join(pointer.split("/")[-2:])) or {}
        concept = found.get("code")
    concept = concept if isinstance(concept, dict) else {}
    codings = values.parts(concept.get("coding"))
    displays = [str(one["display"]) for one in codings if one.get("display")]
    codes = tuple(f"{one.get('system', '')}|{one['code']}" for one in codings if one.get("code"))
    name = concept.get("text") or told or next(iter((*displays, *codes)), "a medicine without a name")
    return ChartMedication(
        str(resource.get("id", "")), str(name), codes, str(resource.get("status", "unknown"))
    )
