"""Fixtures and sample data that `test_views.py` shares with other test modules."""

import json

from consilium.client.operations.records.records import Payload
from consilium.testkit.memory.network import HEADER

PATHS = {
    "key": "getResourceKey()",
    "year": "effective",
    "value": "value.ofType(Quantity).value",
    "code": "code",
}
VIEW = {
    "resource": "Observation",
    "where": [{"path": "value.ofType(Quantity).value > 6.5"}],
    "select": [{"column": [{"name": name, "path": path} for name, path in PATHS.items()]}],
}


def result(value):
    code = {"coding": [{"code": "4548-4"}], "text": "HbA1c of Ada"}
    observation = {
        "resourceType": "Observation",
        "id": "lab-17",
        "code": code,
        "effectiveDateTime": "2025-03-04",
    }
    return Payload(json.dumps(observation | {"valueQuantity": {"value": value}}).encode(), HEADER)
