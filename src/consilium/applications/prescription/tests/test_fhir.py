"""Prescriptions as systems write them: what is read, what goes along, and which member a refusal names."""

from __future__ import annotations

import copy
import json
from contextlib import suppress
from datetime import date
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st

from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.formats.display import directions_of
from consilium.applications.prescription.formats.medication import NO_PRODUCTS
from consilium.applications.prescription.model.document import Dispense, Prescription
from consilium.applications.prescription.model.limits import limits_of, rules_of
from consilium.applications.prescription.tests.fhir_fixtures import (
    NOT_ORDERS,
    RX,
    bundle,
    dispense,
    raw,
    request,
    supply,
)
from consilium.applications.prescription.tests.task_reader import read_task
from consilium.formats.fhir.xml import xml_of
from consilium.ledger import codec
from consilium.ledger.errors import Refused


def refused(value: Any) -> str:
    with pytest.raises(Refused) as caught:
        fhir.read_prescription(value if isinstance(value, bytes) else raw(value))
    return str(caught.value)


def test_a_request_is_parsed_the_same_from_any_container_and_encoding() -> None:
    one = request()
    expected = fhir.read_prescription(raw(one))
    assert (expected.patient, expected.products) == ((f"{RX}/party|pat",), (f"{RX}/medicine|AMX500",))
    assert (expected.amount, expected.unit, expected.medicine) == (Decimal(20), "capsule", "Amoxicillin")
    assert (expected.written, expected.last_day) == (date(2026, 3, 2), date(2026, 3, 30))
    parameters = {
        "resourceType": "Parameters",
        "parameter": [{"name": "x", "part": [{"name": "y", "resource": one}]}],
    }
    forms = [bundle(one), [one], parameters, bundle(bundle(one) | {"id": "inner"})]
    written = [raw(form) for form in forms]
    written += [xml_of(one).encode(), xml_of(bundle(one)).encode(), raw(one).decode().encode("utf-16")]
    written.append(b'<?xml version="1.0" encoding="ISO-8859-1"?>' + xml_of(one).encode("latin-1"))
    for form in written:
        found = fhir.read_prescription(form)
        assert found.bundle == form
        assert {name: getattr(found, name) for name in found.__struct_fields__ if name != "bundle"} == {
            name: getattr(expected, name) for name in expected.__struct_fields__ if name != "bundle"
        }


def test_each_medicine_becomes_a_prescription_with_only_its_own_resources() -> None:
    medicine = {
        "resourceType": "Medication",
        "id": "m",
        "code": {"coding": [{"system": "s", "code": "c"}]},
        "new": 1.10,
    }
    doctor = {"resourceType": "Practitioner", "id": "d"}
    first = request(
        1,
        medicationCodeableConcept=None,
        medicationReference={"reference": "Medication/m"},
        requester={"reference": f"{RX}/Practitioner/d"},
        unknown={"kept": True},
    )
    whole = raw(bundle(first, request(2), medicine, doctor))
    one, two = (order.prescription for order in fhir.read_orders(whole))
    taken = json.loads(one.bundle, parse_float=Decimal)["entry"]
    assert sorted(entry["resource"]["id"] for entry in taken) == ["d", "m", "rx1"]
    assert taken[0]["resource"] == first
    assert b"1.1" in one.bundle
    assert one.products == ("s|c",)
    assert [entry["resource"]["id"] for entry in json.loads(two.bundle)["entry"]] == ["rx2"]
    assert "2 prescriptions" in refused(whole)


def test_contained_resources_are_resolved_and_included_in_the_prescription() -> None:
    contained = [
        {"resourceType": "Medication", "id": "m", "code": {"text": "Insulin"}},
        {"resourceType": "Organization", "id": "else"},
        request(7, id="r", medicationCodeableConcept=None, medicationReference={"reference": "#m"}),
    ]
    message = bundle(
        dispense(1, contained=contained, authorizingPrescription=[{"reference": "#r"}]), kind="message"
    )
    (order,) = fhir.read_orders(raw(message))
    assert order.prescription.medicine == "Insulin"
    resource = json.loads(order.prescription.bundle)["entry"][0]["resource"]
    assert [one["id"] for one in resource["contained"]] == ["m"]
    (given,) = fhir.read_dispensed(raw(message))
    assert f"{RX}/prescription|rx7" in given.prescriptions


def test_circular_references_do_not_cause_an_endless_loop() -> None:
    one = {"resourceType": "Organization", "id": "a", "partOf": {"reference": "Organization/b"}}
    two = {"resourceType": "Organization", "id": "b", "partOf": {"reference": "Organization/a"}}
    first = request(1, performer={"reference": "Organization/a"})
    found = fhir.read_orders(raw(bundle(first, request(2), one, two)))[0].prescription
    assert len(json.loads(found.bundle)["entry"]) == 3


@pytest.mark.parametrize(
    ("quantity", "expected"),
    [
        ({"value": "20", "unit": "Tabletten"}, (Decimal(20), "tablet")),
        ({"value": " 2,5 ", "unit": "ml"}, (Decimal("2.5"), "mL")),
        ({"value": 0.5, "unit": "Liter", "code": "L"}, (Decimal(500), "mL")),
        ({"value": 30, "code": "{tablet}"}, (Decimal(30), "tablet")),
        ({"value": 1, "code": "{Package}"}, (Decimal(1), "package")),
        ({"value": 3, "unit": "puffs"}, (Decimal(3), "puffs")),
    ],
)
def test_quantities_and_units_are_normalised(quantity: dict[str, Any], expected: tuple[Decimal, str]) -> None:
    found = fhir.read_prescription(raw(request(dispenseRequest={"quantity": quantity})))
    assert (found.amount, found.unit) == expected


@pytest.mark.parametrize(
    ("start", "end", "first", "last"),
    [
        ("2026", "2026", date(2026, 1, 1), date(2026, 12, 31)),
        ("2026-02", "2028-02", date(2026, 2, 1), date(2028, 2, 29)),
        ("2026-03-02", "2026-03-30", date(2026, 3, 2), date(2026, 3, 30)),
        ("2026-03-02T00:00:00+01:00", "2026-03-30T22:30:00Z", date(2026, 3, 2), date(2026, 3, 31)),
        ("2026-03-02T09:00:00.123456789Z", "2026-03-30 09:00", date(2026, 3, 2), date(2026, 3, 30)),
    ],
)
def test_dates_of_any_precision_become_days_in_the_country_time_zone(
    start: str, end: str, first: date, last: date
) -> None:
    period = {"validityPeriod": {"start": start, "end": end}}
    found = fhir.read_prescription(raw(request(dispenseRequest=supply() | period)), rules_of("DE"))
    assert (found.first_day, found.last_day) == (first, last)


@pytest.mark.parametrize(
    ("interval", "days"),
    [({"value": 25, "code": "d"}, 25), ({"value": 2, "unit": "weeks"}, 14), ({"value": 36, "code": "h"}, 2)],
)
def test_intervals_are_whole_days(interval: dict[str, Any], days: int) -> None:
    found = fhir.read_prescription(raw(request(dispenseRequest=supply(dispenseInterval=interval))))
    assert found.every_days == days


@pytest.mark.parametrize(
    ("value", "told"),
    [
        (
            request(dispenseRequest=supply("many")),
            "MedicationRequest.dispenseRequest.quantity.value: 'many' is not a valid amount",
        ),
        (request(dispenseRequest=supply("1,000")), "may be 1000 or 1.000"),
        (request(dispenseRequest=supply(True)), "quantity.value"),
        (request(dispenseRequest=supply(-1)), "quantity.value"),
        (request(dispenseRequest=supply(0)), "prescription.no_amount"),
        (
            request(dispenseRequest=supply(numberOfRepeatsAllowed=1.5)),
            "numberOfRepeatsAllowed: 1.5 is not a whole number",
        ),
        (
            request(dispenseRequest=supply(dispenseInterval={"value": 1, "code": "moon"})),
            "'moon' is not a unit of time",
        ),
        (request(dispenseRequest=supply(initialFill={"quantity": {"value": 1}})), "initialFill"),
        (request(dispenseRequest="twenty"), "MedicationRequest.dispenseRequest: expected an object"),
        (request(authoredOn="2026-02-30", dispenseRequest={}), "MedicationRequest.authoredOn: '2026-02-30'"),
        (request(authoredOn="30.03.2026"), "use the format 2026-03-30"),
        (request(authoredOn="0026-03-02"), "the year must be from 1971"),
        (
            request(authoredOn=None, dispenseRequest={}),
            "MedicationRequest.authoredOn: the date of the prescription is missing",
        ),
        (request(substitution={"allowedBoolean": "maybe"}), "substitution.allowedBoolean"),
        (request(status="Cancelled"), "status is cancelled"),
        (request(status="done"), "MedicationRequest.status: 'done' is not one of"),
        (
            request(dispenseRequest={"quantity": {"unit": "capsule"}}),
            "dispenseRequest.quantity.value: missing",
        ),
        (request(dispenseRequest=supply(dispenseInterval={"code": "d"})), "dispenseInterval.value: missing"),
        (dispense(), "no MedicationRequest, only MedicationDispense"),
        ({"medicine": "Amoxicillin"}, "no FHIR resource"),
        (b"", "bundle.empty"),
        (b"60 capsules of amoxicillin", "bundle.not_json"),
        (b"<!DOCTYPE x [<!ENTITY a 'b'>]><Patient xmlns='http://hl7.org/fhir'/>", "DOCTYPE"),
    ],
)
def test_an_error_names_the_invalid_element_and_how_to_fix_it(value: Any, told: str) -> None:
    assert told in refused(value)


def test_an_ingredient_prescription_has_a_name_but_no_product_code() -> None:
    medicine = {
        "resourceType": "Medication",
        "id": "m",
        "code": {"coding": [{"system": NO_PRODUCTS[:-1], "code": "wirkstoff"}]},
        "ingredient": [
            {"itemCodeableConcept": {"text": "Ibuprofen"}},
            {"itemCodeableConcept": {"text": "Codeine"}},
        ],
    }
    order = request(medicationCodeableConcept=None, medicationReference={"reference": "Medication/m"})
    found = fhir.read_prescription(raw(bundle(order, medicine)))
    assert (found.medicine, found.products) == ("Ibuprofen, Codeine", ())


def part(number: int = 2, of: int = 4, is_part: bool = True, **period: str) -> dict[str, Any]:
    """Germany's extension for one part of several."""
    ratio = {"numerator": {"value": number}, "denominator": {"value": of}}
    return {
        "url": fhir.MULTIPLE_PRESCRIPTION_URL,
        "extension": [
            {"url": "Kennzeichen", "valueBoolean": is_part},
            {"url": "Nummerierung", "valueRatio": ratio},
            {"url": "Zeitraum", "valuePeriod": period},
        ],
    }


def test_a_part_of_a_multiple_prescription_has_its_own_validity_period() -> None:
    extension = part(start="2026-06-02", end="2026-09-01")
    found = fhir.read_prescription(raw(request(extension=[extension])), rules_of("DE"))
    assert (found.category, found.first_day, found.last_day) == ("part", date(2026, 6, 2), date(2026, 9, 1))


@pytest.mark.parametrize(
    ("extension", "told"),
    [
        (part(0, 4, start="2026-06-02"), "part 0 of 4: a multiple prescription has 2 to 4"),
        (part(5, 4, start="2026-06-02"), "part 5 of 4"),
        (part(1, 1, start="2026-06-02"), "part 1 of 1"),
        (part(5, 5, start="2026-06-02"), "part 5 of 5"),
        (part(end="2026-06-02"), "valuePeriod.start: a part of a multiple prescription needs a start date"),
        (part(start="2026-03-01"), "2026-03-01 is before 2026-03-02, when it was written"),
        (part(is_part=False, start="2026-06-02"), "is not marked as a multiple prescription"),
    ],
)
def test_an_inconsistent_multiple_prescription_extension_is_rejected(
    extension: dict[str, Any], told: str
) -> None:
    assert told in refused(request(extension=[extension]))


def test_medicine_names_lose_line_breaks_and_control_characters() -> None:
    found = fhir.read_prescription(
        raw(request(medicationCodeableConcept={"text": "\x1b[31mAmoxicillin\xa0500\n mg\x00"}))
    )
    assert found.medicine == "[31mAmoxicillin 500 mg"


def test_the_substitution_flag_and_prior_prescription_are_parsed() -> None:
    read = lambda **other: fhir.read_prescription(raw(request(**other)))  # noqa: E731
    assert read().may_substitute
    assert not read(substitution={"allowedBoolean": False}).may_substitute
    assert not read(substitution={"allowedCodeableConcept": {"coding": [{"code": "N"}]}}).may_substitute
    assert read(priorPrescription={"reference": "MedicationRequest/rx0/_history/3"}).replaces == "rx0"


def test_read_dispenses_skips_void_dispenses_and_filters_by_prescription() -> None:
    nothing = dispense(3, quantity={"value": 0, "unit": "capsule"})
    document = raw(bundle(dispense(1), dispense(2), nothing, dispense(4, status="entered-in-error")))
    assert [one.id for one in fhir.read_dispenses(document)] == ["fill1", "fill2"]
    assert [one.id for one in fhir.read_dispenses(document, ["MedicationRequest|rx2"])] == ["fill2"]
    assert [one.status for one in fhir.read_dispensed(document)][-1] == "entered-in-error"
    first = fhir.read_dispenses(document)[0]
    assert (first.amount, first.unit, first.patient) == (Decimal(20), "capsule", (f"{RX}/party|pat",))


def test_a_dispense_in_preparation_can_be_reported_but_not_filled() -> None:
    prepared = raw(dispense(1, status="preparation"))
    assert [one.id for one in fhir.read_dispenses(prepared, statuses=fhir.REPORTABLE_STATUSES)] == ["fill1"]
    with pytest.raises(Refused, match=r"bad_document: nothing was dispensed: the status is preparation"):
        fhir.read_dispenses(prepared)
    with pytest.raises(Refused, match="nothing was dispensed: the quantity is 0"):
        fhir.read_dispenses(raw(dispense(1, quantity={"value": 0})))


def test_ndjson_is_accepted_as_a_document() -> None:
    lines = b"\n".join(raw(request(number)) for number in range(3)) + b"\n"
    assert [order.prescription.request for order in fhir.read_orders(lines)] == ["rx0", "rx1", "rx2"]


def test_a_task_is_parsed_without_its_access_code() -> None:
    task = {
        "resourceType": "Task",
        "id": "t",
        "status": "accepted",
        "code": {"text": "claim"},
        "identifier": [
            {"system": "https://gematik.de/fhir/erp/NamingSystem/GEM_ERP_NS_AccessCode", "value": "5cd3"}
        ],
        "focus": {"reference": "MedicationRequest/rx1"},
        "owner": {"identifier": {"system": f"{RX}/party", "value": "linden"}},
    }
    found = read_task(raw(task))
    assert (found.text, found.status, found.owner) == ("claim", "accepted", (f"{RX}/party|linden",))
    assert found.prescriptions == ("MedicationRequest|rx1",)


ODD: list[Any] = [
    *(
        None,
        True,
        0,
        -1,
        1.5,
        10**30,
        "",
        " ",
        "x" * 500,
        "2026-99-99",
        "NaN",
        "#",
        "/",
        "a/b/c",
        "9999-12-31",
    ),
    *([], {}, [[]], [None], [{}], {"value": None}, {"coding": "x"}, {"reference": "#"}, {"extension": [1]}),
]


def places(value: Any) -> list[tuple[Any, Any]]:
    """Every member and item, with what holds it."""
    inner = list(value.items() if isinstance(value, dict) else enumerate(value)) if value else []
    held = [(value, name) for name, _ in inner]
    return held + [place for _, one in inner if isinstance(one, dict | list) for place in places(one)]


@pytest.mark.integration
@settings(max_examples=300)
@given(st.data())
@pytest.mark.extended
def test_any_element_value_is_either_parsed_or_rejected(data: st.DataObject) -> None:
    extension = part(start="2026-03-02")
    patient = {"resourceType": "Patient", "id": "p", "identifier": [{"system": "s", "value": "v"}]}
    whole = bundle(
        request(
            1,
            extension=[extension],
            subject={"reference": "Patient/p"},
            substitution={"allowedBoolean": True},
        ),
        request(2, priorPrescription={"reference": "MedicationRequest/rx1"}, contained=[patient]),
        dispense(1),
        patient,
        {
            "resourceType": "Task",
            "id": "t",
            "status": "ready",
            "focus": {"reference": "MedicationRequest/rx1"},
        },
    )
    for _ in range(data.draw(st.integers(1, 3))):
        holder, name = data.draw(st.sampled_from(places(whole)))
        holder[name] = copy.deepcopy(data.draw(st.sampled_from(ODD)))
    rules = rules_of(data.draw(st.sampled_from(("any", "DE", "US"))))
    with suppress(Refused):
        for order in fhir.read_orders(raw(whole), rules):
            assert codec.decode(codec.encode(order.prescription), Prescription, 1 << 20) == order.prescription
            with suppress(Refused):
                limits_of(order.prescription, rules)
    with suppress(Refused):
        for one in fhir.read_dispensed(raw(whole)):
            assert codec.decode(codec.encode(one.dispense), Dispense, 1 << 20) == one.dispense
    with suppress(Refused):
        read_task(raw(whole))


@pytest.mark.parametrize(("elements", "reason"), NOT_ORDERS)
def test_a_request_that_is_not_an_order_is_refused(elements: dict[str, Any], reason: str) -> None:
    assert f"MedicationRequest.{reason}" in refused(request(**elements))
    assert f"MedicationRequest.{reason}" in refused(xml_of(request(**elements)).encode())


@pytest.mark.parametrize(
    "intent", ["order", "original-order", "reflex-order", "filler-order", "instance-order"]
)
def test_every_kind_of_order_is_accepted(intent: str) -> None:
    assert fhir.read_prescription(raw(request(intent=intent, doNotPerform=False))).amount == 20


def test_directions_include_a_step_without_text() -> None:
    steps = [{"text": "20 mg for 5 days"}, {"doseAndRate": [{"doseQuantity": {"value": 10, "unit": "mg"}}]}]
    directions = directions_of(fhir.read_prescription(raw(request(dosageInstruction=steps))))
    assert directions == "20 mg for 5 days; 10 mg"


@pytest.mark.parametrize(
    ("elements", "reason"),
    [
        ({"status": "unknown"}, "status is unknown"),
        ({"status": None}, "status is missing"),
        ({"intent": None}, "intent is missing"),
    ],
)
def test_an_ambiguous_order_cannot_be_issued_but_an_existing_one_can_be_filled(
    elements: dict[str, Any], reason: str
) -> None:
    assert f"MedicationRequest.{reason}" in refused(request(**elements))
    fhir.require_dispensable(fhir.read_orders(raw(request(**elements)))[0].prescription)


def test_directions_are_never_empty_if_the_request_has_a_dosage() -> None:
    def directions(**elements: Any) -> str:
        return directions_of(fhir.read_prescription(raw(request(**elements))))

    assert directions() == ""
    assert directions(id=None, dosageInstruction=[{"text": "15 mg weekly"}]) == "15 mg weekly"
    assert directions(dosageInstruction=[{"asNeededBoolean": True}]) == "only if needed"
    assert "cannot be summarised" in directions(dosageInstruction=[{"timing": {"repeat": {"frequency": 2}}}])
