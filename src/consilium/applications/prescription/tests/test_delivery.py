"""A prescription reaches its patient, her pharmacy's worklist and her chart, on a network in memory."""

from __future__ import annotations

from unittest.mock import AsyncMock, PropertyMock, patch

import pytest
from msgspec.structs import replace as replace_fields

from consilium.appkit import fhir_problems, filing
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.database import deliveries
from consilium.applications.prescription.database.schema import SCHEMA
from consilium.applications.prescription.model.delivery import reference_of
from consilium.applications.prescription.routes import staff
from consilium.applications.prescription.tests.delivery_fixtures import journey as journey
from consilium.applications.prescription.workflows import chart_entries, issuing, medication_list
from consilium.client import Session
from consilium.ledger.errors import Refused

GUARDIAN, STRANGER = b"g" * 16, b"s" * 16
ALLERGIES = ("Penicillin: anaphylaxis",)
ON_SQLITE = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
DECLINED = {"tag": [{"system": "urn:consilium:prescription", "code": "not-for-chart"}]}
RESTRICTED = {
    "security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}]
}


@pytest.fixture
def filed(monkeypatch):
    """Collect the resources that the chart accepts."""
    resources, add = [], filing.add

    def collect(transaction, application, *new_resources, **options):
        references = add(transaction, application, *new_resources, **options)
        resources.extend(
            resource for resource, reference in zip(new_resources, references, strict=True) if reference
        )
        return references

    monkeypatch.setattr(filing, "add", collect)
    return resources


async def test_only_the_patient_receives_confidential_prescriptions(journey, monkeypatch):
    general = await journey.prescribe()
    confidential = [
        await journey.prescribe("Dolutegravir 50 mg"),
        await journey.prescribe("Levonorgestrel 1.5 mg"),
        await journey.prescribe("Ramipril 5 mg", meta=RESTRICTED),
        await journey.prescribe("Metformin 500 mg", meta=DECLINED),
    ]
    await journey.prescribe("Ibuprofen 400 mg", has_account=False)

    def codes(**changes):
        return {prescription.code for prescription in journey.call("inbox", **changes).prescriptions}

    assert codes() == {status.slip.code for status in (general, *confidential)}
    assert codes(signer=GUARDIAN, capacity="guardian") == {general.slip.code}
    assert (
        codes(signer=GUARDIAN, capacity="delegate") == codes(patient=STRANGER) == codes(death_ms=1) == set()
    )

    for status in (general, confidential[0]):
        await journey.send(status.slip)
    assert len(await journey.worklist()) == 2
    assert len(journey.order_states()) == 2
    guardian_orders = journey.call("inbox", signer=GUARDIAN, capacity="guardian").orders
    assert [status.prescription for status in guardian_orders] == [reference_of(general.slip)]

    with monkeypatch.context() as patches:
        patches.setattr(filing, "has_declined", lambda *_: True)
        assert codes(signer=GUARDIAN, capacity="guardian") == set()
        confidential.append(await journey.prescribe("Atorvastatin 20 mg"))
    assert codes(signer=GUARDIAN, capacity="guardian") == {general.slip.code}

    with pytest.raises(Refused, match="not_the_patient"):
        journey.call("remove", general.slip.code, signer=GUARDIAN, capacity="guardian")
    journey.call("remove", general.slip.code)
    await journey.practice.save(general)
    assert general.slip.code not in codes()

    with journey.database.write() as transaction:
        deliveries.sweep(transaction, general.text.limits.until_ms)
    assert len(codes()) == len(confidential)
    journey.database.erase(journey.patient, [SCHEMA])
    assert (codes(), journey.order_states(), await journey.worklist()) == (set(), [], [])


@ON_SQLITE
async def test_an_order_is_prepared_dispensed_and_filed(journey, filed):
    status = await journey.prescribe("Dolutegravir 50 mg")
    new_order = await journey.send(status.slip, ALLERGIES)
    assert (await client.look(journey.here.clinic, status.slip)).state.pharmacy is None
    (item,) = await journey.worklist()
    journey.call("send", new_order)
    assert (item.slip, item.is_ready, journey.order_states()) == (
        status.slip.view.code,
        False,
        [("accepted", "")],
    )

    journey.logged_reads.clear()
    shown = await staff.ready(journey.desk, staff.SlipRequest(item.slip))
    assert (shown.seen.born, shown.prescriber, shown.allergies) == ("1985-12-10", "Dr Lee", ALLERGIES)
    assert (journey.logged_reads, journey.order_states()) == ([journey.patient], [("ready", "")])

    shown = await staff.fill(journey.desk, staff.Filling(item.slip, shown.number, chart=True))
    assert (journey.order_states(), await journey.worklist(), shown.allergies) == ([], [], None)
    (dispense,) = filed
    assert list(fhir_problems(dispense)) == []
    assert dispense["medicationCodeableConcept"]["text"] == "Dolutegravir 50 mg"
    assert dispense["whenHandedOver"]
    assert dispense["authorizingPrescription"][0]["identifier"]["value"] == chart_entries.resource_id(status)
    assert [label["code"] for label in dispense["meta"]["security"]] == ["HIV"]
    assert not any(code in str(dispense) for code in (status.slip.code, item.slip))

    await staff.reverse(journey.desk, staff.On(item.slip, shown.number))
    assert (filed[-1]["id"], filed[-1]["status"]) == (dispense["id"], "cancelled")


@ON_SQLITE
async def test_a_dispense_is_filed_only_if_asked_and_not_declined(journey, filed):
    for elements, is_asked in (({}, False), ({"meta": DECLINED}, True), ({"has_account": False}, True)):
        code = (await journey.prescribe(**elements)).slip.code
        shown = await staff.fill(journey.desk, staff.Filling(code, 0, chart=is_asked))
        assert shown.allergies is None
        await staff.reverse(journey.desk, staff.On(code, shown.number))
    assert filed == []


@ON_SQLITE
async def test_listing_the_prescriptions_files_a_cancellation_by_the_patient(journey, filed):
    status = await journey.prescribe()
    await journey.practice.save(status)
    await issuing.file_order(journey.practice, status)
    await client.cancel(journey.here.harbour, status.slip, as_patient=True)
    await medication_list.of_slips(journey.practice)
    assert [entry["status"] for entry in filed] == ["active", "cancelled"]


@ON_SQLITE
@pytest.mark.parametrize(("block_time_ms", "state"), [(0, "sent"), (120_000, "returned")])
async def test_an_unknown_prescription_is_returned_only_once_the_node_has_caught_up(
    journey, block_time_ms, state
):
    await journey.send((await journey.prescribe()).slip, ALLERGIES)
    sent_ms = journey.here.clinic.clock_ms
    with (
        patch.object(client, "look", AsyncMock(side_effect=contract.UNKNOWN())),
        patch.object(Session, "clock_ms", PropertyMock(return_value=sent_ms + 3_600_000)),
        patch.object(Session, "tip_ms", AsyncMock(return_value=sent_ms + block_time_ms)),
    ):
        await journey.worklist()
    assert [order_state for order_state, _ in journey.order_states()] == [state]


@ON_SQLITE
async def test_an_order_can_be_returned_or_withdrawn(journey):
    slip = (await journey.prescribe()).slip
    await journey.send(slip, pharmacy=journey.here.harbour.identity)
    assert (await journey.worklist(), journey.order_states()) == ([], [("returned", "unavailable")])

    await journey.send(slip, ALLERGIES)
    (item,) = await journey.worklist()
    await staff.release(journey.desk, staff.Return(item.slip, "out-of-stock"))
    assert (await journey.worklist(), journey.order_states()) == ([], [("returned", "out-of-stock")])

    new_order = await journey.send(slip)
    assert len(await journey.worklist()) == 1
    journey.call("withdraw", new_order.id, signer=GUARDIAN, capacity="delegate")
    assert journey.order_states() == [("accepted", "")]
    journey.call("withdraw", new_order.id)
    assert (await journey.worklist(), journey.order_states()) == ([], [])
    assert (await client.look(journey.here.clinic, slip)).state.pharmacy is None

    # A patient who has left the paper at the counter also sees when the medicine is ready.
    assert (await staff.ready(journey.desk, staff.SlipRequest(slip.code))).is_ready
    assert journey.order_states() == [("ready", "")]


@ON_SQLITE
async def test_an_order_cannot_attach_allergies_or_a_claim_to_another_prescription(journey):
    slip, other_slip = [(await journey.prescribe()).slip for _ in range(2)]
    new_order = await journey.send(slip, ALLERGIES, patient=STRANGER, signer=STRANGER)
    (item,) = await journey.worklist()
    assert (await staff.look(journey.desk, staff.SlipRequest(item.slip))).allergies is None
    mismatched_permit = new_order.permit.replace(slip.view.code, other_slip.view.code)
    with pytest.raises(Refused, match="bad_permit"):
        journey.call("send", replace_fields(new_order, permit=mismatched_permit))
