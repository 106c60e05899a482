"""A fictional clinic's listing, for demos and tests."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from consilium.applications.directory.formats.listing import DOCUMENT_SYSTEM, PLAN_NET, PRICE, Resource
from consilium.client import IDENTITY_SYSTEM
from consilium.formats import coded

REGION: Final = "US-IL"
NUCC: Final = "http://nucc.org/provider-taxonomy"
CPT: Final = "http://www.ama-assn.org/go/cpt"
DERMATOLOGY: Final = "207N00000X"
SERVICES: Final = {
    "skin": ("Skin check", DERMATOLOGY, "Dermatology", "physical", "99213", 150),
    "family": ("Family doctor by video", "207Q00000X", "Family medicine", "virtual", "99212", 90),
}
"""Each service's name, specialty code and title, delivery method, billing code and price in dollars."""
OFFICE_VISIT: Final = ("Family doctor", "207Q00000X", "Family medicine", "physical", "99213", 150)
"""A further service of the family doctor, which only `consilium demo` lists."""
CLINICIANS: Final = {
    "skin": ("Dr Elif Demir", ("en", "tr")),
    "family": ("Dr Lee", ("en", "es")),
}


def bundle(
    clinic_name: str,
    clinicians: Mapping[str, bytes],
    plans: Mapping[str, bytes],
    *,
    has_office_visit: bool = False,
) -> bytes:
    """Return a sample listing with both services.

    `clinicians` maps each service to a practitioner's ledger id, and `plans` maps each plan's name to its digest.
    """
    address = {
        "line": ["12 River Road"],
        "city": "Springfield",
        "state": "IL",
        "postalCode": "62701",
        "country": "US",
    }
    contact = {"name": clinic_name, "telecom": [{"system": "phone", "value": "+1 217 555 0100"}]}
    resources = [
        _resource("Organization", "clinic", active=True, address=[address], **contact),
        _resource("Location", "main", status="active", address=address, **contact),
        *(_service(service_id, details) for service_id, details in SERVICES.items()),
    ]
    if has_office_visit:
        role = {
            "practitioner": {"reference": "Practitioner/family"},
            "healthcareService": [{"reference": "HealthcareService/office"}],
        }
        resources += [_service("office", OFFICE_VISIT), _resource("PractitionerRole", "office", **role)]
    for index, (name, digest) in enumerate(plans.items()):
        identifier = [{"system": DOCUMENT_SYSTEM, "value": digest.hex()}]
        resources.append(_resource("InsurancePlan", f"plan-{index}", name=name, identifier=identifier))
    for service_id, practitioner_id in clinicians.items():
        name, languages = CLINICIANS[service_id]
        resources += [
            _resource(
                "Practitioner",
                service_id,
                identifier=[{"system": IDENTITY_SYSTEM, "value": practitioner_id.hex()}],
                name=[{"text": name, "family": name.split()[-1]}],
                communication=[coded("urn:ietf:bcp:47", language) for language in languages],
            ),
            _resource(
                "PractitionerRole",
                service_id,
                practitioner={"reference": f"Practitioner/{service_id}"},
                healthcareService=[{"reference": f"HealthcareService/{service_id}"}],
            ),
        ]
    entries = [{"resource": resource} for resource in resources]
    return msgspec.json.encode({"resourceType": "Bundle", "type": "collection", "entry": entries})


def _service(service_id: str, details: tuple[str, str, str, str, str, int]) -> Resource:
    name, specialty, specialty_title, delivery_method, billing_code, dollars = details
    delivery = {
        "url": "type",
        "valueCodeableConcept": coded(f"{PLAN_NET}/CodeSystem/DeliveryMethodCS", delivery_method),
    }
    price = [
        {"url": "code", "valueCoding": {"system": CPT, "code": billing_code}},
        {"url": "amount", "valueMoney": {"value": dollars, "currency": "USD"}},
    ]
    return _resource(
        "HealthcareService",
        service_id,
        extension=[
            {"url": f"{PLAN_NET}/StructureDefinition/delivery-method", "extension": [delivery]},
            {"url": PRICE, "extension": price},
        ],
        active=True,
        providedBy={"reference": "Organization/clinic"},
        category=[coded(f"{PLAN_NET}/CodeSystem/HealthcareServiceCategoryCS", "prov")],
        specialty=[coded(NUCC, specialty, specialty_title)],
        location=[{"reference": "Location/main"}],
        name=name,
    )


def _resource(resource_type: str, resource_id: str, /, **elements: Any) -> Resource:
    return {"resourceType": resource_type, "id": resource_id, **elements}


def plan(name: str) -> bytes:
    """Return an insurance plan with a copay for office visits, and a deductible for everything else."""
    office_visits = {
        "title": "Office visit",
        "codes": [f"{CPT}|99213"],
        "pays_percent": 100,
        "copay_per_unit": "25.00",
    }
    services = [office_visits | {"before_deductible": True}, {"title": "Everything else", "pays_percent": 80}]
    terms = {"form": 1, "name": name, "version": 1, "from": "2020-01-01", "currency": "USD"}
    return msgspec.json.encode(terms | {"deductible": "500.00", "services": services})
