"""Read the payer from a Coverage, Claim or response, and build FHIR References to the network's institutions."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.applications.claims.formats.fhir_resource import resource_in
from consilium.applications.claims.model.documents import ClaimDocument, CoverageDocument, ResponseDocument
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


def payer_in(document: ClaimDocument | CoverageDocument | ResponseDocument) -> NamedPayer:
    """Return the identifiers and display names of the payer that a FHIR document refers to."""
    resource_types = {
        ClaimDocument: ("Claim",),
        CoverageDocument: ("Coverage",),
        ResponseDocument: ("ClaimResponse", "ExplanationOfBenefit"),
    }
    names = []
    for resource_type in resource_types[type(document)]:
        resource = resource_in(document.document, resource_type, document.names)
        if resource is None:
            continue
        for reference in resource.elements["payor" if resource_type == "Coverage" else "insurer"]:
            names.append(reference["display"].text())
            target = resource.followed(reference)
            if target is not None and target.entry.kind == "Organization":
                names += [
                    name_element.text()
                    for name_element in (target.elements["name"], *target.elements["alias"])
                ]
    return NamedPayer(
        tuple(payer_name.rpartition("|")[2] for payer_name in document.payer), tuple(filter(None, names))
    )
