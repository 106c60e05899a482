"""Index a document's patients by the references that its records use.

An invalid Patient is not imported, but still identifies its records unless its identifiers are invalid.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from consilium.ingest.readers import reference_names as names
from consilium.ingest.readers.resource_checks import ValidatedResource
from consilium.ingest.validation.problems import PROBLEMS_MAX

_SAME_PERSON: Final = frozenset({"refer", "replaced-by", "replaces", "seealso"})
"""The `Patient.link` types that point to another resource for the same person."""


@dataclass(slots=True)
class Person:
    """A patient in a document, with the names and aliases by which records reference them."""

    full_url: str | None
    places: list[int]
    """The Patient's spool positions: several if it was repeated, and none if it was invalid."""
    names: set[str]
    aliases: set[str] = field(default_factory=set)
    left_out: Mapping[str, Any] | None = None
    """The usable elements of an invalid Patient, or None."""

    def may_be(self, other: Person) -> bool:
        """Return whether two Patients with the same reference have no conflicting identifiers."""
        own_identifiers, other_identifiers = (
            {name for name in person.names if name.startswith("?")} for person in (self, other)
        )
        return (
            not own_identifiers or not other_identifiers or not own_identifiers.isdisjoint(other_identifiers)
        )

    @property
    def called(self) -> str:
        """A reference to the patient, for messages."""
        return next((name for name in sorted(self.names) if not name.startswith("?")), "the patient")


def person_of(validated: ValidatedResource, position: int | None, resource_names: Iterable[str]) -> Person:
    """Build a Person from a validated Patient. `position` is its spool position, or None if it is invalid."""
    patient = _valid_elements(validated) if validated.faults else validated.value
    numbers = [identifier for identifier in patient.get("identifier", []) if "value" in identifier]
    links = [link for link in patient.get("link", []) if link.get("type") in _SAME_PERSON]
    linked_references = {link.get("other", {}).get("reference") for link in links} - {None}
    return Person(
        validated.resource.full_url,
        [] if position is None else [position],
        {
            *resource_names,
            *(f"?{identifier.get('system') or ''}|{identifier['value']}" for identifier in numbers),
        },
        {names.normalise_reference(reference) for reference in linked_references},
        patient if position is None and "resourceType" in patient else None,
    )


class Directory:
    """Resolves patient references to patient indexes."""

    ANYBODY: Final = -1
    """The result for an identifier whose system no patient uses, so that it neither matches nor conflicts."""

    def __init__(self, people: Iterable[Person]) -> None:
        self._people = list(people)
        self._by_name: dict[str, set[int]] = {}
        self._by_tail: dict[str, set[int]] = {}
        self._by_alias: dict[str, set[int]] = {}
        self._systems: set[str] = set()
        for index, person in enumerate(self._people):
            for name in person.names:
                self._by_name.setdefault(name, set()).add(index)
                if name.startswith("?"):
                    self._systems.add(name.partition("|")[0])
            for name in person.aliases:
                self._by_alias.setdefault(name, set()).add(index)
            if person.full_url is None or names.is_urn(person.full_url) or "://" not in person.full_url:
                for name in person.names:
                    self._by_tail.setdefault(name, set()).add(index)

    def find(self, reference: str) -> int | None:
        """Return the index of the patient whom a reference names, or None unless exactly one patient matches.

        Return `ANYBODY` for an identifier whose system no patient uses.
        """
        indexes = self._by_name.get(reference)
        if not indexes and "://" in reference:
            indexes = self._by_tail.get(names.tail(reference) or "")
        indexes = indexes or self._by_alias.get(reference)
        if indexes:
            return next(iter(indexes)) if len(indexes) == 1 else None
        if reference.startswith("?") and reference.partition("|")[0] not in self._systems:
            return self.ANYBODY
        return None


def _valid_elements(validated: ValidatedResource) -> Mapping[str, Any]:
    """Return an invalid Patient's valid identifying elements, or nothing if its identifiers are invalid."""
    invalid_elements = {
        re.split(r"[.\[]", problem.path.removeprefix("Patient."))[0].lstrip("_")
        for problem in validated.faults
    }
    if invalid_elements & {"", "identifier"} or len(validated.faults) >= PROBLEMS_MAX:
        return {}
    identifying_elements = ("resourceType", "id", "identifier", "name", "gender", "birthDate", "link")
    return {
        name: validated.value[name]
        for name in identifying_elements
        if name in validated.value and name not in invalid_elements
    }
