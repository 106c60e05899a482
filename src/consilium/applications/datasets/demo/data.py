"""The offers and licence requests of `consilium demo`. The questions application declares the roles that use them."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from consilium.appkit import DemoNetwork, DemoRole, DemoSite
from consilium.applications.datasets import client
from consilium.applications.datasets.formats import documents
from consilium.client import RESEARCH, consent
from consilium.contracts.api import DAY_MS

ROLES: Final[tuple[DemoRole, ...]] = ()
MORE_PATIENTS: Final = 8
OPEN_MS: Final = 365 * DAY_MS


def _view(resource: str, where: list[str], **paths: str) -> dict[str, Any]:
    columns = [{"name": name, "path": path} for name, path in paths.items()]
    conditions = [{"path": path} for path in where]
    return {
        "resourceType": "ViewDefinition",
        "resource": resource,
        "where": conditions,
        "select": [{"column": columns}],
    }


OFFERS: Final[tuple[dict[str, Any], ...]] = (
    {
        "title": "Vital signs and laboratory results",
        "about": "Numeric observations from outpatient visits.",
        "codes": ["HMB", "NCU"],
        "smallest": 5,
        "view": _view(
            "Observation",
            ["value.ofType(Quantity).exists()"],
            test="code.coding.first().display",
            value="value.ofType(Quantity).value",
            unit="value.ofType(Quantity).unit",
            year="effective.ofType(dateTime)",
        ),
    },
    {
        "title": "Diagnoses with year of onset",
        "about": "Coded problem lists of adult outpatients.",
        "codes": ["GRU", "PUB"],
        "smallest": 5,
        "view": _view(
            "Condition",
            [],
            code="code.coding.first().code",
            diagnosis="code.coding.first().display",
            onset="onset.ofType(dateTime)",
        ),
    },
)
_ACADEMIC: Final = {"organisation": "not for profit", "use": "not commercial", "country": "US", "months": 24}
REQUESTS: Final[tuple[dict[str, Any], ...]] = (
    {**_ACADEMIC, "purpose": "health"},
    {**_ACADEMIC, "purpose": "health", "topics": ["vulnerable people"], "agrees_to": ["PUB"]},
)
"""The demo's two licence requests. The offer's terms allow the first, and the second needs the data steward's review.
"""


async def seed(demo: DemoNetwork) -> None:
    """Obtain consents, offer two datasets, and request both. The patient as whom a demo visitor logs in does not
    consent.
    """
    hospital, university = demo.session(DemoSite.HOSPITAL), demo.session(DemoSite.UNIVERSITY)
    await demo.configure(DemoSite.UNIVERSITY, {"vouch_for_researchers": True})
    until_ms, checkers = await hospital.tip_ms() + OPEN_MS, [hospital.identity, university.identity]

    async def obtain_consents() -> None:
        patients = [*demo.patients[1:], *await demo.add_patients(DemoSite.HOSPITAL, MORE_PATIENTS)]
        await asyncio.gather(
            *(
                consent.grant(patient.session, hospital.identity, [RESEARCH], not_after_ms=consent.FOREVER)
                for patient in patients
            )
        )

    async def trade() -> None:
        for offer_json, request in zip(OFFERS, REQUESTS, strict=True):
            offer = await client.offer(hospital, documents.offer_of(offer_json), until_ms, checkers=checkers)
            attestation = await client.vouch(university, offer.id, university.identity, [], until_ms)
            await client.order(university, offer.id, documents.request_of(request).asked, attestation)

    await asyncio.gather(obtain_consents(), trade())
