"""A bundle that reuses a `urn:uuid:` keeps each order together with its drug."""

import json
from contextlib import closing

from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.fingerprints import Fingerprinter
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.payloads import prepare
from consilium.ingest.readers import parts
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.input_files import Reader
from tests.unit.ingest.correction_cases import prescription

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
    changes = RecordDeduplicator(Fingerprinter(bytes(32), bytes(16)), index).sort(payloads)
    return {payload.header.full_url: json.loads(payload.raw) for payload in changes.payloads}


def drugs_of_orders(chart):
    orders = (resource for resource in chart.values() if "authoredOn" in resource)
    return [chart[order["medicationReference"]["reference"]]["code"]["text"] for order in orders]


def test_an_identical_order_for_another_drug_is_not_a_duplicate():
    index = RecordIndex()
    first, second = (recorded(index, drug, "2026-05-11") for drug in ("Warfarin", "Amoxicillin"))
    assert list(first) == [DRUG, ORDER]
    assert drugs_of_orders(first | second) == ["Warfarin", "Amoxicillin"]
    assert recorded(index, "Amoxicillin", "2026-05-11") == recorded(index, "Warfarin", "2026-05-11") == {}


def test_every_urn_in_a_chart_names_one_resource():
    """A reader then needs no bundles, and finds no other drug if the right one is withheld or erased."""
    index, chart = RecordIndex(), {}
    drugs = ["Warfarin", "Warfarin", "Amoxicillin", "Warfarin", "Amoxicillin"]
    for day, drug in enumerate(drugs, 11):
        new_records = recorded(index, drug, f"2026-05-{day}")
        assert chart.keys().isdisjoint(new_records)
        chart |= new_records
    assert (drugs_of_orders(chart), len(chart)) == (drugs, 7)


def test_a_reference_between_the_parts_of_a_split_import_keeps_its_target(monkeypatch):
    monkeypatch.setattr(parts, "BUNDLE_RECORDS_MAX", 2)
    index, chart = RecordIndex(), {}
    for drug in ("Warfarin", "Amoxicillin"):
        with closing(Reader()) as reader:
            split_parts = reader.read_content(in_memory(prescription(drug, "2026-05-11"))).parts
            assert len(split_parts) == 2
            for part in split_parts:
                deduplicator = RecordDeduplicator(Fingerprinter(bytes(32), bytes(16)), index)
                changes = deduplicator.sort(prepare(part.bundle).payloads, part.bundle.entries)
                chart |= {payload.header.full_url: json.loads(payload.raw) for payload in changes.payloads}
    assert drugs_of_orders(chart) == ["Warfarin", "Amoxicillin"]
