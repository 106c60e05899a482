"""Files of national prescription services are read, and judged as these services judged them."""

from __future__ import annotations

from decimal import Decimal
from pathlib import Path

from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.model.limits import limits_of, rules_of
from consilium.applications.prescription.tests.task_reader import read_task
from consilium.ledger.errors import Refused

REFUSED = {
    "discharge-prescription-in-parts": "prescription.against_the_rules",
    "part-that-ends-before-it-starts": "prescription.bad_limits",
    "product-number-too-long": "prescription.bad_product_number",
}


def test_gematik_samples_are_accepted_or_rejected_as_expected(test_data: Path) -> None:
    for path in sorted(test_data.glob("prescriptions/gematik/*/*")):
        raw, name = path.read_bytes(), path.parent.name
        if "document_to_sign" in path.name:
            found = fhir.read_prescription(raw)
            try:
                limits_of(found, rules_of(found.country))
                code = None
            except Refused as refusal:
                code = refusal.code
            assert (name, code) == (name, REFUSED.get(name))
            assert (found.country, found.bundle) == ("DE", raw)
        elif "Task" in path.name:
            assert read_task(raw).status == "ready"
        elif "Parameters" in path.name:
            assert fhir.read_dispenses(raw)


def test_each_nhs_message_is_read_as_four_prescriptions(test_data: Path) -> None:
    given: dict[str, Decimal] = {}
    for path in sorted(test_data.glob("prescriptions/nhs/*.json")):
        orders = fhir.read_orders(path.read_bytes())
        assert [order.prescription.country for order in orders] == ["GB"] * 4
        for order in orders:
            one = order.prescription
            limits_of(one, rules_of(one.country))
            found = fhir.read_dispenses(path.read_bytes(), order.names)
            given[one.medicine] = given.get(one.medicine, Decimal(0)) + sum(
                dose.amount or 0 for dose in found
            )
    assert sorted(given.values()) == [0, 20, 20, 30]
