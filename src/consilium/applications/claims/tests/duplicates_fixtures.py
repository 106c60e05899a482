"""Fixtures and sample data that `test_duplicates.py` shares with other test modules."""

from __future__ import annotations

from consilium.applications.claims.tests.resources import Json, coded
from consilium.applications.claims.tests.town import TODAY

HCPCS = "https://www.cms.gov/Medicare/Coding/HCPCSReleaseCodeSets"
OID = "urn:oid:2.16.840.1.113883.6.285"
EVERYTHING = {
    "form": 1,
    "name": "Everything",
    "version": 1,
    "from": f"{TODAY.year - 1}-01-01",
    "currency": "USD",
    "services": [{"title": "Anything", "pays_percent": 100}],
}


def team(npi: str, role: str = "primary") -> Json:
    provider = {"identifier": {"system": "http://hl7.org/fhir/sid/us-npi", "value": npi}}
    return {"careTeam": [{"sequence": 1, "provider": provider, "role": coded(role)}]}
