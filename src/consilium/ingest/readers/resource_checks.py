"""Validate a single resource, and extract its patient and other references.

*Faults* are errors that skip the resource or reject the file. *Remarks* are warnings. `charts.py` checks `urn:`
references later, once the whole document is known.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl

from consilium.formats.fhir.definitions import resource_types
from consilium.formats.fhir.strict_json import read_json
from consilium.formats.input_limits import NUL_REASON, has_nul
from consilium.ingest.readers import reference_names
from consilium.ingest.readers.fhir_releases import R4B_ONLY, other_release, r4b_findings
from consilium.ingest.readers.reader import Resource
from consilium.ingest.validation.bundle import JSON_DEPTH_MAX, RESOURCE_BYTES_MAX
from consilium.ingest.validation.problems import Problem, shown
from consilium.ingest.validation.references import ABOUT
from consilium.ingest.validation.reserved_records import RESERVED_REASON, is_reserved
from consilium.ingest.validation.structure import Findings, FoundReference, check_resource
from consilium.ledger.errors import Refused

RESOURCE_VALUES_MAX: Final = 1_000_000

_ABOUT_PATH: Final = re.compile(r"[A-Za-z]+(?:\.contained\[[0-9]+\])?\.[A-Za-z]+")
_CONDITIONAL: Final = re.compile(r"(?P<type>[A-Z][A-Za-z]+)\?(?P<query>.+)")
_ABSOLUTE: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:")
_INSIDE: Final = re.compile(r"\.(?:resource|outcome)\.")
"""Matches paths inside a Bundle that is stored as a record. Those references are not checked."""


class UnresolvedReference(NamedTuple):
    """A `urn:` reference that must resolve within the document, with its path and allowed target types."""

    path: str
    name: str
    targets: frozenset[str]


@dataclass(slots=True)
class ValidatedResource:
    """The result of validating a resource.

    `about` holds its patients, as normalised references or as `?system|value`. `links` holds its other references.
    """

    resource: Resource
    kind: str = ""
    id: str | None = None
    value: Mapping[str, Any] = field(default_factory=dict, repr=False)
    faults: list[Problem] = field(default_factory=list)
    remarks: list[Problem] = field(default_factory=list)
    about: tuple[str, ...] = ()
    links: tuple[str, ...] = ()
    open: tuple[UnresolvedReference, ...] = ()

    def problem(self, code: str, path: str, reason: str) -> Problem:
        """Return a Problem located at this resource."""
        return Problem(code, path, reason, full_url=self.resource.full_url, place=self.resource.place)


def check(
    resource: Resource, *, is_stored: bool = False, is_by_prescriber: bool = False
) -> ValidatedResource:
    """Validate one resource. If it `is_stored`, a ledger has already accepted it, so it may contain a NUL character.

    A new medication decision or review is valid only if it `is_by_prescriber`.

    Raises:
        Refused: `bundle.other_release` if it is from another FHIR release, because the whole document would be
            misread.
    """
    if isinstance(resource.checked, ValidatedResource):
        return resource.checked
    validated = ValidatedResource(resource)
    try:
        parsed_json = _value(resource)
    except Refused as refusal:
        # Only NDJSON lines are parsed here, and `place` already has the line number.
        validated.faults.append(validated.problem(refusal.code, "", refusal.detail.removeprefix("line 1 ")))
        return validated
    resource_type = parsed_json.get("resourceType") if isinstance(parsed_json, dict) else None
    if not isinstance(parsed_json, dict) or not isinstance(resource_type, str):
        reason = (
            "is not a JSON object"
            if not isinstance(parsed_json, dict)
            else "resourceType: it has no resourceType"
        )
        validated.faults.append(validated.problem("bundle.malformed", "", reason))
        return validated
    validated.value, validated.kind = parsed_json, resource_type
    validated.id = parsed_json["id"] if isinstance(parsed_json.get("id"), str) else None
    findings = r4b_findings(parsed_json) if resource_type in R4B_ONLY else check_resource(parsed_json)
    if findings.faults:
        release = other_release(parsed_json, findings.faults)
        if release is not None:
            location = f"{resource.place} {findings.faults[0][0]}".strip()
            raise Refused("bundle.other_release", f"{location}: this is FHIR {release}")
    if not is_stored and has_nul(resource.raw):
        validated.faults.append(validated.problem("bundle.invalid_resource", "", NUL_REASON))
    if not (is_stored or is_by_prescriber) and is_reserved(parsed_json):
        path = f"{resource_type}.extension"
        validated.faults.append(validated.problem("bundle.invalid_resource", path, RESERVED_REASON))
    if findings.faults or findings.remarks:
        is_known = resource_type in resource_types() or resource_type in R4B_ONLY
        code = "bundle.invalid_resource" if is_known else "bundle.malformed"
        validated.faults += [validated.problem(code, path, reason) for path, reason in findings.faults]
        validated.remarks += [validated.problem(code, path, reason) for path, reason in findings.remarks]
    _References(validated, findings).check_all()
    return validated


def _value(resource: Resource) -> Any:
    if len(resource.raw) > RESOURCE_BYTES_MAX:
        message = f"the resource has {len(resource.raw)} bytes; the limit is {RESOURCE_BYTES_MAX}"
        raise Refused("bundle.oversized", message)
    if resource.value is not None:
        return resource.value
    return read_json(resource.raw, JSON_DEPTH_MAX, RESOURCE_VALUES_MAX)


class _References:
    """Validates a resource's references and sorts them into patients, links and `urn:` references."""

    def __init__(self, validated: ValidatedResource, findings: Findings) -> None:
        self._validated = validated
        self._findings = findings
        self._patient_references: dict[str, None] = {}
        self._links: dict[str, None] = {}
        self._unresolved_references: list[UnresolvedReference] = []
        contained_resources = validated.value.get("contained")
        self._contained: dict[str, Mapping[str, Any]] = {
            str(resource["id"]): resource
            for resource in (contained_resources if isinstance(contained_resources, list) else [])
            if isinstance(resource, dict) and "id" in resource
        }

    def check_all(self) -> None:
        for reference in self._findings.references:
            if not _INSIDE.search(reference.path):
                self._check_reference(reference)
        self._validated.about = tuple(self._patient_references)
        self._validated.links = tuple(self._links)
        self._validated.open = tuple(self._unresolved_references)

    def _check_reference(self, reference: FoundReference) -> None:
        is_patient_reference = reference.member in ABOUT and _ABOUT_PATH.fullmatch(reference.path) is not None
        type_element = reference.value.get("type")
        declared_type = type_element.rpartition("/")[2] if isinstance(type_element, str) else None
        reference_text = reference.value.get("reference")
        if not isinstance(reference_text, str):
            if (
                is_patient_reference
                and declared_type in (None, "Patient")
                and "Patient" in (reference.targets or {"Patient"})
            ):
                self._patient_references.update(dict.fromkeys(_identified(reference.value.get("identifier"))))
            return
        if reference_text.startswith("#"):
            self._check_contained(reference, reference_text[1:], is_patient_reference)
            return
        conditional_match = _CONDITIONAL.fullmatch(reference_text)
        if conditional_match is not None:
            if is_patient_reference and conditional_match["type"] == "Patient":
                identifiers = [
                    value
                    for normalised_reference, value in parse_qsl(conditional_match["query"])
                    if normalised_reference == "identifier"
                ]
                self._patient_references.update(dict.fromkeys(f"?{identifier}" for identifier in identifiers))
            self._check_target_type(reference, conditional_match["type"])
            return
        normalised_reference = reference_names.normalise_reference(reference_text)
        if reference_names.is_urn(normalised_reference):
            self._unresolved_references.append(
                UnresolvedReference(reference.path, normalised_reference, reference.targets)
            )
            (self._patient_references if is_patient_reference else self._links)[normalised_reference] = None
            return
        relative_reference = reference_names.tail(normalised_reference)
        if relative_reference is None:
            if not _ABSOLUTE.match(normalised_reference):
                message = f"{shown(reference_text)} is not a reference: expected a URL, Type/id or #id"
                self._validated.remarks.append(
                    self._problem("bundle.invalid_resource", reference.path, message)
                )
            self._links[normalised_reference] = None
            return
        target_type = reference_names.type_of(relative_reference) or ""
        self._check_target_type(reference, target_type)
        if declared_type in resource_types() and declared_type != target_type:
            message = f"says type {declared_type}, but refers to {target_type}"
            self._validated.faults.append(self._problem("bundle.invalid_resource", reference.path, message))
        if is_patient_reference and target_type == "Patient":
            self._patient_references[normalised_reference] = None
        else:
            self._links.update(dict.fromkeys((normalised_reference, relative_reference)))

    def _check_contained(self, reference: FoundReference, fragment: str, is_patient_reference: bool) -> None:
        """Check a reference to a contained resource. `#` alone means the container."""
        if not fragment:
            return
        contained_resource = self._contained.get(fragment)
        if contained_resource is None:
            message = f"#{fragment:.60} is not the id of any contained resource"
            self._validated.faults.append(self._problem("bundle.dangling_reference", reference.path, message))
            return
        target_type = str(contained_resource.get("resourceType"))
        self._check_target_type(reference, target_type)
        if is_patient_reference and target_type == "Patient":
            self._patient_references.update(dict.fromkeys(_identified(contained_resource.get("identifier"))))

    def _check_target_type(self, reference: FoundReference, target_type: str) -> None:
        if reference.targets and target_type in resource_types() and target_type not in reference.targets:
            message = wrong_target_message(target_type, reference.targets)
            self._validated.faults.append(self._problem("bundle.invalid_resource", reference.path, message))

    def _problem(self, code: str, path: str, reason: str) -> Problem:
        return self._validated.problem(code, path, reason)


def wrong_target_message(target_type: str, allowed_types: frozenset[str]) -> str:
    """Return the error message for a reference to a disallowed type."""
    return (
        f"may not refer to {'an' if target_type[0] in 'AEIO' else 'a'} {target_type} (only to: "
        f"{', '.join(sorted(allowed_types))})"
    )


def _identified(identifier: Any) -> Iterator[str]:
    """Yield `?system|value` for each business identifier."""
    for business_identifier in identifier if isinstance(identifier, list) else [identifier]:
        if isinstance(business_identifier, dict) and isinstance(business_identifier.get("value"), str):
            yield f"?{business_identifier.get('system') or ''}|{business_identifier['value']}"
