"""Read the medications from an exported chart: the output of `consilium records read --out`, or any FHIR R4 JSON."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final, NamedTuple

from consilium.appkit import is_dir, is_file, paths_in
from consilium.client import read_given
from consilium.formats import ListedMedication, decision_records, list_medications, strict, values
from consilium.ledger.api import Refused

FILE_BYTES_MAX: Final = 64 * 1024 * 1024
FILES_MAX: Final = 100_000
INDEX_FILE: Final = "index.json"


class ChartMedication(NamedTuple):
    """A medication entry from a chart."""

    order_ids: frozenset[str]
    """The id and the identifiers of its order."""
    medicine: str
    products: tuple[str, ...]
    status: str
    is_current: bool


def medicines(path: Path, now_ms: int) -> list[ChartMedication]:
    """Read the medications from a file or a folder. Raises Refused `cli.bad_value`, `cli.unreadable`."""
    files = paths_in(path, "*.json")[:FILES_MAX] if is_dir(path) else [path]
    resources_by_file = {file.name: values.resources(_read(file)) for file in files}
    resources = [resource for file_resources in resources_by_file.values() for resource in file_resources]
    is_confirmed_by_file = _read_index(path if is_dir(path) else path.parent)
    unconfirmed_ids: set[int] = set()
    for name, file_resources in resources_by_file.items():
        if is_confirmed_by_file.get(name) is False:
            unconfirmed_ids.update(map(id, file_resources))
        elif name not in is_confirmed_by_file and any(map(_is_unverified_decision, file_resources)):
            strict.note(
                f"{name} has a prescriber's decision about a medicine. The list applies it, but cannot verify it "
                f"without the {INDEX_FILE} that `consilium records read` writes."
            )
    medications_by_reference = {
        f"Medication/{resource.get('id')}": resource
        for resource in resources
        if resource.get("resourceType") == "Medication"
    }
    return [
        _chart_medication(medication, medications_by_reference)
        for medication in list_medications(
            resources, now_ms, lambda resource: id(resource) not in unconfirmed_ids
        )
    ]


def _read_index(folder: Path) -> dict[str, bool]:
    """Return for each file in a folder's index whether it can end a medicine. A patient's own record cannot."""
    index = folder / INDEX_FILE
    return {
        values.text(row.get("file")): row.get("confirmed") is not False and not row.get("patient_supplied")
        for row in values.parts(_read(index) if is_file(index) else None)
    }


def _is_unverified_decision(resource: dict[str, Any]) -> bool:
    """Return whether a resource is a decision that did not come from a gateway, which tags an unconfirmed one."""
    extensions = (
        part for meta in values.parts(resource.get("meta")) for part in values.parts(meta.get("extension"))
    )
    is_from_gateway = any(extension.get("url") == "urn:consilium:origin" for extension in extensions)
    return bool(decision_records.decision_of(resource)) and not is_from_gateway


def _read(path: Path) -> Any:
    try:
        return json.loads(read_given(path, FILE_BYTES_MAX))
    except (ValueError, RecursionError) as error:
        raise Refused("cli.bad_value", f"{path}: {error}") from None


def _chart_medication(
    listed: ListedMedication, medications_by_reference: dict[str, dict[str, Any]]
) -> ChartMedication:
    resource = listed.resource
    concept = resource.get("medicationCodeableConcept")
    reference = resource.get("medicationReference")
    reference_display = ""
    if not isinstance(concept, dict):
        target_reference = str(reference.get("reference", "")) if isinstance(reference, dict) else ""
        reference_display = str(reference.get("display", "")) if isinstance(reference, dict) else ""
        contained_resources = values.parts(resource.get("contained"))
        contained_medication = next(
            (
                contained_resource
                for contained_resource in contained_resources
                if f"#{contained_resource.get('id')}" == target_reference
            ),
            None,
        )
        medication = (
            contained_medication
            or medications_by_reference.get("/".join(target_reference.split("/")[-2:]))
            or {}
        )
        concept = medication.get("code")
    concept = concept if isinstance(concept, dict) else {}
    codings = values.parts(concept.get("coding"))
    displays = [str(coding["display"]) for coding in codings if coding.get("display")]
    codes = tuple(f"{coding.get('system', '')}|{coding['code']}" for coding in codings if coding.get("code"))
    name = (
        concept.get("text")
        or reference_display
        or next(iter((*displays, *codes)), "a medicine without a name")
    )
    identifiers = (identifier.get("value") for identifier in values.parts(listed.order.get("identifier")))
    order_ids = frozenset(map(values.text, (listed.order.get("id"), *identifiers))) - {""}
    return ChartMedication(
        order_ids, str(name), codes, str(resource.get("status", "unknown")), listed.is_current
    )
