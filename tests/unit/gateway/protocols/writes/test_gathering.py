"""A backend service's new results may wait for a shared block, and no other FHIR write does."""

import json
from dataclasses import replace

import pytest

from consilium.database import queued_patients
from tests.unit.gateway.protocols.writes.own_ids_fixtures import desk as desk

pytestmark = pytest.mark.integration

CRITICAL_FLAG = {"system": "http://terminology.hl7.org/CodeSystem/v3-ObservationInterpretation", "code": "HH"}


def log_in(desk, *, is_service):
    desk.log_in("laboratory", "system/*.cruds" if is_service else "user/*.cruds")
    desk.endpoint.askers.one = replace(desk.endpoint.askers.one, is_service=is_service)


def priority(desk):
    with desk.writes.store.database.read() as transaction:
        return transaction.execute(queued_patients.PATIENTS.select()).one().priority


@pytest.mark.parametrize(
    ("is_service", "elements", "expected"),
    [
        (True, {}, queued_patients.ROUTINE),
        (True, {"interpretation": [{"coding": [CRITICAL_FLAG]}]}, queued_patients.CRITICAL),
        (False, {}, queued_patients.LIVE),
    ],
    ids=["a service's result", "a service's critical result", "a clinician's result"],
)
async def test_only_a_services_routine_result_may_wait(desk, is_service, elements, expected):
    log_in(desk, is_service=is_service)
    await desk.send("POST", "Observation", desk.pulse(61, **elements), 201)
    assert priority(desk) == expected


async def test_a_services_correction_does_not_wait(desk):
    log_in(desk, is_service=True)
    await desk.put(desk.pulse(61, id="pulse-1"))
    await desk.put(desk.pulse(16, id="pulse-1"), 200)
    assert priority(desk) == queued_patients.LIVE


async def test_a_posted_correction_does_not_wait_if_its_json_has_a_space_before_each_colon(desk):
    log_in(desk, is_service=True)
    correction = desk.pulse(16) | {"status": "corrected"}
    await desk.send("POST", "Observation", json.dumps(correction, separators=(",", " : ")).encode(), 201)
    assert priority(desk) == queued_patients.LIVE
