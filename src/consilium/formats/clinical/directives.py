"""Recognize advance directives and resuscitation decisions, as `web/clinical/directives.ts` does."""

from __future__ import annotations

import re
from typing import Any, Final

from consilium.formats.clinical.records import fold
from consilium.formats.fhir.display import concept_text, join, qualified, recorded_name, select
from consilium.formats.fhir.values import Resource, code, parts, text

_CONSENT_CODES: Final = ("adr", "acd", "dnr", "hcd", "polst", "75320-2", "42348-3")
"""The scope and the categories of a Consent that is an advance directive."""
_RESUSCITATION_CODES: Final = ("304251008", "304252001", "304253006", "Z66")
"""SNOMED CT's resuscitation status with its two values, and ICD-10-CM's "do not resuscitate"."""
_RESUSCITATION_NAME: Final = re.compile(
    r"\b(dnr|dnar|dnacpr|full code|code status|resuscitation status|do not (attempt )?resuscitat\w+"
    r"|not for (attempted )?(cardiopulmonary )?resuscitation|nicht reanimieren"
    r"|keine (reanimation|wiederbelebung)|reanimationsstatus)\b"
)
_DECISIONS: Final = {"deny": "refused", "permit": "permitted"}
_PROVISION_DEPTH_MAX: Final = 8


def is_directive(resource: Resource) -> bool:
    """Return whether a resource is an advance directive, a resuscitation decision, or an order not to do something."""
    resource_type = resource.get("resourceType")
    if resource_type == "Consent":
        concepts = [
            concept for path in ("scope", "category", "provision.code") for concept in select(resource, path)
        ]
        return not code(concepts).isdisjoint(_CONSENT_CODES) or any(map(_is_about_resuscitation, concepts))
    if resource_type == "ServiceRequest" and resource.get("doNotPerform") not in (None, False, "false"):
        return True
    return resource_type in ("ServiceRequest", "Condition", "Observation") and any(
        _is_about_resuscitation(resource.get(name)) for name in ("code", "valueCodeableConcept")
    )


def provisions_text(parent: Resource, depth: int = 0) -> str:
    """Return the treatments that the provisions of a Consent name, each with its decision."""
    if depth >= _PROVISION_DEPTH_MAX:
        return "a value that only the source shows"
    phrases = []
    for provision in parts(parent.get("provision")):
        names = join(dict.fromkeys(map(concept_text, select(provision, "code"))))
        decision = text(provision.get("type"))
        phrases += [
            names and qualified(names, _DECISIONS.get(decision, decision)),
            provisions_text(provision, depth + 1),
        ]
    return join(phrases, "; ")


def _is_about_resuscitation(concept: Any) -> bool:
    is_coded = not code(concept).isdisjoint(_RESUSCITATION_CODES)
    return is_coded or _RESUSCITATION_NAME.search(fold(recorded_name(concept))) is not None
