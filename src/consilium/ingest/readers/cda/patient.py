"""Convert a CDA document's patient."""

from __future__ import annotations

import re
from typing import Final

from consilium.formats.fhir.languages import language_tag
from consilium.ingest.readers.cda.concepts import HL7, coded, concept, human_name, identifiers
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.times import Times
from consilium.ingest.readers.converted import Json

_NATIONAL: Final = re.compile(
    r"urn:oid:(?:2\.16\.840\.1\.113883\.(?:4\.(?:1|3\.\d+|6|572|927)|2\..+)|1\.2\.276\.0\.76\.4\.8|1\.2\.250\.1\.213\.1\.4\..+)"
    r"|https?://hl7\.org/fhir/sid/.*"
)
"""Matches identifier systems of states and insurers, which are never medical record numbers."""
_NAME: Final = re.compile(r"[\w.-]+", re.ASCII)
_SSN: Final = "http://hl7.org/fhir/sid/us-ssn"
_GENDERS: Final = {"F": "female", "M": "male", "UN": "other"}
_USES: Final = {
    "H": "home",
    "HP": "home",
    "HV": "home",
    "WP": "work",
    "TMP": "temp",
    "BAD": "old",
    "OLD": "old",
}
_SCHEMES: Final = {"tel": "phone", "fax": "fax", "mailto": "email", "sms": "sms"}
_US_CORE: Final = "http://hl7.org/fhir/us/core/StructureDefinition/us-core-"


def patient(role: Node, times: Times) -> Json:
    """Return the Patient for a `patientRole`."""
    person = role.child("patient")
    gender = person.child("administrativeGenderCode")
    if gender.peek("code") in _GENDERS:
        gender.take_all()
    died = times.point(person.child("deceasedTime"))
    is_dead = person.child("deceasedInd").take("value")
    return {
        "resourceType": "Patient",
        "extension": [_origin(person, "race", "raceCode"), _origin(person, "ethnicity", "ethnicGroupCode")],
        "identifier": _numbers(role),
        "name": [human_name(one) for one in person.children("name")],
        "telecom": [_telecom(one) for one in role.children("telecom")],
        "gender": _GENDERS.get(gender.peek("code")),
        "birthDate": times.date(person.child("birthTime")),
        **(
            {"deceasedDateTime": died}
            if died
            else {"deceasedBoolean": is_dead == "true" if is_dead else None}
        ),
        "address": [_address(one) for one in role.children("addr")],
        "maritalStatus": concept(person.child("maritalStatusCode")),
        "communication": [_language(one) for one in person.children("languageCommunication")],
        "managingOrganization": {"display": role.child("providerOrganization/name").take_text()},
    }


def _numbers(role: Node) -> list[Json]:
    """Mark the first identifier that is not national as the medical record number, because CDA gives no type."""
    found = identifiers(role)
    # A root that is no OID or UUID still names the number's issuer. Without it, every export would open a new chart.
    issuers = {one.peek("extension"): one for one in role.children("id") if _NAME.fullmatch(one.peek("root"))}
    for one in found:
        if not one["system"] and one["value"] in issuers:
            one["system"] = issuers[one["value"]].take("root")
    local = [one for one in found if one["system"] and not _NATIONAL.fullmatch(one["system"])]
    for one in found:
        kind = "MR" if local and one is local[0] else "SS" if one["system"] == _SSN else None
        one["type"] = coded(f"{HL7}v2-0203", kind)
    return found


def _origin(person: Node, name: str, element: str) -> Json:
    found = [one for one in map(concept, person.children(element)) if one]
    if not found:
        return {}
    codings = [coding for one in found for coding in one["coding"]]
    said = ", ".join(one["text"] or one["coding"][0]["code"] for one in found)
    parts = [
        {"url": "detailed" if place else "ombCategory", "valueCoding": one}
        for place, one in enumerate(codings)
    ]
    return {"url": _US_CORE + name, "extension": [*parts, {"url": "text", "valueString": said}]}


def _telecom(node: Node) -> Json:
    scheme, _, rest = node.peek("value").partition(":")
    if scheme.lower() not in _SCHEMES or not rest.strip():
        return {}
    node.take("value")
    use = "mobile" if node.peek("use") == "MC" else _USES.get(node.peek("use"))
    return {"system": _SCHEMES[scheme.lower()], "value": rest.strip(), "use": use}


def _address(node: Node) -> Json:
    parts = {
        "city": "city",
        "district": "county",
        "state": "state",
        "postalCode": "postalCode",
        "country": "country",
    }
    found: Json = {name: node.child(element).take_text() for name, element in parts.items()}
    found["line"] = [said for one in node.children("streetAddressLine") if (said := one.take_text())]
    return {"use": _USES.get(node.peek("use")), **found} if any(found.values()) else {}


def _language(node: Node) -> Json:
    if not (code := node.child("languageCode").take("code")):
        return {}
    preferred = node.child("preferenceInd").take("value")
    return {
        "language": coded("urn:ietf:bcp:47", language_tag(code)),
        "preferred": preferred == "true" if preferred else None,
    }
