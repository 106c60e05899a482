"""Parse FHIR R4 Claims for payment or prior authorisation. Sources: claim.html; Da Vinci PAS 2.2.1."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.applications.claims.contract import How, Use
from consilium.applications.claims.formats.fhir_details import line_details
from consilium.applications.claims.formats.fhir_lines import SEQUENCE_MAX, lines_of, require_few
from consilium.applications.claims.formats.fhir_resource import Resource, day_in, words
from consilium.applications.claims.model.documents import NAMES_MAX, Bill, Insurance, Names, Related
from consilium.formats import Member, bounded

USES: Final = frozenset({"", "claim", "predetermination", "preauthorization"})
URGENT: Final = frozenset({"stat"})
CORRECTS: Final[dict[str, How | None]] = {
    "prior": None,
    **dict.fromkeys(("7", "corrects", "replacement", "replaces"), "replaces"),
    **dict.fromkeys(("resends", "resubmission", "resubmits"), "resends"),
}
"""The `Claim.related` relationship codes that mark a correction. Other relationships are ignored."""


def bill_of(resource: Resource) -> Bill:
    """Parse a Claim, or an eligibility request, for which amounts are optional."""
    said = resource.said
    use = use_of(said)
    lines, total = lines_of(resource, is_for_money=use == "claim" and resource.found.kind == "Claim")
    if resource.found.kind == "Claim":
        line_details(resource)  # The marks need them later, so a malformed one must be refused now.
    return Bill(
        document=resource.taken(("Claim", "PaymentReconciliation")),
        names=resource.names(),
        numbers=said["identifier"].names(),
        use=use,
        patient=resource.referred(said["patient"]),
        provider=resource.referred(said["provider"]),
        payer=resource.referred(said["insurer"]) or _payer(resource),
        written=day_in(said["created"]),
        currency=resource.currency,
        lines=lines,
        total=total,
        insurance=_insurance(resource),
        related=_related(resource),
        cancelled=resource.is_cancelled(),
    )


def use_of(said: Member) -> Use:
    """Return whether a claim or response concerns payment, or a standard or urgent authorisation."""
    if said["use"].word(USES) in ("", "claim"):
        return "claim"
    return "urgent" if URGENT & words(said["priority"]) else "standard"


# --- payers -----------------------------------------------------------------------------------------------------------


def _insurance(resource: Resource) -> tuple[Insurance, ...]:
    """Parse the claim's coverages in the order in which their payers pay."""
    said = list(resource.said["insurance"])
    require_few(resource.said["insurance"], said, NAMES_MAX)
    said.sort(key=lambda one: one["sequence"].whole(SEQUENCE_MAX))
    items = [
        one.text()
        for item in resource.said["item"]
        for number in item.extensions("extension-authorizationNumber")
        for one in [number["valueString"]]
        if one
    ]
    return tuple(_insured(resource, one, items, is_alone=len(said) == 1) for one in said)


def _insured(resource: Resource, one: Member, items: Sequence[str], *, is_alone: bool) -> Insurance:
    focal = one["focal"].truth()
    is_this = is_alone if focal is None else focal
    numbers = [number.text() for number in one["preAuthRef"]] + [*items] * is_this
    return Insurance(
        coverage=resource.referred(one["coverage"]) or one["identifier"].names(),
        is_this=is_this,
        authorisations=bounded(filter(None, numbers)),
        answer=resource.referred(one["claimResponse"]),
    )


def _payer(resource: Resource) -> Names:
    """Return the payer of the focal coverage, for a claim that has no `insurer`."""
    for one in resource.said["insurance"]:
        if one["focal"].truth() is not False:
            cover = resource.followed(one["coverage"])
            return () if cover is None else cover.referred(*cover.said["payor"])
    return ()


def _related(resource: Resource) -> Related | None:
    found: dict[Names, Related] = {}
    for one in resource.said["related"]:
        said = [word for word in words(one["relationship"]) if word in CORRECTS]
        if said:
            claim = resource.referred(one["claim"]) or one["reference"].names()
            found[claim] = Related(claim=claim, how=CORRECTS[said[0]])
    if len(found) > 1:
        raise resource.said["related"].refuse(
            f"the claim corrects {len(found)} claims, but only one is allowed"
        )
    return next(iter(found.values()), None)
