"""The data behind the rows on following and the inbox."""

import asyncio
from datetime import UTC, datetime

from tests.cluster.application_gateway import LOCAL_POLL
from tests.unit.formats.decision_support.examples import concept
from tests.unit.gateway.workflows.inbox.fixtures import result

TESTS = {"general": "loinc|2823-3|Potassium", "hiv": "loinc|75622-1|HIV 1 and 2 tests"}
UNKNOWN_ITEM = {"id": "0" * 32, "version": 1}


async def report_critical_results(hospital):
    """Record a general and an HIV result for each patient. Return the inbox items by patient id and category."""
    colleague = await hospital.gateway.person(hospital.wallets["colleague"])
    now = datetime.fromtimestamp(hospital.institution.clock_ms // 1_000, UTC)

    async def report(patient, category):
        subject = {"reference": f"Patient/{patient.id}"}
        observation = result(now, flag="AA", code=concept(TESTS[category]), subject=subject)
        reply = await colleague.post("/fhir/Observation", observation)
        if patient is hospital.patients["erased"]:
            return UNKNOWN_ITEM
        assert reply.status == 201, reply.text
        page = await LOCAL_POLL.poll(
            lambda: colleague.get("/staff/inbox?limit=100"), lambda page: reply.json["id"] in page.text
        )
        (item,) = [item for item in page.json["items"] if item["parts"][0]["record"] == reply.json["id"]]
        return item

    cases = [(patient, category) for patient in hospital.patients.values() for category in TESTS]
    items = await asyncio.gather(*(report(*case) for case in cases))
    return {(patient.id, category): item for (patient, category), item in zip(cases, items, strict=True)}
