"""A bundle that reuses a `urn:uuid:` keeps each order together with its drug."""

import json

from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.fingerprints import Fingerprinter
from consilium.ingest.matching.record_index import RecordIndex

DRUG, ORDER = (f"urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7c0{number}" for number in (1, 2))


def recorded(index, drug, day):
    resources = {
        DRUG: {"resourceType": "Medication", "code": {"text": drug}},
        ORDER: {
            "resourceType": "MedicationRequest",
            "authoredOn": day,
            "medicationReference": {"reference": DRUG},
        },
    }
    payloads = [
        Payload(
            json.dumps(value).encode(),
            HeaderFields(value["resourceType"], "", "application/fhir+json", url),
            (0,),
        )
        for url, value in resources.items()
    ]
    result = RecordDeduplicator(Fingerprinter(bytes(32), bytes(16)), index).sort(payloads)
    return [payload.header.full_url for payload in result.payloads]


def test_an_identical_order_for_another_drug_is_not_a_duplicate():
    index = RecordIndex()
    assert recorded(index, "Warfarin", "2026-05-11") == [DRUG, ORDER]
    assert recorded(index, "Amoxicillin", "2026-05-11") == [DRUG, ORDER]
    assert recorded(index, "Amoxicillin", "2026-05-11") == []
    assert recorded(index, "Warfarin", "2026-05-11") == []


def test_a_known_drug_is_recorded_again_only_if_its_urn_was_reused():
    index = RecordIndex()
    assert recorded(index, "Warfarin", "2026-05-11") == [DRUG, ORDER]
    assert recorded(index, "Warfarin", "2026-05-12") == [ORDER]
    assert recorded(index, "Amoxicillin", "2026-05-13") == [DRUG, ORDER]
    assert recorded(index, "Warfarin", "2026-05-14") == [DRUG, ORDER]
