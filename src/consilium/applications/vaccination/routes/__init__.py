"""The HTTP interface of the vaccination application (`appkit.routes`)."""

from __future__ import annotations

from typing import Final

from consilium.appkit import Job, Role, Routes
from consilium.applications.vaccination.routes import cards, fhir_certify, hl7_certify, worklist
from consilium.applications.vaccination.routes.settings import Settings
from consilium.applications.vaccination.workflows import revocation

ROUTES: Final = Routes(
    permissions={
        "read": "List recorded and certified doses.",
        "record": "Record a dose in a patient's chart.",
        "certify": "Certify doses that the institution gave, and correct their certificates.",
        "revoke": "Revoke certificates and their health cards.",
        "issue": "Get a patient's SMART Health Cards.",
        "verify": "Verify a presented SMART Health Card.",
    },
    roles={
        "vaccinator": Role("Vaccinator", ("read", "record", "certify", "revoke", "issue", "verify")),
        "card-verifier": Role("Card verifier", ("verify",)),
    },
    settings=Settings,
    smart_capabilities=("health-cards",),
    statuses={
        "vaccination.bad_entry": 422,
        "vaccination.bad_issuer": 500,
        "vaccination.bad_trust_list": 500,
        "vaccination.certified_already": 409,
        "vaccination.corrected": 409,
        "vaccination.not_permitted": 403,
        "vaccination.unknown_dose": 404,
        "vaccination.unknown_key": 404,
        "vaccination.unknown_patient": 422,
        "vaccination.withdrawn": 409,
    },
    routes=(*cards.ROUTES, *fhir_certify.ROUTES, *hl7_certify.ROUTES, *worklist.ROUTES),
    jobs=(Job(revocation.JOB, revocation.INTERVAL_S, revocation.catch_up),),
)
