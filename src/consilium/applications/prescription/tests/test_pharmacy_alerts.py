"""A pharmacist sees the lists that a patient sends with her order, and the alerts that follow from them."""

from __future__ import annotations

from datetime import date

import pytest

from consilium.applications.prescription.database import deliveries
from consilium.applications.prescription.model.delivery import SharedChart, SharedItem, SharedStop
from consilium.applications.prescription.routes import staff
from consilium.applications.prescription.tests.delivery_fixtures import journey as journey

pytestmark = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)

STOP = SharedStop("stopped", date(2026, 5, 4))
STATIN = SharedChart(medicines=(SharedItem("Simvastatin 40 mg"),))


async def open_order(journey, medicine, allergies=None, **attachment):
    slip = (await journey.prescribe(medicine)).slip
    await journey.send(slip, allergies, **attachment)
    await journey.worklist()
    return await staff.look(journey.desk, staff.SlipRequest(slip.view.code))


@pytest.mark.parametrize(
    ("medicine", "allergies", "chart", "expected_kinds"),
    [
        ("Clarithromycin 500 mg", (), STATIN, ["interaction"]),
        ("Amoxicillin 500 mg", (), STATIN, []),
        ("Amoxicillin 500 mg", (), SharedChart((SharedItem("penicillin", is_certain=False),)), ["allergy"]),
        ("Amoxicillin 500 mg", (), SharedChart((SharedItem("Quinoa", is_not_drug=True),)), []),
        ("Amoxicillin 500 mg", ("Penicillin: rash",), None, ["allergy", "not-checked"]),
        ("Amoxicillin 500 mg", (), SharedChart(is_incomplete=True), ["not-checked"]),
        ("Ramipril 5 mg", (), SharedChart(medicines=(SharedItem("Ramipril 5 mg", is_prescribed=True),)), []),
    ],
)
async def test_the_shared_lists_raise_alerts(journey, medicine, allergies, chart, expected_kinds):
    shown = await open_order(journey, medicine, allergies, chart=chart)
    kinds = [card["source"]["topic"]["code"] for card in shown.alerts if card["indicator"] != "info"]
    assert (kinds, shown.chart) == (expected_kinds, chart)
    assert shown.ordered_ms is not None
    assert "no sensitive records, test results or diagnoses" in str(shown.alerts)


async def test_a_stop_is_shown_although_the_patient_shares_no_lists(journey):
    shown = await open_order(journey, "Ramipril 5 mg", stop=STOP)
    assert (shown.stop, shown.ordered_ms, shown.alerts) == (STOP, None, [])


async def test_another_persons_attachment_is_not_shown(journey):
    stranger = b"s" * 16
    shown = await open_order(
        journey, "Clarithromycin", chart=STATIN, stop=STOP, patient=stranger, signer=stranger
    )
    assert (shown.chart, shown.stop, shown.alerts) == (None, None, [])


async def test_a_returned_order_keeps_no_attachment(journey):
    shown = await open_order(journey, "Ramipril 5 mg", chart=STATIN, stop=STOP)
    await staff.release(journey.desk, staff.Return(shown.slip, "ask-prescriber"))
    with journey.database.write() as transaction:
        (order,) = deliveries.orders_of(transaction, journey.patient)
    assert (order.state, order.chart, order.stop) == ("returned", None, None)


async def test_the_inbox_says_which_prescriptions_are_ordinary(journey):
    for medicine in ("Ramipril 5 mg", "Dolutegravir 50 mg"):
        await journey.prescribe(medicine)
    prescriptions = journey.call("inbox").prescriptions
    assert [delivered.medicine for delivered in prescriptions if delivered.is_ordinary] == ["Ramipril 5 mg"]
