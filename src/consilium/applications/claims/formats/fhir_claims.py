"""Parse FHIR R4 Claims for payment or prior authorisation. Sources: claim.html; Da Vinci PAS 2.2.1."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.applications.claims.contract import How, Use
from consilium.applications.claims.formats.fhir_details import line_details
from consilium.applications.claims.formats.fhir_lines import SEQUENCE_MAX, lines_of, require_item_limit
from consilium.applications.claims.formats.fhir_resource import Resource, day_in, words
from consilium.applications.claims.model.documents import NAMES_MAX, ClaimDocument, Insurance, Names, Related
from consilium.formats import Member, bounded, strict

USES: Final = frozenset({"", "claim", "predetermination", "preauthorization"})
URGENT: Final = frozenset({"stat"})
FINDING_FIELDS: Final = (
    "sequence",
    "category",
    "code",
    "valueBoolean",
    "valueQuantity",
    "valueString",
    "reason",
    "timingDate",
    "timingPeriod",
)
CORRECTS: Final[dict[str, How | None]] = {
    "prior": None,
    **dict.fromkeys(("7", "corrects", "replacement", "replaces"), "replaces"),
    **dict.fromkeys(("resends", "resubmission", "resubmits"), "resends"),
}
"""The `Claim.related` relationship codes that mark a correction. Other relationships are ignored."""


def bill_of(resource: Resource) -> ClaimDocument:
    """Parse a Claim, or an eligibility request, for which amounts are optional."""
    elements = resource.elements
    use = use_of(elements)
    lines, total = lines_of(resource, is_for_payment=use == "claim" and resource.entry.kind == "Claim")
    if resource.entry.kind == "Claim":
        line_details(resource)  # Nullifiers use these details later, so reject malformed ones now.
    if use != "claim":
        _use_findings(elements["supportingInfo"])
    return ClaimDocument(
        document=resource.excerpt(("Claim", "PaymentReconciliation")),
        names=resource.names(),
        numbers=elements["identifier"].names(),
        use=use,
        patient=resource.referred(elements["patient"]),
        provider=resource.referred(elements["provider"]),
        payer=resource.referred(elements["insurer"]) or _payer(resource),
        written=day_in(elements["created"]),
        currency=resource.currency,
        lines=lines,
        total=total,
        insurance=_insurance(resource),
        related=_related(resource),
        cancelled=resource.is_cancelled(),
    )


def _use_findings(entries: Member) -> None:
    """Mark the fields as read that the payer later compares with its clinical criteria (`fhir_clinical`)."""
    for entry in entries:
        for name in FINDING_FIELDS if isinstance(entry.value, dict) else ():
            strict.use(entry[name].value)


def use_of(elements: Member) -> Use:
    """Return whether a claim or response concerns payment, or a standard or urgent authorisation."""
    if elements["use"].word(USES) in ("", "claim"):
        return "claim"
    return "urgent" if URGENT & words(elements["priority"]) else "standard"


# --- payers -----------------------------------------------------------------------------------------------------------


def _insurance(resource: Resource) -> tuple[Insurance, ...]:
    """Parse the claim's coverages in the order in which their payers pay."""
    insurances = list(resource.elements["insurance"])
    require_item_limit(resource.elements["insurance"], insurances, NAMES_MAX)
    insurances.sort(key=lambda insurance: insurance["sequence"].whole(SEQUENCE_MAX))
    item_authorisations = [
        authorisation_number.text()
        for item in resource.elements["item"]
        for extension in item.extensions("extension-authorizationNumber")
        for authorisation_number in [extension["valueString"]]
        if authorisation_number
    ]
    return tuple(
        _parse_insurance(resource, insurance, item_authorisations, is_only_insurance=len(insurances) == 1)
        for insurance in insurances
    )


def _parse_insurance(
    resource: Resource, insurance: Member, item_authorisations: Sequence[str], *, is_only_insurance: bool
) -> Insurance:
    focal = insurance["focal"].truth()
    is_focal = is_only_insurance if focal is None else focal
    numbers = [number.text() for number in insurance["preAuthRef"]] + [*item_authorisations] * is_focal
    return Insurance(
        coverage=resource.referred(insurance["coverage"]) or insurance["identifier"].names(),
        is_this=is_focal,
        authorisations=bounded(filter(None, numbers)),
        answer=resource.referred(insurance["claimResponse"]),
    )


def _payer(resource: Resource) -> Names:
    """Return the payer of the focal coverage, for a claim that has no `insurer`."""
    for insurance in resource.elements["insurance"]:
        if insurance["focal"].truth() is not False:
            cover = resource.followed(insurance["coverage"])
            return () if cover is None else cover.referred(*cover.elements["payor"])
    return ()


def _related(resource: Resource) -> Related | None:
    related_by_claim: dict[Names, Related] = {}
    for related_element in resource.elements["related"]:
        relationships = [word for word in words(related_element["relationship"]) if word in CORRECTS]
        if relationships:
            claim_names = resource.referred(related_element["claim"]) or related_element["reference"].names()
            related_by_claim[claim_names] = Related(claim=claim_names, how=CORRECTS[relationships[0]])
    if len(related_by_claim) > 1:
        raise resource.elements["related"].refuse(
            f"the claim corrects {len(related_by_claim)} claims, but only one is allowed"
        )
    return next(iter(related_by_claim.values()), None)
