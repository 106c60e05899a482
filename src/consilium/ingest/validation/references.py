"""Resolve and validate the references in a transaction Bundle.

A `urn:` reference must resolve to an entry, because it could never be resolved later. References to other servers
are accepted. Every target's type must be allowed by R4, and every subject must be the bundle's patient, into whose
compartment the record is encrypted.

Sources: FHIR R4 references.html (literal, logical, contained), bundle.html#references, http.html#trules.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import parse_qsl

from consilium.formats.fhir.definitions import resource_types
from consilium.ingest.validation.problems import Problem, shown
from consilium.ingest.validation.structure import FoundReference

ABOUT: Final = frozenset({"beneficiary", "for", "individual", "patient", "subject"})
"""The elements that reference a resource's patient."""

_RELATIVE: Final = re.compile(
    r"(?P<type>[A-Z][A-Za-z]+)/(?P<id>[A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?"
)
_ABSOLUTE: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:")
_CONDITIONAL: Final = re.compile(r"(?P<type>[A-Z][A-Za-z]+)\?(?P<query>.+)")
_ABOUT_PATH: Final = re.compile(r"[A-Za-z]+(?:\.contained\[[0-9]+\])?\.[A-Za-z]+")


@dataclass(frozen=True, slots=True)
class Target:
    """A resolved reference: its type if known, and its entry index if it is in the bundle."""

    type: str | None = None
    entry: int | None = None
    fault: Problem | None = None


@dataclass(frozen=True, slots=True)
class Node:
    """An entry with its parsed resource and references."""

    index: int
    full_url: str | None
    resource: Mapping[str, Any]
    references: Sequence[FoundReference]


def reference_problems(nodes: Sequence[Node], patient: Node) -> list[Problem]:
    """Return all problems with the references of a bundle about `patient`."""
    return list(_Resolver(nodes, patient).problems())


class _Resolver:
    def __init__(self, nodes: Sequence[Node], patient: Node) -> None:
        self._nodes = nodes
        self._patient = patient
        self._cached_entry_index = -1
        self._cached_contained_types: dict[str, str] = {}
        self._by_url = {node.full_url: node for node in nodes if node.full_url}
        self._by_id = {
            f"{node.resource['resourceType']}/{node.resource['id']}": node
            for node in nodes
            if "id" in node.resource
        }
        self._identifiers = [
            (identifier.get("system"), identifier.get("value"))
            for identifier in patient.resource.get("identifier", [])
        ]

    def problems(self) -> Iterable[Problem]:
        for node in self._nodes:
            for reference in node.references:
                problem = self._check_reference(node, reference)
                if problem is not None:
                    yield problem

    def _check_reference(self, node: Node, reference: FoundReference) -> Problem | None:
        type_element = reference.value.get("type")
        declared_type = type_element.rpartition("/")[2] if isinstance(type_element, str) else None
        if declared_type not in resource_types():
            declared_type = None
        reference_text = reference.value.get("reference")
        target = (
            self._resolve(node, reference, reference_text)
            if isinstance(reference_text, str)
            else Target(declared_type)
        )
        if target.fault is not None:
            return target.fault
        if target.type and reference.targets and target.type not in reference.targets:
            allowed_types = ", ".join(sorted(reference.targets))
            reason = f"may not refer to {_with_article(target.type)} (only to: {allowed_types})"
            return self._problem(node, reference, "bundle.invalid_resource", reason)
        if target.type and declared_type and target.type != declared_type:
            reason = f"says type {declared_type}, but refers to {_with_article(target.type)}"
            return self._problem(node, reference, "bundle.invalid_resource", reason)
        if self._is_another_patient(reference, target, reference_text):
            reason = "refers to a patient other than the bundle's"
            return self._problem(node, reference, "bundle.another_patient", reason)
        return None

    def _resolve(self, node: Node, reference: FoundReference, reference_text: str) -> Target:
        if reference_text.startswith("#"):
            return self._contained(node, reference, reference_text[1:])
        exact_match = self._by_url.get(reference_text)
        if exact_match is not None:
            return Target(exact_match.resource["resourceType"], exact_match.index)
        url = reference_text.partition("#")[0]
        versionless_match = self._by_url.get(url.partition("/_history/")[0])
        if versionless_match is not None:
            return Target(versionless_match.resource["resourceType"], versionless_match.index)
        if url.startswith(("urn:uuid:", "urn:oid:")):
            reason = f"{reference_text:.60} is not the fullUrl of any entry in the bundle"
            return Target(fault=self._problem(node, reference, "bundle.dangling_reference", reason))
        if _ABSOLUTE.match(url):
            tail = _RELATIVE.fullmatch("/".join(url.partition("/_history/")[0].rsplit("/", 2)[-2:]))
            is_known_type = tail is not None and tail["type"] in resource_types()
            return Target(tail["type"] if tail is not None and is_known_type else None)
        relative_match = _RELATIVE.fullmatch(url) or _CONDITIONAL.fullmatch(url)
        if relative_match is None or relative_match["type"] not in resource_types():
            reason = f"{shown(reference_text)} is not a reference: expected a URL, Type/id or #id"
            return Target(fault=self._problem(node, reference, "bundle.invalid_resource", reason))
        target_node = self._by_id.get(url.partition("/_history/")[0])
        return Target(relative_match["type"], target_node.index if target_node else None)

    def _contained(self, node: Node, reference: FoundReference, fragment: str) -> Target:
        if not fragment:
            return Target(node.resource["resourceType"], node.index)
        contained_type = self._contained_types(node).get(fragment)
        if contained_type is not None:
            return Target(contained_type)
        reason = f"#{fragment:.60} is not the id of any contained resource"
        return Target(fault=self._problem(node, reference, "bundle.dangling_reference", reason))

    def _contained_types(self, node: Node) -> dict[str, str]:
        """Map an entry's contained resource ids to their types, caching the last entry."""
        if self._cached_entry_index != node.index:
            self._cached_entry_index = node.index
            self._cached_contained_types = {
                resource["id"]: resource["resourceType"]
                for resource in node.resource.get("contained", [])
                if "id" in resource
            }
        return self._cached_contained_types

    def _is_another_patient(self, reference: FoundReference, target: Target, reference_text: object) -> bool:
        if (
            target.type != "Patient"
            or reference.member not in ABOUT
            or not _ABOUT_PATH.fullmatch(reference.path)
        ):
            return False
        if target.entry is not None:
            return target.entry != self._patient.index
        if isinstance(reference_text, str):
            conditional = _CONDITIONAL.fullmatch(reference_text)
            return conditional is None or not self._names_patient(conditional["query"])
        identifier = reference.value.get("identifier", {})
        system_and_value = (identifier.get("system"), identifier.get("value"))
        same_system_identifiers = [
            patient_identifier
            for patient_identifier in self._identifiers
            if patient_identifier[0] == system_and_value[0]
        ]
        return bool(same_system_identifiers) and system_and_value not in same_system_identifiers

    def _names_patient(self, query: str) -> bool:
        """Return whether a conditional reference searches for one of the patient's identifiers."""
        searched_identifiers = [value for name, value in parse_qsl(query) if name == "identifier"]
        return any(f"{system or ''}|{value}" in searched_identifiers for system, value in self._identifiers)

    def _problem(self, node: Node, reference: FoundReference, code: str, reason: str) -> Problem:
        return Problem(code, reference.path, reason, node.index, node.full_url)


def _with_article(name: str) -> str:
    return f"{'an' if name[0] in 'AEIO' else 'a'} {name}"
