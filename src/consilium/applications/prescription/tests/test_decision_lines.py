"""A prescriber can stop a medicine that only unconfirmed records list."""

from datetime import date
from types import SimpleNamespace

from consilium.applications.prescription.routes.decision_lines import find_unconfirmed_line
from consilium.formats.decision_support.cards import ChartRecord
from consilium.formats.decision_support.chart import Chart


def order(order_id, name, status="active", *, is_confirmed):
    resource = {"resourceType": "MedicationRequest", "id": order_id, "status": status, "intent": "order"}
    elements = {"medicationCodeableConcept": {"text": name}, "authoredOn": "2026-12-01"}
    return ChartRecord(resource | elements, is_confirmed=is_confirmed)


def ids_on_line(*confirmed_records):
    records = [order("outside", "Warfarin 5 mg", is_confirmed=False), *confirmed_records]
    person = SimpleNamespace(chart=Chart(records, SimpleNamespace(), date(2027, 1, 4)))
    match = find_unconfirmed_line(person, "MedicationRequest/outside")
    return match and {record.resource["id"] for record in match[0].records}


def test_the_line_has_the_past_confirmed_records_of_its_medicine():
    past, other = (
        order("past", "Warfarin 5 mg", "completed", is_confirmed=True),
        order("other", "Digoxin", is_confirmed=True),
    )
    assert ids_on_line(past, other) == {"outside", "past"}


def test_the_stop_of_an_unconfirmed_line_cannot_end_a_confirmed_order():
    assert ids_on_line(order("own", "Warfarin 2.5 mg", is_confirmed=True)) is None
