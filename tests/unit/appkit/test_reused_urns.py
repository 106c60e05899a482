"""An application's decision support keeps each order with its drug when a sender reuses a `urn:uuid:`."""

import json
from types import SimpleNamespace

from consilium.appkit.decision_support import _records

URN = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c04"
DRUG = {"resourceType": "Medication"}
ORDER = {"resourceType": "MedicationRequest", "medicationReference": {"reference": URN}}


def drug_of_order(*history):
    """Return the record to which the order refers. A row has a record, a bundle, a resource and a correction."""
    lines, opened = {}, []
    for record, bundle, resource, later in history:
        lines[record] = SimpleNamespace(
            record=record,
            author=b"clinic",
            bundle=bytes([bundle]),
            anchored_ms=bundle,
            later=later,
            written=None,
        )
        if later is None:
            header = SimpleNamespace(fields=SimpleNamespace(full_url=URN if resource is DRUG else ""))
            payload = json.dumps(resource).encode()
            opened.append(SimpleNamespace(record=record, payload=payload, header=header, notice=None))
    resources = {record.resource["id"]: record.resource for record in _records(b"patient", opened, lines, {})}
    reference = resources[b"order".hex()]["medicationReference"]["reference"]
    return bytes.fromhex(reference.removeprefix("Medication/"))


def test_an_order_keeps_its_drug_if_a_later_record_reuses_the_drugs_urn():
    history = (b"warfarin", 1, DRUG, None), (b"order", 2, ORDER, None), (b"amoxicillin", 3, DRUG, None)
    assert drug_of_order(*history) == b"warfarin"


def test_an_order_follows_the_correction_of_its_drug():
    first = (b"warfarin", 1, DRUG, None)
    second = (b"amoxicillin", 2, DRUG, b"corrected"), (b"order", 2, ORDER, None)
    assert drug_of_order(first, *second, (b"corrected", 3, DRUG, None)) == b"corrected"
