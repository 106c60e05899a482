"""The FHIR elements that strict reading may skip, because they cannot change a decision or a payment.

The other party still receives them with the document.
"""

from __future__ import annotations

from typing import Final

_PAS: Final = "http://hl7.org/fhir/us/davinci-pas/StructureDefinition/"
CANCELLATIONS: Final = tuple(
    f"{_PAS}{kind}extension-{name}"
    for kind in ("", "modifier")
    for name in ("infoCancelled", "infoCancelledFlag")
)
"""The modifier extensions with which an updated request cancels a line."""

_COMMON: Final = ("*identifier.type", "*identifier.use", "*identifier.assigner", "*.text", "_created")
_CLINICAL: Final = (
    *(
        "type",
        "subType",
        "priority",
        "enterer",
        "facility",
        "referral",
        "prescription",
        "diagnosis",
        "procedure",
    ),
    *("careTeam.qualification", "careTeam.responsible"),
    *("item.category", "item.revenue", "item.encounter", "item.location*"),
    *("item.diagnosisSequence", "item.procedureSequence", "item.informationSequence"),
)
_RESPONSE: Final = ("type", "subType", "priority", "requestor", "disposition", "formCode", "payment.date")

HARMLESS: Final[dict[str, tuple[str, ...]]] = {
    "Claim": (*_COMMON, *_CLINICAL),
    "ClaimResponse": (*_COMMON, *_RESPONSE),
    "Coverage": (
        *_COMMON,
        "type",
        "policyHolder",
        "subscriber",
        "subscriberId",
        "relationship",
        "class.name",
    ),
    "CoverageEligibilityRequest": (*_COMMON, "enterer", "facility"),
    "ExplanationOfBenefit": (
        *_COMMON,
        *_CLINICAL,
        *_RESPONSE,
        "provider",
        "careTeam",
        "item.careTeamSequence",
    ),
    "PaymentNotice": _COMMON,
    "PaymentReconciliation": (*_COMMON, "disposition", "formCode", "period", "detail.date", "detail.type"),
}
