"""What the resources of a chart say of somebody: codes, age, and whether it is so at all.

For applications that count or look for patients in an institution's own charts.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from datetime import date
from typing import Any, Final

from consilium.formats import dates
from consilium.formats.fhir import values

CODED: Final = ("code", "medicationCodeableConcept", "vaccineCode", "medication", "type")
"""Members that say what a resource is about."""
NOT_SO: Final = frozenset({"entered-in-error", "not-done", "refuted"})

Resource = values.Resource


def resources(payload: bytes) -> Iterator[Resource]:
    """Those of a record that is FHIR, alone or in a Bundle; others have nothing that can be counted."""
    try:
        said = json.loads(payload)
    except (ValueError, RecursionError):
        return
    yield from values.resources(said)


def codes(resource: Resource) -> list[str]:
    """Codes and words alike: hospitals ask by either."""
    concept: Mapping[str, Any] = next(
        (resource[name] for name in CODED if isinstance(resource.get(name), dict)), {}
    )
    said = [one.get(name) for one in values.codings(concept) for name in ("code", "display")]
    return [str(one) for one in (*said, concept.get("text")) if one]


def is_denied(resource: Resource) -> bool:
    """Whether it says that something is not so."""
    said = {str(resource.get("status", "")), *values.code(resource.get("verificationStatus"))}
    return not NOT_SO.isdisjoint(said)


def years(born: str, today: date) -> int | None:
    """Full years; of a birth date without its day, as if it was the first. None where it is no date."""
    try:
        day = dates.parse(born).start
    except ValueError:
        return None
    return today.year - day.year - ((today.month, today.day) < (day.month, day.day))
