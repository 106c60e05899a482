"""Read which payer a Coverage, Claim or response names, and refer to an institution of the network."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.applications.claims.formats.fhir_resource import resource_in
from consilium.applications.claims.model.documents import Bill, Cover, Reply
from consilium.formats import Json

INSTITUTION: Final = "urn:consilium:institution"
"""The identifier system of the network's institutions."""


class NamedPayer(NamedTuple):
    """The identifiers of a document's payer, without their systems, and its display names."""

    identifiers: tuple[str, ...]
    names: tuple[str, ...]


def institution_reference(institution: bytes, name: str = "") -> Json:
    """Build a Reference to an institution of the network."""
    identifier = {"identifier": {"system": INSTITUTION, "value": institution.hex()}}
    return {**identifier, "display": name} if name else identifier


def payer_in(document: Bill | Cover | Reply) -> NamedPayer:
    """Return what a document says about its payer."""
    kinds = {Bill: ("Claim",), Cover: ("Coverage",), Reply: ("ClaimResponse", "ExplanationOfBenefit")}
    names = []
    for kind in kinds[type(document)]:
        resource = resource_in(document.document, kind, document.names)
        if resource is None:
            continue
        for reference in resource.said["payor" if kind == "Coverage" else "insurer"]:
            names.append(reference["display"].text())
            target = resource.followed(reference)
            if target is not None and target.found.kind == "Organization":
                names += [one.text() for one in (target.said["name"], *target.said["alias"])]
    return NamedPayer(tuple(one.rpartition("|")[2] for one in document.payer), tuple(filter(None, names)))
