"""Extract codes, age and negation from FHIR resources, for applications that count or search local patients."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from datetime import date
from typing import Any, Final

from consilium.formats import dates
from consilium.formats.fhir import values

CODED: Final = ("code", "medicationCodeableConcept", "vaccineCode", "medication", "type")
"""The elements that hold a resource's main code."""
NEGATED_STATUSES: Final = frozenset({"entered-in-error", "not-done", "refuted"})

Resource = values.Resource


def resources(payload: bytes) -> Iterator[Resource]:
    """Yield the resources of a record that holds a FHIR resource or Bundle. Other records yield nothing."""
    try:
        parsed_json = json.loads(payload)
    except ValueError, RecursionError:
        return
    yield from values.resources(parsed_json)


def codes(resource: Resource) -> list[str]:
    """Return the codes, displays and text of a resource's main concept. Hospitals search by either code or text."""
    concept: Mapping[str, Any] = next(
        (resource[name] for name in CODED if isinstance(resource.get(name), dict)), {}
    )
    labels = [coding.get(name) for coding in values.codings(concept) for name in ("code", "display")]
    return [str(label) for label in (*labels, concept.get("text")) if label]


def is_denied(resource: Resource) -> bool:
    """Return whether the resource is refuted, not done or entered in error."""
    statuses = {str(resource.get("status", "")), *values.code(resource.get("verificationStatus"))}
    return not NEGATED_STATUSES.isdisjoint(statuses)


def years(born: str, today: date) -> int | None:
    """Return the age in whole years, or None if `born` is not a date. A partial date counts as its first day."""
    try:
        birth_date = dates.parse(born).start
    except ValueError:
        return None
    return today.year - birth_date.year - ((today.month, today.day) < (birth_date.month, birth_date.day))
