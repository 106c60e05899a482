"""FHIR as XML and back. `tests/unit/ingest/readers/test_fhir_xml.py` does the same with whole charts."""

from __future__ import annotations

import json
from typing import Any

import pytest

from consilium.formats.fhir.xml import json_of, xml_of
from consilium.ledger.errors import Refused


def test_a_resource_round_trips_through_xml() -> None:
    task: dict[str, Any] = {
        "resourceType": "Task",
        "id": "t",
        "extension": [{"url": "urn:x", "valueDecimal": 1.5}],
        "status": "ready",
        "_status": {"extension": [{"url": "urn:y", "valueBoolean": True}]},
        "intent": "order",
        "code": {"text": 'a < b & "c"'},
        "contained": [{"resourceType": "Binary", "contentType": "text/plain"}],
    }
    assert json.loads(json_of(xml_of(task).encode(), 1_000, 100)) == task


def test_elements_unknown_to_r4_cannot_be_written_as_xml() -> None:
    with pytest.raises(KeyError, match=r"Task\.colour"):
        xml_of({"resourceType": "Task", "colour": "red"})
    with pytest.raises(KeyError, match="Spaceship"):
        xml_of({"resourceType": "Spaceship"})


def test_xml_parsing_enforces_its_limits() -> None:
    task = xml_of({"resourceType": "Task", "code": {"text": "a"}}).encode()
    json_of(task, 3, 3)
    with pytest.raises(Refused, match=r"bundle\.oversized"):
        json_of(task, 2, 3)
    with pytest.raises(Refused, match=r"bundle\.too_deep"):
        json_of(task, 3, 2)
