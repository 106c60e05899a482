"""Validate coded values against FHIR R4's required bindings.

A `code` must be in the value set. A CodeableConcept needs a coding with a system and code from it; text alone is
not enough. A concept with no coding but an extension, such as data-absent-reason, passes.

Source: FHIR R4 terminologies.html#required.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consilium.formats.fhir.definitions import ValueSet
from consilium.ingest.validation.problems import shown

CODES_SHOWN_MAX: Final = 12


def binding_violation(value: Any, type_name: str, value_set: ValueSet) -> str | None:
    """Return why a value violates a binding, or None if it conforms. Types without codes always conform."""
    if type_name in ("code", "string", "uri"):
        if value in value_set.codes:
            return None
        return f"{shown(value)} is not a code of {value_set.name}{_code_list(value_set)}"
    if type_name == "CodeableConcept":
        codings = value.get("coding")
        if not isinstance(codings, list):
            return (
                None
                if "extension" in value
                else f"has no coding from {value_set.name}{_code_list(value_set)}"
            )
        if any(_is_bound(coding, value_set) for coding in codings):
            return None
        return f"has no coding from {value_set.name}{_code_list(value_set)} with its system"
    if type_name == "Coding" and not _is_bound(value, value_set):
        return f"is not a coding from {value_set.name}{_code_list(value_set)} with its system"
    return None


def has_code_of(value: Any, type_name: str, value_set: ValueSet) -> bool:
    """Return whether a value has one of the value set's codes, ignoring its system."""
    codings = value.get("coding") if type_name == "CodeableConcept" else [value]
    return isinstance(codings, list) and any(
        isinstance(coding, Mapping)
        and isinstance(coding.get("code"), str)
        and coding["code"] in value_set.codes
        for coding in codings
    )


def _is_bound(coding: Any, value_set: ValueSet) -> bool:
    if not isinstance(coding, Mapping):
        return False
    system, code = coding.get("system"), coding.get("code")
    return isinstance(system, str) and isinstance(code, str) and code in value_set.by_system.get(system, ())


def _code_list(value_set: ValueSet) -> str:
    if len(value_set.codes) > CODES_SHOWN_MAX:
        return ""
    return f" ({', '.join(sorted(value_set.codes))})"
