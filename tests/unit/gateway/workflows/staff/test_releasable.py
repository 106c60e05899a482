"""An author is offered the release of a document only if nothing but the missing label restricts it."""

from __future__ import annotations

import json
from base64 import b64encode

from consilium.gateway.shared.charts.assembly import ChartRecord
from consilium.gateway.workflows.staff.releasable import releasable_documents
from tests.unit.gateway.endpoints import chart_of

OWN, OTHER = b"O" * 16, b"X" * 16
CONFIDENTIAL = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}


def letter(text: str, **more) -> dict:
    attachment = {"contentType": "text/plain", "data": b64encode(text.encode()).decode()}
    return {
        "resourceType": "DocumentReference",
        "status": "current",
        "content": [{"attachment": attachment}],
        **more,
    }


def test_only_the_institutions_own_non_sensitive_documents_can_be_relabelled_as_normal() -> None:
    resources = [
        (OWN, letter("Broken wrist.")),
        (OTHER, letter("Broken wrist.")),
        (OWN, letter("Started lithium for bipolar disorder.")),
        (OWN, letter("Broken wrist.", meta={"security": [CONFIDENTIAL]})),
        (OWN, letter("Doing better.", context={"encounter": [{"reference": "Encounter/visit"}]})),
        (OWN, {"resourceType": "Encounter", "id": "visit", "reasonCode": [{"text": "Schizophrenia"}]}),
    ]
    records = [
        ChartRecord(
            bytes([number]) * 16, author, number, json.dumps(resource).encode(), resource["resourceType"]
        )
        for number, (author, resource) in enumerate(resources, 1)
    ]
    chart, sensitive = chart_of(records), {one.record for one in records}
    assert releasable_documents(chart, sensitive, OWN) == [records[0].record]
    assert releasable_documents(chart, set(), OWN) == []
