"""Other systems read where a prescription stands, what was given, and what the doctor wrote, in FHIR."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import pytest

from consilium.applications.prescription import client
from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.model.limits import limits_of, rules_of
from consilium.applications.prescription.tests.client_fixtures import Town, town
from consilium.applications.prescription.tests.fhir_fixtures import dispense, raw, request
from consilium.applications.prescription.tests.task_reader import read_task
from consilium.applications.prescription.workflows import fhir_export
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import DAY_MS


async def issued(here: Town) -> client.SlipStatus:
    """Sixty capsules, as a doctor's system wrote them."""
    today = datetime.fromtimestamp(now(here) / 1000, UTC).date().isoformat()
    quantity = {"value": 60, "unit": "capsule"}
    order = request(authoredOn=today, dispenseRequest={"quantity": quantity}, date="kept")
    written = fhir.read_prescription(raw(order))
    return await client.issue(here.clinic, here.doctor, written, limits_of(written, rules_of("any")))


def now(here: Town) -> int:
    return int(here.care.node.clock.wall_ms)


def told(here: Town, found: client.SlipStatus) -> tuple[str, str, dict[str, Any]]:
    """The states of request and task, and what the task counts."""
    order = json.loads(fhir_export.write_request(found, now(here)))
    task = json.loads(fhir_export.write_task(found, now(here)))
    assert read_task(raw(task)).prescriptions == ("MedicationRequest|rx1",)
    return (
        order["status"],
        task["status"],
        {one["type"]["text"]: one["valueQuantity"]["value"] for one in task["output"]},
    )


async def test_the_fhir_export_reflects_each_status_and_the_dispensed_quantity() -> None:
    async with town() as here:
        found = await issued(here)
        assert told(here, found) == ("active", "ready", {"given": 0, "left": 60})
        paper = found.slip
        given = fhir.read_dispenses(raw(dispense(1, note=[{"text": "kept"}])))
        held = await client.fill(here.linden, paper, given)
        assert told(here, held) == ("active", "in-progress", {"given": 20, "left": 40})
        task = json.loads(fhir_export.write_task(held, now(here)))
        assert task["owner"]["identifier"] == {"system": IDENTITY_SYSTEM, "value": here.linden.identity.hex()}
        await client.hold(here.clinic, paper.view)
        assert told(here, await client.show(here.clinic, paper.view))[:2] == ("on-hold", "on-hold")
        await client.resume(here.clinic, paper.view)
        seen = await client.show(here.linden, held.slip.view)
        (one,) = json.loads(fhir_export.write_dispenses(seen))["entry"]
        assert one["resource"] == dispense(1, note=[{"text": "kept"}])
        await client.reverse(here.linden, seen)
        seen = await client.show(here.clinic, paper.view)
        (one,) = json.loads(fhir_export.write_dispenses(seen))["entry"]
        assert one["resource"]["status"] == "entered-in-error"
        order = json.loads(fhir_export.write_request(seen, now(here)))
        assert order["date"] == "kept"
        assert json.loads(fhir_export.write_request(seen, now(here) + 800 * DAY_MS))["status"] == "stopped"


async def test_a_typed_dispense_is_exported_from_the_signed_entry() -> None:
    async with town() as here:
        found = await issued(here)
        typed = client.Dispense(id="typed", amount=Decimal(20), unit="capsule")
        seen = await client.fill(here.linden, found.slip, [typed])
        (one,) = fhir.read_dispenses(fhir_export.write_dispenses(seen))
        assert (one.id, one.amount, one.unit) == ("typed", Decimal(20), "capsule")


async def test_tasks_and_dispenses_export_as_xml_and_non_r4_elements_are_rejected() -> None:
    async with town() as here:
        found = await client.fill(
            here.linden, (await issued(here)).slip, fhir.read_dispenses(raw(dispense()))
        )
        task = fhir_export.as_xml(fhir_export.write_task(found, now(here)))
        assert read_task(task) == read_task(fhir_export.write_task(found, now(here)))
        assert fhir.read_dispenses(fhir_export.as_xml(fhir_export.write_dispenses(found)))[0].id == "fill1"
        with pytest.raises(Refused, match=r"prescription\.bad_document: 'MedicationRequest.date'"):
            fhir_export.as_xml(fhir_export.write_request(found, now(here)))


async def test_export_fails_for_a_caller_who_cannot_read_the_prescription() -> None:
    async with town() as here:
        found = await client.look(here.harbour, (await issued(here)).slip.view)
        with pytest.raises(Refused, match="not allowed to read the prescription"):
            fhir_export.write_request(found, now(here))
