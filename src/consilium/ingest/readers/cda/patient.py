"""Convert a CDA document's patient."""

from __future__ import annotations

import re
from typing import Final

from consilium.formats.fhir.languages import language_tag
from consilium.ingest.readers.cda.concepts import HL7, coded, concept, human_name, identifiers
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.statements import templates
from consilium.ingest.readers.cda.times import Times
from consilium.ingest.readers.converted import Json

_NATIONAL: Final = re.compile(
    r"urn:oid:(?:2\.16\.840\.1\.113883\.(?:4\.(?:1|3\.\d+|6|572|927)|2\..+)|1\.2\.276\.0\.76\.4\.8|1\.2\.250\.1\.213\.1\.4\..+)"
    r"|https?://hl7\.org/fhir/sid/.*"
)
"""Matches identifier systems of states and insurers, which are never medical record numbers."""
_NAME: Final = re.compile(r"[\w.-]+", re.ASCII)
_DECEASED: Final = templates(ccda="79")
_DEAD: Final = "419099009"
_FAMILY_HISTORY: Final = "10157-6"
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
    death_time = times.point(person.child("deceasedTime"))
    deceased_flag = person.child("deceasedInd").take("value")
    return {
        "resourceType": "Patient",
        "extension": [_origin(person, "race", "raceCode"), _origin(person, "ethnicity", "ethnicGroupCode")],
        "identifier": _numbers(role),
        "name": [human_name(name_node) for name_node in person.children("name")],
        "telecom": [_telecom(telecom_node) for telecom_node in role.children("telecom")],
        "gender": _GENDERS.get(gender.peek("code")),
        "birthDate": times.date(person.child("birthTime")),
        **(
            {"deceasedDateTime": death_time}
            if death_time
            else {"deceasedBoolean": deceased_flag == "true" if deceased_flag else None}
        ),
        **_multiple_birth(person),
        "address": [_address(address_node) for address_node in role.children("addr")],
        "maritalStatus": concept(person.child("maritalStatusCode")),
        "communication": [
            _language(language_node) for language_node in person.children("languageCommunication")
        ],
        "managingOrganization": {"display": role.child("providerOrganization/name").take_text()},
    }


def reported_death(root: Node, times: Times) -> Json:
    """Return the `deceased[x]` that a Deceased Observation in the body gives, unless the header states one."""
    person = root.child("recordTarget/patientRole/patient")
    if person.child("deceasedInd").peek("value") or person.child("deceasedTime").peek("value"):
        return {}
    for section in root.children("component/structuredBody/component/section"):
        if section.child("subject") or section.child("code").peek("code") == _FAMILY_HISTORY:
            continue
        for node in section.children("entry/observation"):
            is_fact = (
                node.peek("moodCode") == "EVN"
                and node.child("statusCode").peek("code") == "completed"
                and node.peek("negationInd") != "true"
                and not (node.child("subject") or node.peek("nullFlavor"))
            )
            if node.templates & _DECEASED and is_fact and node.child("value").peek("code") == _DEAD:
                death_time = times.start(node.child("effectiveTime"))
                return {"deceasedDateTime": death_time} if death_time else {"deceasedBoolean": True}
    return {}


def _multiple_birth(person: Node) -> Json:
    """Convert the SDTC extensions that say that the patient is a twin, and give the birth order."""
    indicator, order = person.child("multipleBirthInd"), person.child("multipleBirthOrderNumber")
    if indicator.peek("value") != "true":
        return {}
    indicator.take("value")
    if order.peek("value") in tuple("123456789"):
        return {"multipleBirthInteger": int(order.take("value"))}
    return {"multipleBirthBoolean": True}


def _numbers(role: Node) -> list[Json]:
    """Mark the first identifier that is not national as the medical record number, because CDA gives no type."""
    patient_identifiers = identifiers(role)
    # A root that is not an OID or UUID still names the issuer. Without it, every export would open a new chart.
    issuers = {
        id_node.peek("extension"): id_node
        for id_node in role.children("id")
        if _NAME.fullmatch(id_node.peek("root"))
    }
    for identifier in patient_identifiers:
        if not identifier["system"] and identifier["value"] in issuers:
            identifier["system"] = issuers[identifier["value"]].take("root")
    local_identifiers = [
        identifier
        for identifier in patient_identifiers
        if identifier["system"] and not _NATIONAL.fullmatch(identifier["system"])
    ]
    for identifier in patient_identifiers:
        identifier_type = (
            "MR"
            if local_identifiers and identifier is local_identifiers[0]
            else "SS"
            if identifier["system"] == _SSN
            else None
        )
        identifier["type"] = coded(f"{HL7}v2-0203", identifier_type)
    return patient_identifiers


def _origin(person: Node, extension_name: str, element_name: str) -> Json:
    origin_concepts = [origin for origin in map(concept, person.children(element_name)) if origin]
    if not origin_concepts:
        return {}
    codings = [coding for origin in origin_concepts for coding in origin["coding"]]
    origin_text = ", ".join(origin["text"] or origin["coding"][0]["code"] for origin in origin_concepts)
    parts = [
        {"url": "detailed" if index else "ombCategory", "valueCoding": coding}
        for index, coding in enumerate(codings)
    ]
    return {
        "url": _US_CORE + extension_name,
        "extension": [*parts, {"url": "text", "valueString": origin_text}],
    }


def _telecom(node: Node) -> Json:
    scheme, _, address = node.peek("value").partition(":")
    if scheme.lower() not in _SCHEMES or not address.strip():
        return {}
    node.take("value")
    use = "mobile" if node.peek("use") == "MC" else _USES.get(node.peek("use"))
    return {"system": _SCHEMES[scheme.lower()], "value": address.strip(), "use": use}


def _address(node: Node) -> Json:
    elements_by_field = {
        "city": "city",
        "district": "county",
        "state": "state",
        "postalCode": "postalCode",
        "country": "country",
    }
    fields: Json = {name: node.child(element).take_text() for name, element in elements_by_field.items()}
    fields["line"] = [
        street_line
        for line_node in node.children("streetAddressLine")
        if (street_line := line_node.take_text())
    ]
    return {"use": _USES.get(node.peek("use")), **fields} if any(fields.values()) else {}


def _language(node: Node) -> Json:
    if not (code := node.child("languageCode").take("code")):
        return {}
    preference_flag = node.child("preferenceInd").take("value")
    return {
        "language": coded("urn:ietf:bcp:47", language_tag(code)),
        "preferred": preference_flag == "true" if preference_flag else None,
    }
