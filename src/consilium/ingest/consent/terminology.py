"""Code systems for FHIR Consent, and the error for unsupported Consents."""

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
"""The identifier system for hashed references, as stored in record headers and conditions."""
RECORD_CLASS: Final = "urn:consilium:record-class"
"""The code system for sensitivity categories that have no HL7 label: `general` and EVERY_CLASS."""
EVERY_CLASS: Final = "all"
"""Means all categories. It overrides a restriction implied by a label or a parent provision."""
RECORD_LABEL: Final = "urn:consilium:record-label"
"""The code system for labels that cover only part of a category. The rule applies to records with that label."""
TRANSFERABLE: Final = "urn:consilium:transferable"
"""The extension that allows recipients to delegate a consent once."""
RECIPIENTS: Final = ("IRCP", "PRCP")
"""The actor roles that mean a recipient of information."""
BASE_RULES: Final[Mapping[str, Effect]] = {"OPTIN": "permit", "OPTOUT": "deny"}


class ConsentRefused(Refused):
    """Raised for a Consent that the ledger cannot represent.

    `path` is the element, and `reason` explains the problem.
    """

    def __init__(self, path: str, reason: str) -> None:
        super().__init__("consent.not_representable", f"{path}: {reason}")
        self.path = path
        self.reason = reason
