"""Extract the patient's display name from a Claim or Coverage, for billing staff."""

from __future__ import annotations

from consilium.applications.claims.formats.fhir_resource import Resource, Source
from consilium.applications.claims.model.documents import Bill, Cover, Names
from consilium.ledger.api import Refused


def patient_of(said: Bill | Cover) -> str:
    """Return the patient's name, or else their identifier, or else an empty string."""
    kind, member = ("Claim", "patient") if isinstance(said, Bill) else ("Coverage", "beneficiary")
    return _name(said.document, kind, member) or _number(said.patient)


def _name(document: bytes, kind: str, member: str) -> str:
    try:
        found = Source(document).resources(kind)
        return _called(found[0], member) if found else ""
    except Refused:
        return ""


def _called(resource: Resource, member: str) -> str:
    said = resource.said[member]
    target = resource.followed(said)
    if said["display"] or target is None:
        return said["display"].text()
    name = target.said["name"]
    given = " ".join(one.text() for one in name["given"])
    return name["text"].text() or f"{given} {name['family'].text()}".strip()


def _number(names: Names) -> str:
    return (names or ("",))[-1].rpartition("|")[2]
