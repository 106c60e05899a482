"""Build elements of FHIR R4 JSON.

A name is a string in the form of a FHIR search token: `system|code`, `Type|id`, `|text`, or a URL without a bar.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from consilium.formats.fhir.definitions import resource_types

Json = dict[str, Any]


def lean(value: Any) -> Any:
    """Remove empty elements at every depth, because FHIR forbids them."""
    if isinstance(value, dict):
        lean_members = {name: lean(child) for name, child in value.items()}
        return {name: child for name, child in lean_members.items() if child not in (None, "", [], {})}
    # A null in a list stays: it aligns the list with the extensions of its primitives.
    return (
        [child for child in map(lean, value) if child not in ("", [], {})]
        if isinstance(value, list)
        else value
    )


def coding(system: str, code: str, display: str | None = None) -> Json:
    """Build a Coding."""
    return {"system": system, "code": code} | ({"display": display} if display else {})


def coded(system: str, code: str, text: str = "", *, display: str | None = None) -> Json:
    """Build a CodeableConcept with one coding."""
    return {"coding": [coding(system, code, display)]} | ({"text": text} if text else {})


def concept(names: Iterable[str], text: str = "") -> Json:
    """Build a CodeableConcept from `system|code` tokens. Its text is `text`, or else the first token with no system."""
    token_parts = [name.rpartition("|") for name in names]
    text = text or next((code for system, _, code in token_parts if not system), "")
    codeable_concept: Json = lean(
        {"coding": [coding(system, code) for system, _, code in token_parts if system], "text": text}
    )
    return codeable_concept


def reference(names: Iterable[str]) -> Json:
    """Build a Reference from URL, `Type|id` and `system|value` tokens. It uses the URL or id, and one identifier."""
    reference_json: Json = {}
    for system, bar, value in (name.partition("|") for name in names):
        if not bar:
            reference_json["reference"] = system
        elif system not in resource_types():
            reference_json.setdefault("identifier", {"system": system, "value": value})
        elif not value.startswith("#"):  # The id of a contained resource has no meaning in another file.
            reference_json.setdefault("reference", f"{system}/{value}")
    return reference_json


def identity(resource_type: str, names: Iterable[str]) -> Json:
    """Build the `id` and `identifier` of a resource from `Type|id` and `system|value` tokens."""
    token_parts = [name.partition("|") for name in names if "|" in name]
    return {
        "id": next((value for system, _, value in token_parts if system == resource_type), None),
        "identifier": [
            {"system": system, "value": value}
            for system, _, value in token_parts
            if system not in resource_types()
        ],
    }
