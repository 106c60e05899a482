"""The URLs by which FHIR names the code systems and identifier systems that other formats name by OID.

Source: HL7 Terminology, and FHIR R4's lists of known code systems and identifier systems.
"""

from __future__ import annotations

import re
from typing import Final

_HL7: Final = "http://terminology.hl7.org/CodeSystem/"
_OID: Final = re.compile(r"[0-2](?:\.(?:0|[1-9][0-9]*))+")
_UUID: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_URLS: Final = {
    f"2.16.840.1.113883.{end}": url
    for end, url in {
        "3.26.1.1": "http://ncicb.nci.nih.gov/xml/owl/EVS/Thesaurus.owl",
        "4.1": "http://hl7.org/fhir/sid/us-ssn",
        "4.6": "http://hl7.org/fhir/sid/us-npi",
        "4.9": "http://fdasis.nlm.nih.gov",
        "5.2": f"{_HL7}v3-MaritalStatus",
        "5.4": f"{_HL7}v3-ActCode",
        "5.8": f"{_HL7}v3-ActReason",
        "5.83": f"{_HL7}v3-ObservationInterpretation",
        "5.111": f"{_HL7}v3-RoleCode",
        "5.112": f"{_HL7}v3-RouteOfAdministration",
        "5.1076": f"{_HL7}v3-ReligiousAffiliation",
        "6.1": "http://loinc.org",
        "6.3": "http://hl7.org/fhir/sid/icd-10",
        "6.4": "http://www.cms.gov/Medicare/Coding/ICD10",
        "6.8": "http://unitsofmeasure.org",
        "6.12": "http://www.ama-assn.org/go/cpt",
        "6.59": "http://hl7.org/fhir/sid/cvx",
        "6.69": "http://hl7.org/fhir/sid/ndc",
        "6.73": "http://www.whocc.no/atc",
        "6.88": "http://www.nlm.nih.gov/research/umls/rxnorm",
        "6.90": "http://hl7.org/fhir/sid/icd-10-cm",
        "6.96": "http://snomed.info/sct",
        "6.101": "http://nucc.org/provider-taxonomy",
        "6.103": "http://hl7.org/fhir/sid/icd-9-cm",
        "12.292": "http://hl7.org/fhir/sid/cvx",
    }.items()
}


def system_of(oid_or_uuid: str) -> str | None:
    """Return the FHIR URI for an OID or UUID, or None if the text is neither."""
    return _URLS.get(oid_or_uuid) or urn_of(oid_or_uuid)


def urn_of(oid_or_uuid: str) -> str | None:
    """Return an OID or UUID as a URN, or None if the text is neither."""
    if _UUID.fullmatch(oid_or_uuid):
        return f"urn:uuid:{oid_or_uuid.lower()}"
    return f"urn:oid:{oid_or_uuid}" if _OID.fullmatch(oid_or_uuid) else None
