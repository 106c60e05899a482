"""No file and no sending system can supply a prescriber's decision or review."""

import json
from contextlib import closing

import pytest

from consilium.formats.clinical.decisions import DECISION, REVIEW
from consilium.gateway.protocols.writes.store import application_client
from consilium.ingest.readers.charts import Assembly
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from consilium.ingest.readers.spool import Spool
from consilium.ingest.validation.bundle import parse_bundle
from consilium.ingest.validation.reserved_records import COPY_REMARK, PRESCRIBERS_SOURCE, RESERVED_REASON
from consilium.ledger.errors import Refused

STOP = {
    "resourceType": "MedicationStatement",
    "extension": [{"url": DECISION, "valueCode": "stop"}],
    "status": "stopped",
    "medicationCodeableConcept": {"text": "Ramipril"},
    "subject": {"reference": "Patient/ada"},
}
LIST = {"resourceType": "List", "status": "current", "mode": "snapshot"}


@pytest.mark.parametrize(
    "resource",
    [
        STOP,
        LIST | {"extension": [{"url": REVIEW, "valueBoolean": True}]},
        LIST | {"contained": [STOP | {"id": "stop"}], "entry": [{"item": {"reference": "#stop"}}]},
    ],
)
def test_only_a_prescribers_or_a_stored_record_is_accepted(resource):
    unchecked = Resource(json.dumps(resource).encode(), "")
    assert [fault.reason for fault in check(unchecked).faults] == [RESERVED_REASON]
    assert check(unchecked, is_by_prescriber=True).faults == check(unchecked, is_stored=True).faults == []
    entries = [
        {"resource": member, "request": {"method": "POST", "url": member["resourceType"]}}
        for member in ({"resourceType": "Patient", "id": "ada"}, resource)
    ]
    with pytest.raises(Refused, match="only a prescriber"):
        parse_bundle(json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}).encode())


def test_the_exempt_source_is_the_prescription_application():
    assert application_client("prescription") == PRESCRIBERS_SOURCE


def test_a_decision_in_a_file_is_imported_as_an_ordinary_statement():
    with closing(Spool()) as spool:
        assembly = Assembly(spool)
        assembly.add(Resource(json.dumps(STOP).encode(), "line 1", value=STOP))
        assert not assembly.grouping.left_out
        assert [remark.reason for remark in assembly.grouping.remarks.listed] == [COPY_REMARK]
        copied_mark = {"url": f"{DECISION}-copy", "valueCode": "stop"}
        assert json.loads(spool.get(0).raw) == STOP | {"extension": [copied_mark]}
