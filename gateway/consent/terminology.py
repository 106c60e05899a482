"""Code systems of FHIR's Consent, and how one is refused."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.contracts.access.consent import Effect
from consilium.ledger.errors import Refused

ACT_REASON: Final = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
SCOPE: Final = "http://terminology.hl7.org/CodeSystem/consentscope"
RESEARCH: Final = "research"
PARTICIPATION: Final = "http://terminology.hl7.org/CodeSystem/v3-ParticipationType"
CONSENT_ACTION: Final = "http://terminology.hl7.org/CodeSystem/consentaction"
RESOURCE_TYPES: Final = "http://hl7.org/fhir/resource-types"
POLICY_RULE: Final = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
REFERENCE_TAG: Final = "urn:consilium:reference-tag"
"""The system of references that are known by their tags alone, as headers and conditions have them."""
RECORD_CLASS: Final = "urn:consilium:record-class"
"""The system of classes of records by their names here, for which HL7 has no label: `general`, and EVERY_CLASS."""
EVERY_CLASS: Final = "all"
"""Said where a label or the provision above would else narrow it."""
RECORD_LABEL: Final = "urn:consilium:record-label"
"""The system of sensitivities that are only a part of a class: the rule is about records that have the label."""
TRANSFERABLE: Final = "urn:consilium:transferable"
"""The extension that says whether a consent may be passed on, once."""
RECIPIENTS: Final = ("IRCP", "PRCP")
"""Roles of an actor that receives information."""
BASE_RULES: Final[Mapping[str, Effect]] = {"OPTIN": "permit", "OPTOUT": "deny"}


class ConsentRefused(Refused):
    """A Consent that the ledger cannot represent. `path` is the element, `reason` why."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__("consent.not_representable", f"{path}: {reason}")
        self.path = path
        self.reason = reason
